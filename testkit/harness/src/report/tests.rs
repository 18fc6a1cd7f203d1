//! The verdict of a batch, for a simulated service that may refuse every write.

use bytes::Bytes;
use synod_check::registers::Registers;
use synod_consensus::{Index, RestoreError, StateMachine};
use synod_engines::{Raft, Without};
use synod_sim::replicated::Call;
use synod_sim::{Plan, Rng, Swarm};

use super::*;
use crate::sim::{Simulated, on_log};
use crate::workload::{Calls, CheckedWorkload, History, Workload};

/// A service that refuses every write in the runs with odd seeds, and its workload.
#[derive(Clone)]
struct Mock {
    accepts_writes: bool,
}

impl StateMachine for Mock {
    type Response = bool;
    type Query = ();
    type Answer = ();
    type Frozen = ();

    fn apply(&mut self, _: Index, _: &[u8]) -> bool {
        self.accepts_writes
    }

    fn read(&self, (): &()) {}

    fn freeze(&self) {}

    fn chunks((): &()) -> impl Iterator<Item = Bytes> {
        std::iter::empty()
    }

    fn restore(&self, _: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        Ok(self.clone())
    }
}

impl Workload for Mock {
    type Call = ();
    type Answer = bool;
    type Client = ();

    fn client(&self, _: u64) {}

    fn draw(&self, (): &mut (), _: &mut Rng) {}

    fn is_read(&self, (): &()) -> bool {
        false
    }

    fn is_stored(&self, (): &(), is_accepted: &bool) -> bool {
        *is_accepted
    }
}

impl CheckedWorkload for Mock {
    type Model = Registers;

    fn last(&self, (): &mut ()) -> Option<()> {
        None
    }

    fn history(&self, _: Calls<Self>) -> History<Self> {
        Vec::new()
    }
}

impl Simulated for Mock {
    type State = Self;
    type Duties = ();

    const POINTS: &'static [&'static str] = &[WRITE_ACKNOWLEDGED, "a rare situation"];

    fn under(plan: &Plan) -> Self {
        Self { accepts_writes: plan.seed.is_multiple_of(2) }
    }

    fn state(&self) -> Self {
        self.clone()
    }

    fn request(&self, (): &()) -> Call<()> {
        Call::Write("write".into())
    }

    fn written(&self, is_accepted: bool) -> bool {
        is_accepted
    }

    fn read(&self, (): ()) -> Option<bool> {
        None
    }
}

#[test]
fn a_batch_gets_no_verdict_unless_a_write_was_acknowledged() {
    let subject = Subject::Alone(on_log::<Raft<Without>, Mock>("mock", ""));
    let runs = Runs { max_events: 5_000, ..Runs::of(subject) };
    let program = Program { program: "synod", version: "" };
    for (seeds, kind, words) in [
        (0..1, Kind::Ok, "0 failures; coverage points not reached: 1"),
        (1..2, Kind::Undecided, "undecided: no write was acknowledged"),
        (0..0, Kind::Undecided, "undecided: no run was made"),
    ] {
        let summary = Swarm::new(seeds).run(|seed| runs.run(seed));
        let batch = Batch { runs: &runs, summary: &summary, small: &[], seconds: 1.0 };
        assert_eq!(summary.worst(), Kind::Ok, "each run by itself is sound");
        assert_eq!(batch.verdict(), kind);
        assert_eq!(batch.as_json(program)["verdict"], kind.name());
        assert!(batch.as_text(program).contains(words), "{}", batch.as_text(program));
    }
}
