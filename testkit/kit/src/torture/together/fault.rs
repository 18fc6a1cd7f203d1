//! One greed: take a resource up to its limit, stay there, delete, and write again.

use std::sync::Arc;
use std::time::Duration;

use synod_io::task;
use synod_network::{LinkSpeed, Network};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::bystanders::Bystanders;
use super::greedy::Greedy;
use super::schedule::Greed;
use super::{Run, symptoms};
use crate::torture::tenant::Resource;
use crate::torture::{ActiveFault, Kind, Target, Verdict};

/// 100 Mbit/s, which even a small machine can saturate.
const LINK_SPEED: LinkSpeed = LinkSpeed { delay: Duration::ZERO, bytes_per_second: 12_500_000 };
/// The use at which a link counts as saturated. The proxy's timers waste much of the rest.
const SATURATED_PERCENT: u128 = 60;
/// Time for which a greed continues at its limit.
const HOLD_TIME: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A greed's entry in the timeline. It gets its result on drop, because a failure cancels the greed.
struct Entry(ActiveFault, Arc<Greedy>);

impl Drop for Entry {
    fn drop(&mut self) {
        let Self(fault, greedy) = self;
        let amount = greedy.amount();
        fault.set_met_limit(greedy.limit.get().is_some());
        fault.add(&match greedy.limit.get() {
            Some(evidence) => format!(" met its limit ({amount}): {evidence}"),
            None => format!(" did NOT meet its limit ({amount})"),
        });
    }
}

pub(super) async fn inject(run: &Run, greed: Greed, target: &Target) -> Result<(), Verdict> {
    let greedy = Arc::new(Greedy::new(greed, &run.endpoints));
    let _entry = Entry(target.timeline.fault(Kind::Greed, greed.name()), greedy.clone());
    let others = run.tenants.iter().copied().filter(|(name, _)| *name != greed.service);
    let bystanders = Bystanders::new(others, &run.endpoints);
    let network = target.cluster().network();

    let steps = async {
        bystanders.wait_for_progress().await;
        let epochs = symptoms::epochs(&run.endpoints).await?;
        greedy.prepare(run.recovery_time).await?;
        if greed.resource == Resource::Link {
            let nodes = || 1..=run.endpoints.len();
            network.slow(nodes().flat_map(|from| nodes().map(move |to| (from, to))), LINK_SPEED);
        }

        let (stop, stopped) = oneshot::channel();
        let shared = greedy.clone();
        let clients = task::spawn_blocking(move || take_until(&shared, stopped));
        wait_for_limit(&greedy, network, run.greed_time).await;
        // The greed lasts until each bystander has either succeeded in spite of it, or given up.
        bystanders.wait_for_progress().await;
        drop(stop);
        clients.await.expect("a greedy client does not panic");
        network.restore_speed();

        greedy.recover(run.recovery_time).await?;
        bystanders.wait_for_progress().await;
        symptoms::check_epochs(&epochs, &symptoms::epochs(&run.endpoints).await?)
    };
    let result = tokio::select! {
        result = steps => result,
        failure = bystanders.run() => Err(failure),
    };
    result.map_err(|failure| failure.about(&format!("greed {}", greed.name())))
}

/// Runs the greedy clients in an event loop of their own, where they cannot delay other clients.
/// Its end closes all their connections.
fn take_until(greedy: &Greedy, stopped: oneshot::Receiver<()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    task::block_on(&runtime.expect("the limit on open files was raised"), async {
        tokio::select! {
            () = greedy.take() => {}
            _ = stopped => {}
        }
    });
}

/// Waits until the greed has been at its limit for a while, or has missed it for the time `within`.
async fn wait_for_limit(greedy: &Greedy, network: &Network, within: Duration) {
    let deadline = Instant::now() + within;
    while Instant::now() < deadline {
        let start = Instant::now();
        let busy_before = network.longest_busy_time();
        sleep(POLL_INTERVAL).await;

        let busy = network.longest_busy_time() - busy_before;
        let percent = 100 * busy.as_micros() / start.elapsed().as_micros();
        if percent >= SATURATED_PERCENT {
            greedy.meet_limit(&format!("a link was busy for {percent} % of the time"));
        }
        if greedy.limit.get().is_some() {
            return sleep(HOLD_TIME.min(within / 2)).await;
        }
    }
}
