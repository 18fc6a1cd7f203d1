//! Runs async tasks in virtual time, in a deterministic order. A task waits for one thing at a time:
//! a pause, or a [`Slot`] with a timeout.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use synod_engine::NodeId;

type TaskId = u64;
type ReadyQueue = Rc<RefCell<VecDeque<TaskId>>>;

#[derive(Default)]
pub(crate) struct Scheduler {
    now: Cell<Duration>,
    last_id: Cell<TaskId>,
    /// All tasks except the running one.
    tasks: RefCell<BTreeMap<TaskId, Task>>,
    ready: ReadyQueue,
    timers: RefCell<BTreeSet<(Duration, TaskId)>>,
    running: Cell<TaskId>,
    /// The owner of the running task.
    owner: Cell<Option<NodeId>>,
    /// The time at which the running task wants to be polled again.
    requested: Cell<Duration>,
}

struct Task {
    /// The node whose crash ends the task.
    owner: Option<NodeId>,
    future: Pin<Box<dyn Future<Output = ()>>>,
    wake_at: Duration,
}

/// Passes one value to a waiting task.
pub(crate) struct Slot<T> {
    value: Cell<Option<T>>,
    waiter: Cell<Option<TaskId>>,
    ready: ReadyQueue,
}

impl<T> Slot<T> {
    pub(crate) fn fill(&self, value: T) {
        self.value.set(Some(value));
        self.ready.borrow_mut().extend(self.waiter.take());
    }
}

impl Scheduler {
    /// Virtual time since the run began.
    pub(crate) fn now(&self) -> Duration {
        self.now.get()
    }

    /// The node whose crash would end the running task.
    pub(crate) fn owner(&self) -> Option<NodeId> {
        self.owner.get()
    }

    pub(crate) fn slot<T>(&self) -> Rc<Slot<T>> {
        Rc::new(Slot { value: Cell::new(None), waiter: Cell::new(None), ready: self.ready.clone() })
    }

    /// Starts a task. The returned slot receives its result.
    pub(crate) fn spawn<T: 'static>(
        &self,
        owner: Option<NodeId>,
        work: impl Future<Output = T> + 'static,
    ) -> Rc<Slot<T>> {
        let (slot, id) = (self.slot(), self.last_id.get() + 1);
        let result = slot.clone();
        let future = Box::pin(async move { result.fill(work.await) });
        self.last_id.set(id);
        self.tasks.borrow_mut().insert(id, Task { owner, future, wake_at: Duration::MAX });
        self.ready.borrow_mut().push_back(id);
        slot
    }

    /// Waits for the value of `slot`; `None` after the timeout.
    pub(crate) async fn wait<T>(&self, slot: &Slot<T>, timeout: Duration) -> Option<T> {
        let deadline = self.now().saturating_add(timeout);
        let poll = |_: &mut Context<'_>| match slot.value.take() {
            None if self.now() < deadline => {
                slot.waiter.set(Some(self.running.get()));
                self.requested.set(deadline);
                Poll::Pending
            }
            value => Poll::Ready(value),
        };
        poll_fn(poll).await
    }

    pub(crate) async fn sleep(&self, time: Duration) {
        self.wait(&self.slot::<()>(), time).await;
    }

    /// Ends the tasks of a server. The running task must not be one of them.
    pub(crate) fn kill(&self, server: NodeId) {
        self.tasks.borrow_mut().retain(|_, task| task.owner != Some(server));
    }

    pub(crate) fn kill_all(&self) {
        self.tasks.take();
    }

    /// Runs tasks until all of them wait. Returns the time at which the next timer is due.
    /// With a `node`, the timers of all other tasks are ignored.
    pub(crate) fn run(&self, now: Duration, node: Option<NodeId>) -> Option<Duration> {
        self.now.set(now);
        while let Some(id) = self.next_task(node) {
            let Some(mut task) = self.tasks.borrow_mut().remove(&id) else { continue };
            self.timers.borrow_mut().remove(&(task.wake_at, id));
            self.running.set(id);
            self.owner.set(task.owner);
            if task.future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
                task.wake_at = self.requested.get();
                self.timers.borrow_mut().insert((task.wake_at, id));
                self.tasks.borrow_mut().insert(id, task);
            }
        }
        self.first_timer(node).map(|(at, _)| at).filter(|at| *at < Duration::MAX)
    }

    fn first_timer(&self, node: Option<NodeId>) -> Option<(Duration, TaskId)> {
        let is_own = |id| self.tasks.borrow().get(&id).is_some_and(|task| task.owner == node);
        self.timers.borrow().iter().copied().find(|(_, id)| node.is_none() || is_own(*id))
    }

    fn next_task(&self, node: Option<NodeId>) -> Option<TaskId> {
        self.ready.borrow_mut().pop_front().or_else(|| {
            let timer = self.first_timer(node).filter(|(at, _)| *at <= self.now())?;
            self.timers.borrow_mut().take(&timer).map(|(_, id)| id)
        })
    }
}
