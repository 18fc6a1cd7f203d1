//! Samples the values that change without an event: the wall clock, the state of the disk, and the
//! engine's view. The views feed the metrics, the health history and the operator's log.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use synod_runtime::{Disk, Unfit};
use synod_store_core::{Members, Request, View};
use tokio::time::sleep;

use crate::damage;
use crate::relay::members;
use crate::server::{Rings, Server};

/// Interval between samples. It equals the engine's tick, at which peers get the samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between reports to the engine while the store is settled and the samples are alike.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// A difference between the wall clock and the monotonic clock that is reported at once.
const CLOCK_JUMP: Duration = Duration::from_millis(10);

/// The state of the node around the engine.
struct Sample {
    at: Instant,
    wall_us: u64,
    is_disk_low: bool,
    /// The members of the cluster, if this node leads.
    members: Option<Members>,
}

impl Sample {
    fn take(server: &Server, rings: &Rings) -> Self {
        let status = rings.status();
        let is_disk_low = status.disk == Disk::Low || server.mail.lock().condition.is_full;
        let members = server.mail.cluster().and_then(|cluster| members(&status.log, &cluster));
        Self { at: Instant::now(), wall_us: synod_io::clock::now_us(), is_disk_low, members }
    }

    /// Whether the engine can do without this sample, since it has the `earlier` one.
    fn repeats(&self, earlier: &Self) -> bool {
        let elapsed = self.at - earlier.at;
        let expected = Duration::from_micros(earlier.wall_us) + elapsed;
        elapsed < IDLE_INTERVAL
            && expected.abs_diff(Duration::from_micros(self.wall_us)) < CLOCK_JUMP
            && self.is_disk_low == earlier.is_disk_low
            && self.members == earlier.members
    }
}

/// Runs for as long as the node does.
pub(crate) async fn run(server: &Server, rings: &Rings) {
    let mut logged = BTreeSet::new();
    // The last sample that was reported, if the store was settled then.
    let mut settled: Option<Sample> = None;
    loop {
        server.mail.lock().is_removed = rings.is_removed();
        // A full node refuses new rows anyway, and must go on reading and deleting.
        let fault = rings.health().fault().filter(|fault| *fault != Unfit::OutOfRoom);
        server.mail.lock().has_fault = fault.is_some();
        let sample = Sample::take(server, rings);

        // A report wakes the engine's thread and then this one, which an idle node avoids.
        if !settled.as_ref().is_some_and(|settled| sample.repeats(settled)) {
            let view = report(server, &sample).await;
            if let Some(view) = &view {
                server.mail.lock().history.observe(view, Instant::now());
                permit_repair(server, view);
                server.survivors.observe(&view.ring, rings);
                // At the gate, every node would seem to have a failed disk.
                let is_gated = fault == Some(Unfit::Gated);
                let lines = if is_gated { BTreeSet::new() } else { summary(view) };
                lines.difference(&logged).for_each(|line| tracing::info!("store: {line}"));
                logged = lines;
            }
            settled = view.is_some_and(|view| view.is_settled()).then_some(sample);
        }
        sleep(SAMPLE_INTERVAL).await;
    }
}

/// Passes a sample to the engine, and returns its view. `None` if the node is overloaded.
async fn report(server: &Server, sample: &Sample) -> Option<View> {
    let Sample { wall_us, is_disk_low, .. } = *sample;
    let is_passed = server.notify(Request::Surroundings { wall_us, is_disk_low });
    // A ring becomes due by time too, so the leader repeats this request with each report.
    if let Some(members) = &sample.members {
        server.notify(Request::Lead(members.clone()));
    }
    server.view().await.ok().filter(|_| is_passed)
}

/// Passes on to the worker how far it may go in replacing a damaged replica.
fn permit_repair(server: &Server, view: &View) {
    let shared = server.mail.lock();
    let history = shared.damage.unrepaired.is_some().then(|| shared.history.clone());
    drop(shared);
    let permit = history.and_then(|history| damage::permit(view, &history));
    server.mail.lock().damage.permit = permit;
}

fn summary(View { ring, nodes, .. }: &View) -> BTreeSet<String> {
    let holders = Vec::from_iter(ring.next.keys().map(|node| node.0));
    let data =
        format!("data {} nodes {holders:?}", if ring.is_moving() { "moves to" } else { "is on" });
    let nodes = nodes
        .iter()
        .map(|node| format!("node {} {}", node.node.0, node.trouble.as_deref().unwrap_or("is up")));
    nodes.chain([data]).filter(|_| ring.epoch > 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_reported_if_it_has_news_or_the_last_one_is_old() {
        let start = Instant::now();
        let after = |elapsed_ms, wall_ms: u64| Sample {
            at: start + Duration::from_millis(elapsed_ms),
            wall_us: 1_000 * wall_ms,
            is_disk_low: false,
            members: None,
        };
        let first = after(0, 5_000);
        assert!(after(200, 5_201).repeats(&first));
        assert!(!after(1_000, 6_000).repeats(&first));
        assert!(!after(200, 5_300).repeats(&first), "the clock has jumped forwards");
        assert!(!after(200, 5_100).repeats(&first), "the clock has jumped back");
        assert!(!Sample { is_disk_low: true, ..after(200, 5_200) }.repeats(&first));
        assert!(!Sample { members: Some(Members::default()), ..after(200, 5_200) }.repeats(&first));
    }
}
