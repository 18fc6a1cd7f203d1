//! Runs rounds against a mock service that is correct, but may make little progress.

use synod_engine::Random;
use synod_harness::workload::{Calls, Live, Outcome as CallOutcome, Server, Workload};
use synod_sim::Rng;

use super::*;
use crate::torture::timeline::{Record, Timeline};

struct Mock {
    target: Arc<Target>,
    /// Whether `inject` finds something to break.
    has_victims: bool,
    /// Whether calls succeed during the fault phase.
    is_available: bool,
    /// Whether writes store data, or are answered with something like "full".
    stores: bool,
    /// The number of reads with which a client begins. Each is answered with a refusal.
    refused_reads: u64,
    /// Whether faults end.
    heals: bool,
}

impl Workload for Mock {
    /// Whether the call is a read.
    type Call = bool;
    type Answer = ();
    /// The number of calls.
    type Client = u64;

    fn client(&self, _: u64) -> u64 {
        0
    }

    fn draw(&self, calls: &mut u64, _: &mut Rng) -> bool {
        *calls += 1;
        *calls <= self.refused_reads
    }

    fn is_read(&self, is_read: &bool) -> bool {
        *is_read
    }

    fn is_stored(&self, is_read: &bool, (): &()) -> bool {
        self.stores && !is_read
    }
}

impl Live for Mock {
    type Connection = ();

    async fn connect(&self, _: &[Server], _: u64) -> std::result::Result<(), String> {
        Ok(())
    }

    async fn call(&self, (): &(), _: &bool) -> CallOutcome<()> {
        match self.is_available || self.target.is_healing() {
            true => CallOutcome::Done(()),
            false => CallOutcome::NotDone("unavailable".into()),
        }
    }
}

impl Service for Mock {
    fn mean_gap(&self, _: Kind) -> Duration {
        Duration::from_millis(20)
    }

    async fn inject(
        &self,
        kind: Kind,
        target: &Target,
        _: &mut Random,
    ) -> std::result::Result<(), Verdict> {
        if self.has_victims {
            let fault = target.timeline.fault(kind, "node 2".into());
            fault.awaits("it is not ready".into());
            if !self.heals {
                std::future::pending::<()>().await;
            }
        }
        Ok(())
    }

    fn is_served(&self, is_read: &bool, (): &()) -> bool {
        !is_read
    }

    async fn wait_until_healthy(&self, _: &Target, _: &mut String) {}

    fn final_call(&self, _: &mut u64) -> Option<bool> {
        None
    }

    async fn inspect(
        &self,
        _: &[Server],
        _: &[Arc<()>],
        _: Duration,
    ) -> std::result::Result<(), Verdict> {
        Ok(())
    }

    fn check(&self, calls: Calls<Self>, _: &Path) -> Checked {
        Checked::new(&calls, Verdict::Ok)
    }
}

/// Runs a round that is shorter than the pause before its first fault. With `is_interrupted`, a stop
/// is requested as soon as a fault could have been injected.
async fn verdict(mock: Mock, bound: Duration, is_interrupted: bool) -> Verdict {
    let round = Round {
        number: 1,
        config: LoadConfig { clients: 1, rate: 200, seed: 1 },
        kinds: &[Kind::Kill],
        time: Duration::from_millis(1),
        bound,
        kept: Path::new(""),
        barrier: None,
    };
    let (target, has_victims) = (mock.target.clone(), mock.has_victims);
    let (sender, stop) = watch::channel(0);
    let interrupt = async {
        while has_victims && !target.timeline.has_faults() && is_interrupted {
            sleep(POLL_INTERVAL).await;
        }
        sender.send_replace(is_interrupted.into());
    };
    tokio::join!(round.run(mock, &target, stop), interrupt).0.unwrap().verdict
}

fn mock(has_victims: bool, is_available: bool) -> Mock {
    let timeline = Timeline::resume(Record::default(), Duration::ZERO);
    let target = Arc::new(Target::external(Vec::new(), timeline));
    Mock { target, has_victims, is_available, stores: true, refused_reads: 0, heals: true }
}

#[tokio::test]
async fn a_round_passes_only_if_writes_completed_under_faults() {
    let (short, long) = (Duration::from_millis(200), Duration::from_secs(60));
    assert_eq!(verdict(mock(true, true), long, false).await, Verdict::Ok);
    for (has_victims, reason) in [(false, "no fault was injected"), (true, "fewer than 10")] {
        assert_ne!(verdict(mock(has_victims, !has_victims), short, false).await, Verdict::Ok);
        let verdict = verdict(mock(has_victims, !has_victims), long, true).await;
        assert!(verdict.word() == "undecided" && verdict.details().contains(reason), "{verdict:?}");
    }
}

#[tokio::test]
async fn a_service_that_answers_every_write_and_stores_none_has_stalled() {
    let mock = Mock { stores: false, ..mock(true, true) };
    let verdict = verdict(mock, Duration::from_millis(200), false).await;
    assert_eq!(verdict.word(), "stalled", "{verdict:?}");
}

#[tokio::test]
async fn a_service_that_stores_writes_and_refuses_all_reads_has_stalled() {
    let often = Mock { refused_reads: 20, ..mock(true, true) };
    let stalled = verdict(often, Duration::from_secs(1), false).await;
    assert_eq!(stalled.word(), "stalled", "{stalled:?}");

    let rarely = Mock { refused_reads: 19, ..mock(true, true) };
    assert_eq!(verdict(rarely, Duration::from_secs(60), false).await, Verdict::Ok);
}

#[tokio::test]
async fn a_stalled_round_names_the_fault_that_has_not_healed() {
    let mock = Mock { heals: false, ..mock(true, true) };
    let verdict = verdict(mock, Duration::from_secs(1), false).await;
    let why = "1s after the faults ended: kill (node 2): it is not ready";
    assert_eq!(verdict, Verdict::Stalled(why.into()));
}
