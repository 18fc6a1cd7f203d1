//! Runs futures and blocking work on Tokio, with their types erased.
//!
//! Tokio's own functions compile its task machinery again for every future and closure. These
//! compile it once. Spawning costs up to two more allocations, so a server that starts a task for
//! each request should call Tokio directly.

use std::any::Any;
use std::future::poll_fn;
use std::io;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::pin::{Pin, pin};
use std::sync::OnceLock;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinError, JoinHandle};
use tokio::time::{Instant, Sleep, sleep_until};

use crate::panic::{tolerate, tolerate_future};

type AnyOutput = Box<dyn Any + Send>;

/// A runtime that runs its tasks on the thread that drives it.
/// Fails if the process has run out of descriptors.
pub fn runtime() -> io::Result<Runtime> {
    // The idle threads for blocking work take turns. With Tokio's default of 10 s, ten calls a second
    // would keep 100 threads of an earlier burst alive, each with megabytes of the allocator's pages.
    Builder::new_current_thread().enable_all().thread_keep_alive(Duration::from_secs(1)).build()
}

/// Like [`tokio::spawn`], for a task without a result.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    #[inline(never)]
    fn erased(task: Pin<Box<dyn Future<Output = ()> + Send>>) -> JoinHandle<()> {
        tokio::spawn(task)
    }
    erased(Box::pin(task))
}

/// Like [`spawn`], for a connection or a request. A panic [ends only this task](tolerate).
pub fn spawn_tolerant(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    #[inline(never)]
    fn erased(task: Pin<Box<dyn Future<Output = ()> + Send>>) -> JoinHandle<()> {
        tokio::spawn(async move { tolerate_future(task).await.unwrap_or_default() })
    }
    erased(Box::pin(task))
}

/// Like [`spawn_blocking`], for work that changes nothing. A panic fails only this work.
pub fn spawn_read_only<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Blocking<T> {
    // A resumed panic does not reach the hook again.
    spawn_blocking(|| tolerate(AssertUnwindSafe(work)).unwrap_or_else(|panic| resume_unwind(panic)))
}

/// Like [`tokio::task::spawn_blocking`]. The work runs even if its result is never awaited.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    #[inline(never)]
    fn erased(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> JoinHandle<AnyOutput> {
        tokio::task::spawn_blocking(work)
    }
    Blocking { task: erased(Box::new(|| Box::new(work()))), output: PhantomData }
}

/// The result of [`spawn_blocking`]. It is an error if the work panicked or the runtime stopped.
#[derive(Debug)]
pub struct Blocking<T> {
    task: JoinHandle<AnyOutput>,
    output: PhantomData<fn() -> T>,
}

impl<T: 'static> Future for Blocking<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let output = std::task::ready!(Pin::new(&mut self.task).poll(context))?;
        Poll::Ready(Ok(*output.downcast().expect("the work returned this type")))
    }
}

/// Like [`Runtime::block_on`]. Allocates nothing.
pub fn block_on<T>(runtime: &Runtime, future: impl Future<Output = T>) -> T {
    #[inline(never)]
    fn erased(runtime: &Runtime, poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>) {
        runtime.block_on(poll_fn(poll));
    }

    let mut future = pin!(future);
    let mut output = None;
    erased(runtime, &mut |context| {
        output = Some(std::task::ready!(future.as_mut().poll(context)));
        Poll::Ready(())
    });
    output.expect("the future has completed")
}

/// Sleeps until the next multiple of `period` on a clock that the whole process shares: for at most
/// `period`. Periodic checks that use it wake their thread together, and not once each.
///
/// # Panics
/// If `period` is zero.
pub fn next_tick(period: Duration) -> Sleep {
    static ORIGIN: OnceLock<Instant> = OnceLock::new();
    let now = Instant::now();
    let elapsed = now.saturating_duration_since(*ORIGIN.get_or_init(|| now));
    sleep_until(now + until_multiple(elapsed, period))
}

fn until_multiple(elapsed: Duration, period: Duration) -> Duration {
    period.saturating_sub(Duration::from_nanos_u128(elapsed.as_nanos() % period.as_nanos()))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::sync::{Arc, Barrier};

    use super::*;

    #[test]
    fn a_trickle_of_blocking_work_does_not_keep_the_threads_of_a_burst() {
        const BURST: usize = 16;
        thread_local!(static HELD: RefCell<Option<Arc<Barrier>>> = const { RefCell::new(None) });
        // Each thread of the burst holds the barrier until it ends.
        let barrier = Arc::new(Barrier::new(BURST));
        block_on(&runtime().unwrap(), async {
            let burst = [(); BURST].map(|()| {
                let barrier = barrier.clone();
                spawn_blocking(move || {
                    barrier.wait();
                    HELD.set(Some(barrier));
                })
            });
            for work in burst {
                work.await.unwrap();
            }

            for _ in 0..100 {
                if Arc::strong_count(&barrier) <= BURST / 2 {
                    return;
                }
                spawn_blocking(|| ()).await.unwrap();
                tokio::time::sleep(Duration::from_millis(250)).await;
            }
            panic!("{} threads are left", Arc::strong_count(&barrier) - 1);
        });
    }

    #[test]
    fn ticks_of_different_periods_coincide_and_none_repeats() {
        let ms = Duration::from_millis;
        let waits = [100, 250, 1_000].map(|period| until_multiple(ms(1_930), ms(period)));
        assert_eq!(waits, [ms(70); 3]);
        assert_eq!(until_multiple(ms(2_000), ms(250)), ms(250));
    }

    #[test]
    fn results_and_panics_reach_the_caller() {
        let runtime = runtime().unwrap();
        let text = block_on(&runtime, async {
            assert!(spawn(async { panic!("in a task") }).await.unwrap_err().is_panic());
            assert!(spawn_blocking::<()>(|| panic!("in a thread")).await.unwrap_err().is_panic());
            spawn_blocking(|| "done".to_owned()).await.unwrap()
        });
        assert_eq!(text, "done");
    }
}
