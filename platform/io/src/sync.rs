//! Locking, with one rule for locks that a panic has poisoned.
//!
//! In a server, taking such a lock ends the process, because the data may be half changed.
//! In a program that embeds a node, other threads and `Drop` code still need the lock to shut down.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{
    Condvar, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard,
};

pub fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(poisoned)
}

pub fn read<T: ?Sized>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.read().unwrap_or_else(poisoned)
}

pub fn write<T: ?Sized>(lock: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    lock.write().unwrap_or_else(poisoned)
}

/// Waits on a condition variable. The wakeup may be spurious.
pub fn wait<'a, T>(condition: &Condvar, guard: MutexGuard<'a, T>) -> MutexGuard<'a, T> {
    condition.wait(guard).unwrap_or_else(poisoned)
}

/// Runs `look`, which leaves the data valid at every step. Its panic does not poison the lock.
pub fn inspect<T, R>(mut guard: MutexGuard<'_, T>, look: impl FnOnce(&mut T) -> R) -> R {
    let result = catch_unwind(AssertUnwindSafe(|| look(&mut guard)));
    drop(guard);
    result.unwrap_or_else(|panic| resume_unwind(panic))
}

fn poisoned<G>(error: PoisonError<G>) -> G {
    crate::panic::report_poison();
    error.into_inner()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_in_an_inspection_poisons_nothing() {
        let mutex = Mutex::new(1);
        assert!(catch_unwind(|| inspect(lock(&mutex), |_| panic!("a bug"))).is_err());
        assert!(!mutex.is_poisoned());
    }

    #[test]
    fn poisoned_locks_can_be_taken() {
        let (mutex, shared) = (Mutex::new(1), RwLock::new(2));
        let outcome = catch_unwind(|| {
            let _guards = (lock(&mutex), write(&shared));
            panic!("poison both locks");
        });
        assert!(outcome.is_err() && mutex.is_poisoned() && shared.is_poisoned());
        *write(&shared) += *lock(&mutex);
        assert_eq!(*read(&shared), 3);
    }
}
