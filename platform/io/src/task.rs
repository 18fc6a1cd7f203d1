//! Runs futures and blocking work on Tokio, with their types erased.
//!
//! Tokio's own functions compile its task machinery again for every future and closure. These
//! compile it once. Spawning costs up to two more allocations, so a server that starts a task for
//! each request should call Tokio directly.

use std::any::Any;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::{Pin, pin};
use std::sync::OnceLock;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::task::{JoinError, JoinHandle};
use tokio::time::{Instant, Sleep, sleep_until};

type AnyOutput = Box<dyn Any + Send>;

/// Like [`tokio::spawn`], for a task without a result.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    #[inline(never)]
    fn erased(task: Pin<Box<dyn Future<Output = ()> + Send>>) -> JoinHandle<()> {
        tokio::spawn(task)
    }
    erased(Box::pin(task))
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
    use super::*;

    #[test]
    fn ticks_of_different_periods_coincide_and_none_repeats() {
        let ms = Duration::from_millis;
        let waits = [100, 250, 1_000].map(|period| until_multiple(ms(1_930), ms(period)));
        assert_eq!(waits, [ms(70); 3]);
        assert_eq!(until_multiple(ms(2_000), ms(250)), ms(250));
    }

    #[test]
    fn results_and_panics_reach_the_caller() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let text = block_on(&runtime, async {
            assert!(spawn(async { panic!("in a task") }).await.unwrap_err().is_panic());
            assert!(spawn_blocking::<()>(|| panic!("in a thread")).await.unwrap_err().is_panic());
            spawn_blocking(|| "done".to_owned()).await.unwrap()
        });
        assert_eq!(text, "done");
    }
}
