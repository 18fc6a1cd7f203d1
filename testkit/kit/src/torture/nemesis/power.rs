//! Power cuts: all nodes lose whatever they have not synced, at one instant.

use std::time::Duration;

use synod_engine::Random;
use synod_io::process::Signal;

use super::processes::start;
use super::{Kind, log_uniform};
use crate::torture::{Target, Verdict};

/// Time for which the clients see only the data of a bare majority.
const MAJORITY_TIME: Duration = Duration::from_secs(3);

/// Cuts the power, sometimes twice. After every second cut, a majority starts before the others.
pub(super) async fn cut(target: &Target, random: &mut Random) -> Result<(), Verdict> {
    let reserved = target.nodes.reserve_all();
    let mut nodes = target.nodes.members();
    if reserved.len() < nodes.len() {
        return Ok(());
    }
    let first = random.below(nodes.len() as u64) as usize;
    nodes.rotate_left(first);
    let is_staggered = target.timeline.count(Kind::Power) % 2 == 1;
    let (early, late) =
        nodes.split_at(if is_staggered { nodes.len() / 2 + 1 } else { nodes.len() });

    cut_once(target, &nodes).await?;
    let fault = target.timeline.fault(Kind::Power, format!("all nodes; {early:?} start first"));
    early.iter().try_for_each(|node| start(target, *node))?;
    if random.below(3) == 0 {
        tokio::time::sleep(log_uniform(random, 20, 2_000)).await;
        cut_once(target, early).await?;
        fault.add(", and lose power again");
        early.iter().try_for_each(|node| start(target, *node))?;
    }

    if !late.is_empty() {
        for node in early {
            fault.awaits(format!("node {node} is not ready"));
            target.ready(*node).await;
        }
        target.sleep_until_healing(MAJORITY_TIME).await;
    }
    late.iter().try_for_each(|node| start(target, *node))
}

async fn cut_once(target: &Target, nodes: &[u64]) -> Result<(), Verdict> {
    let cluster = target.cluster();
    let disk = |node| cluster.disk(node).expect("this fault is enabled only with disks");
    let failed =
        |node| move |why| Verdict::Died(format!("the power cut of node {node} failed: {why}"));

    // The disks fail one after the other, and no node may see that.
    nodes.iter().for_each(|node| cluster.signal(*node, Signal::STOP));
    for &node in nodes {
        disk(node).cut_power().map_err(failed(node))?;
    }
    for &node in nodes {
        cluster.end(node, Signal::KILL).await;
        disk(node).restore_power().map_err(failed(node))?;
    }
    Ok(())
}
