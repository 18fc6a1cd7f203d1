//! The half that owns the state machine. It applies committed entries in order and answers callers.

use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;
use synod_consensus::{Batch, Epoch, Index, Outcome, Payload, Snapshot, StateMachine};
use synod_engine::{Instant, Violation};

use crate::runner::DutyRunner;
use crate::{Answer, Duties, InteractiveDuties, NotLeader, Orders, Run};

/// One node's copy of a replicated state machine, with the duties that it has while it leads.
pub struct Replica<S: StateMachine, D: Duties<S> = ()> {
    state: S,
    applied: Index,
    runner: DutyRunner<S, D>,
}

impl<S: StateMachine, D: Duties<S>> Replica<S, D> {
    /// Creates a replica from a state that includes all entries up to `applied`.
    pub fn new(state: S, applied: Index) -> Self {
        Self { state, applied, runner: DutyRunner::new() }
    }

    pub fn state(&self) -> &S {
        &self.state
    }

    pub fn applied(&self) -> Index {
        self.applied
    }

    /// Applies a batch and answers the callers in `own`.
    /// Errors: the batch does not directly follow the last applied entry. Nothing changed.
    ///
    /// # Panics
    /// If `own` is not in index order, or names an entry outside the batch.
    pub fn commit<C>(
        &mut self,
        batch: &Batch,
        own: Vec<(Index, C)>,
        mut answer: impl FnMut(C, Answer<S>),
    ) -> Result<(), Violation> {
        // Replicas stay equal only if all apply the same entries in the same order.
        if batch.first() != self.applied.next() {
            let detail = format!("{batch} after {}", self.applied);
            let invariant = "committed entries come without a gap";
            return Err(Violation { invariant, detail });
        }

        let mut own = own.into_iter().peekable();
        for (index, payload) in batch.iter() {
            let caller = own.next_if(|(at, _)| *at == index).map(|(_, caller)| caller);
            let result = match payload {
                Payload::Noop => continue,
                // The log has used this membership since it appended the entry (Raft thesis §4.1).
                // Only the answer waited for the commit.
                Payload::Members(_) => Answer::Operated(Outcome::Done(())),
                Payload::Command(command) => {
                    let response = self.state.apply(index, command);
                    if D::EXIST {
                        self.runner.applied(&response);
                    }
                    Answer::Written(Outcome::Done(response))
                }
            };
            if let Some(caller) = caller {
                answer(caller, result);
            }
        }
        assert!(own.next().is_none(), "callers wait for commands of this batch, in order");
        self.applied = batch.last();

        // The batch may hold the begin command of this leader, or of its successor.
        if D::EXIST {
            self.runner.follow(&self.state);
        }
        Ok(())
    }

    /// Checks that a read which is ready at `index` can be answered.
    /// Errors: some entries up to `index` are not applied.
    pub fn reaches(&self, index: Index) -> Result<(), Violation> {
        // Every write that was acknowledged before the read began is at or below the read index.
        // Any state from there on gives a linearizable answer (Raft thesis §6.4).
        if index <= self.applied {
            return Ok(());
        }
        let detail = format!("{index} of {}", self.applied);
        Err(Violation { invariant: "a read is ready after its index is applied", detail })
    }

    /// Answers a read that the log reported ready. Unconfirmed reads must go directly to the
    /// [state](Self::state), because the duties must not see them.
    pub fn read(&mut self, query: &S::Query) -> S::Answer {
        // The duties come first, because they know things that are not replicated.
        let from_duties = if D::EXIST { self.runner.asked(&self.state, query) } else { None };
        from_duties.unwrap_or_else(|| self.state.read(query))
    }

    /// Replaces the state with that of a snapshot.
    /// Errors: the snapshot is older than the applied index. Nothing changed.
    pub fn install(&mut self, snapshot: Snapshot, state: S) -> Result<(), Violation> {
        // Going back would hide writes that readers have already seen.
        if snapshot.index < self.applied {
            let detail = format!("{snapshot} at {}", self.applied);
            return Err(Violation { invariant: "a snapshot does not lead back", detail });
        }

        self.state = state;
        self.state.installed();
        self.applied = snapshot.index;

        // The duties have not seen the commands that the snapshot skips.
        self.runner.restart(&self.state);
        Ok(())
    }

    /// Reports that the state differs from that of a majority: see [`StateMachine::rejected`].
    pub fn reject(&mut self) {
        self.state.rejected();
    }

    /// Reports a panic: see [`StateMachine::stopped`].
    pub fn stop(&mut self) {
        self.state.stopped();
    }

    /// Sets the epoch in which this node leads; `None` if it does not lead.
    pub fn lead(&mut self, epoch: Option<Epoch>) {
        self.runner.lead(epoch, &self.state);
    }

    /// Signals that there is no more work for now: see [`StateMachine::settle`].
    pub fn settle(&mut self) {
        self.state.settle();
    }

    /// Runs the due work of the duties, if any. Call this after each piece of work, and again at
    /// the returned time.
    pub fn attend(&mut self, now: Instant, propose: impl FnMut(Bytes)) -> Option<Instant> {
        if D::EXIST { self.attend_with(now, |_, _, _| (), propose) } else { None }
    }

    /// Like `attend`, and calls `flush` after the timers if the duties are running.
    pub(crate) fn attend_with(
        &mut self,
        now: Instant,
        flush: impl FnOnce(&mut D, &S, &mut Orders<D::Timer>),
        propose: impl FnMut(Bytes),
    ) -> Option<Instant> {
        self.runner.attend(now, &self.state, flush, propose)
    }

    /// Sets the time that the duties [see](Orders::now). Call this before a batch of work.
    pub fn set_time(&mut self, now: Instant) {
        self.runner.set_time(now);
    }

    pub fn run(&self) -> Option<Run> {
        self.runner.run()
    }

    pub fn duties(&self) -> Option<&D> {
        self.runner.duties()
    }

    /// Ends `run` and starts the duties again. Does nothing if that run has already ended.
    pub fn restart_duties(&mut self, run: Run) {
        if self.run() == Some(run) {
            self.runner.restart(&self.state);
        }
    }
}

impl<S: StateMachine, D: InteractiveDuties<S>> Replica<S, D> {
    /// Delivers an input that was sent for `run`.
    /// Errors: that run has ended. The input was dropped.
    pub fn receive(&mut self, run: Run, input: D::Input) -> Result<(), NotLeader> {
        // An input may refer to volatile state of its run, which a later run does not have.
        let is_current = self.run() == Some(run);
        let (duties, orders) = self.runner.running().filter(|_| is_current).ok_or(NotLeader)?;
        duties.receive(&self.state, input, orders);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use core::time::Duration;

    use synod_consensus::RestoreError;
    use synod_engine::Blob;

    use super::*;

    /// The newest epoch whose duties began, and the number of applied commands.
    #[derive(Clone, Copy, Default)]
    struct Count(u8, usize);

    impl StateMachine for Count {
        type Response = usize;
        type Query = ();
        type Answer = &'static str;
        type Frozen = ();

        fn apply(&mut self, _: Index, command: &[u8]) -> usize {
            self.0 = self.0.max(command[0]);
            self.1 += 1;
            self.1
        }

        fn read(&self, (): &()) -> &'static str {
            "ask the leader"
        }

        fn freeze(&self) {}

        fn chunks((): &()) -> impl Iterator<Item = Bytes> {
            core::iter::empty()
        }

        fn restore(&self, _: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
            Ok(*self)
        }
    }

    /// Duties that propose, once per second, the command count at which they started.
    struct Clock(usize);

    impl Duties<Count> for Clock {
        type Timer = ();

        fn begin(epoch: Epoch) -> Option<Bytes> {
            Some(vec![epoch.0 as u8].into())
        }

        fn has_begun(count: &Count, epoch: Epoch) -> bool {
            u64::from(count.0) == epoch.0
        }

        fn start(count: &Count, orders: &mut Orders<()>) -> Self {
            orders.set_timer((), Duration::from_secs(1));
            Self(count.1)
        }

        fn applied(&mut self, _: &usize, _: &mut Orders<()>) {}

        fn fired(&mut self, _: &Count, (): (), orders: &mut Orders<()>) {
            orders.propose(vec![0, self.0 as u8]);
            orders.set_timer((), Duration::from_secs(1));
        }

        fn asked(&mut self, _: &Count, (): &(), _: &mut Orders<()>) -> Option<&'static str> {
            Some("here")
        }
    }

    fn apply(replica: &mut Replica<Count, Clock>, command: impl Into<Bytes>) {
        let payloads = [Payload::Command(command.into())];
        let batch = Batch::new(replica.applied().next(), Epoch(1), payloads);
        replica.commit(&batch, Vec::<(Index, ())>::new(), |(), _| ()).unwrap();
    }

    /// Runs the duties at `second`. Returns their proposals and the second of the next call.
    fn at(replica: &mut Replica<Count, Clock>, second: u64) -> (Vec<Bytes>, Option<u64>) {
        let mut proposed = Vec::new();
        let now = Instant::START + Duration::from_secs(second);
        let next = replica.attend(now, |command| proposed.push(command));
        (proposed, next.map(|next| next.since(Instant::START).as_secs()))
    }

    #[test]
    fn duties_start_after_their_begin_command_and_end_after_a_later_one() {
        let mut replica = Replica::<Count, Clock>::new(Count::default(), Index::ZERO);
        assert_eq!(at(&mut replica, 0), (vec![], None), "nobody leads");
        replica.lead(Some(Epoch(3)));
        let begin = Clock::begin(Epoch(3)).unwrap();
        assert_eq!(at(&mut replica, 0), (vec![begin.clone()], Some(1)));
        assert_eq!(replica.read(&()), "ask the leader", "they have not begun");
        assert_eq!(at(&mut replica, 1), (vec![begin.clone()], Some(2)), "it was lost");
        apply(&mut replica, begin);
        assert_eq!((replica.read(&()), at(&mut replica, 5)), ("here", (vec![], Some(6))));
        assert_eq!(at(&mut replica, 6), (vec![Bytes::from_static(&[0, 1])], Some(7)));
        apply(&mut replica, Clock::begin(Epoch(4)).unwrap());
        assert_eq!((replica.read(&()), at(&mut replica, 9)), ("ask the leader", (vec![], None)));
    }

    #[test]
    fn duties_restart_from_an_installed_snapshot() {
        let mut replica = Replica::<Count, Clock>::new(Count(3, 5), Index(5));
        replica.lead(Some(Epoch(3)));
        assert_eq!(at(&mut replica, 0), (vec![], Some(1)));
        let blob = Blob { id: 1, size_bytes: 0, checksum: 0 };
        let snapshot = |index| Snapshot { index: Index(index), epoch: Epoch(3), blob };
        replica.install(snapshot(9), Count(3, 9)).unwrap();
        assert_eq!(at(&mut replica, 8), (vec![], Some(9)), "their timers restart");
        assert_eq!(at(&mut replica, 9).0, [Bytes::from_static(&[0, 9])]);
        let violation = replica.install(snapshot(8), Count::default()).unwrap_err();
        assert_eq!(violation.invariant, "a snapshot does not lead back");
        replica.lead(None);
        assert_eq!(at(&mut replica, 10), (vec![], None));
    }
}
