//! Process faults: kills, suspensions and graceful restarts.

use std::time::Duration;

use rustix::process::Signal;
use synod_engine::Random;
use tokio::time::timeout;

use super::members::serves;
use super::{Kind, span};
use crate::nodes::Taken;
use crate::target::Target;
use crate::verdict::Verdict;

/// Time limit for a node to stop gracefully, and to become ready again.
const PATIENCE: Duration = Duration::from_secs(30);

/// Starts a node, and converts a failure to a verdict.
pub(super) fn start(target: &Target, node: u64) -> Result<(), Verdict> {
    target.cluster().start(node).map_err(|error| Verdict::Died(error.to_string()))
}

/// kill -9 of one node, the leader or all, which are started again after a while.
pub(super) async fn kill(target: &Target, random: &mut Random) -> Result<(), Verdict> {
    let taken = match random.below(8) {
        0 => target.nodes.take_all(),
        _ => target.victim(random).await.into_iter().collect(),
    };
    if taken.is_empty() {
        return Ok(());
    }
    let _under_way = target.timeline.fault(Kind::Kill, names(&taken));
    for taken in &taken {
        target.cluster().let_end(taken.node);
        target.cluster().signal(taken.node, Signal::KILL);
    }
    for taken in &taken {
        target.cluster().ended(taken.node).await;
    }
    target.hold(span(random, 20, 4_000)).await;
    taken.iter().try_for_each(|taken| start(target, taken.node))
}

/// Suspends a node for a while. Its connections stay open, but it sends nothing.
pub(super) async fn stop(target: &Target, random: &mut Random) {
    let Some(taken) = target.victim(random).await else { return };
    let _under_way = target.timeline.fault(Kind::Stop, names([&taken]));
    target.cluster().signal(taken.node, Signal::STOP);
    target.hold(span(random, 50, 8_000)).await;
    target.cluster().signal(taken.node, Signal::CONT);
}

/// Does a rolling restart: stops each node gracefully once the previous one is ready again.
pub(super) async fn restart(target: &Target, random: &mut Random) -> Result<(), Verdict> {
    let _under_way = target.timeline.fault(Kind::Restart, "all, one after the other".into());
    let mut nodes = target.nodes.members();
    for place in (1..nodes.len()).rev() {
        nodes.swap(place, random.below(place as u64 + 1) as usize);
    }
    for node in nodes {
        let Some(taken) = target.nodes.take(node) else { continue };
        // A node that has not finished starting cannot stop gracefully.
        tokio::select! {
            () = serves(target, node) => {}
            () = target.hold(PATIENCE) => break,
        }
        match timeout(PATIENCE, target.cluster().end(taken.node, Signal::TERM)).await {
            Ok(Some(status)) if status.success() => {}
            Ok(Some(status)) => {
                return Err(Verdict::Died(target.cluster().obituary(node, status)));
            }
            Ok(None) => unreachable!("a node in our hands runs"),
            Err(_) => {
                let what = format!("node {node} did not stop within {PATIENCE:?} of SIGTERM");
                return Err(Verdict::Stalled(what));
            }
        }
        start(target, node)?;
        tokio::select! {
            () = target.ready(node) => {}
            () = target.hold(PATIENCE) => {}
        }
        if target.is_calm() {
            break;
        }
    }
    Ok(())
}

/// Formats the ids of the nodes.
pub(super) fn names<'a>(taken: impl IntoIterator<Item = &'a Taken>) -> String {
    let names: Vec<String> = taken.into_iter().map(|taken| taken.node.to_string()).collect();
    format!("node {}", names.join(", "))
}
