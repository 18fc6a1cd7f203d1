//! Quorums: one copy misses two writes. A hint brings it one of them, and read repair the other.
//!
//! The owners of a key also compare their copies in the background. To rule that out, the stale
//! owner only ever reaches the one node that is no owner.

use std::collections::BTreeMap;

use serde_json::Value;
use synod_cli::exit::{Exit, Result};
use synod_network::LinkState;

use super::{ForReal, Story};
use crate::cluster::{Cluster, Plan};
use crate::demo::{Demo, cannot, list, nodes};

pub(super) const STORY: Story = Story {
    problem: "A store without a leader keeps N copies of each key. A write waits for W of them, and a \
              read for R. Which reads find the latest write if a copy has missed it?",
    play,
    for_real: ForReal::Cluster(
        "store",
        &["store status --wait", "store put color red --w 2", "store get color --r 2"],
    ),
    child: None,
};

/// Timeout of the requests that must succeed. The machine may be busy.
const TIMEOUT: &str = "--timeout 30s";

fn play(demo: &Demo) -> Result<()> {
    demo.step("Start four nodes that keep N = 3 copies. Write red to two keys, with W = 3.")?;
    let plan = Plan { nodes: 4, services: &["store"], ..Plan::default() };
    let cluster = Cluster::start(demo, &plan)?;
    demo.run("store status --wait --timeout 50s")?;
    let (keys, owners) = keys_with_same_owners(demo)?;
    let [hinted, repaired] = &keys;
    let [writer, _, stale] = owners;
    let outsider = cluster.ids().into_iter().find(|node| !owners.contains(node));
    let outsider = outsider.expect("four nodes have three owners");
    for key in &keys {
        demo.run(&format!("store put {key} red --w=3 {TIMEOUT}"))?;
    }
    demo.narrate(format!("The copies of {hinted} and {repaired} are on {}.", nodes(owners)));

    demo.step(format!(
        "Cut off node {stale}. Write blue with W = 2: to {hinted} through node {outsider}, and to \
         {repaired} through node {writer}."
    ))?;
    cluster.cut_off(stale);
    // A node without a copy hands a write to an owner that it takes for alive.
    demo.wait_for("the cut to be noticed", || {
        let seen = node_as_seen_by(demo, &cluster, stale, outsider)?;
        Ok(seen["trouble"].is_string().then_some(()))
    })?;
    for (key, node) in [(hinted, outsider), (repaired, writer)] {
        demo.run(&format!("store put {key} blue --w=2 {TIMEOUT} {}", cluster.via(&[node])))?;
    }
    demo.check_soon(
        || Ok(has_hints(demo, &cluster, outsider)? && has_hints(demo, &cluster, writer)?),
        format!("nodes {outsider} and {writer} each keep a hint: a write for later delivery"),
    )?;

    demo.step(format!("Read from node {stale}, which is still cut off."))?;
    let read = |key: &str, copies: u32, node: u64| {
        let line = format!("store get {key} --r={copies} {TIMEOUT} {}", cluster.via(&[node]));
        Result::Ok(list(demo.run(&line)?.text.lines()))
    };
    let claim = "R = 1 returns the stale red: W + R is not above N, so a read can miss a write";
    demo.check_eq(&[read(hinted, 1, stale)?, read(repaired, 1, stale)?], &["red"; 2], claim)?;
    // This read cannot succeed, so a short timeout takes nothing from it.
    let alone =
        demo.try_run(&format!("store get {hinted} --r=2 --timeout 1s {}", cluster.via(&[stale])))?;
    let is_refused = [Exit::NotDone, Exit::Unknown].into_iter().any(|exit| alone.is_exit(exit));
    demo.check(is_refused, "R = 2 fails rather than return red, as it reaches no second copy")?;

    demo.step(format!(
        "Connect node {stale} to node {outsider} alone, which has no copy of either key."
    ))?;
    cluster.network().isolate(stale as usize, &[outsider as usize], LinkState::Passes);
    demo.check_soon(
        || Ok(read(hinted, 1, stale)? == "blue" && !has_hints(demo, &cluster, outsider)?),
        format!(
            "node {stale} gets {hinted}=blue, and node {outsider} drops its hint (hinted handoff)"
        ),
    )?;
    let claim = format!("{repaired} is still red there, as its hint is on node {writer}");
    demo.check_eq(&read(repaired, 1, stale)?, &"red", claim)?;

    demo.step(format!(
        "Kill node {writer} with that hint. Read {repaired} through node {outsider}."
    ))?;
    cluster.kill(writer);
    let claim = "R = 2 returns blue: W + R is above N, so the read and the write share a copy";
    demo.check_eq(&read(repaired, 2, outsider)?, &"blue", claim)?;
    // A repair is sent once, and may be lost, so the read is repeated.
    demo.check_soon(
        || Ok(read(repaired, 1, stale)? == "blue" || read(repaired, 2, outsider).map(|_| false)?),
        format!("the read also gives node {stale} {repaired}=blue (read repair)"),
    )?;

    cluster.network().heal();
    cluster.start_node(writer)?;
    cluster.suggest(&format!("store get {repaired} --r all"));
    cluster.suggest("store status");
    Ok(())
}

/// Finds two keys that the same three nodes hold, and returns them with these nodes.
fn keys_with_same_owners(demo: &Demo) -> Result<([String; 2], [u64; 3])> {
    // Four nodes form four sets of three, so two of any five keys have the same.
    let mut seen = BTreeMap::new();
    for key in ["sky", "sea", "car", "hat", "pen"] {
        let place = demo.run(&format!("store where {key} --json"))?.json_lines().remove(0);
        let mut owners: [u64; 3] = serde_json::from_value(place["nodes"].clone())
            .map_err(cannot("read the owners of a key"))?;
        owners.sort_unstable();
        if let Some(first) = seen.insert(owners, key) {
            return Ok(([first, key].map(str::to_owned), owners));
        }
    }
    unreachable!("five keys cannot have five sets of owners")
}

fn has_hints(demo: &Demo, cluster: &Cluster<'_>, node: u64) -> Result<bool> {
    demo.wait_for("a node to count its hints", || {
        let own = node_as_seen_by(demo, cluster, node, node)?;
        Ok(own["holdings"]["hints"].as_u64().map(|count| count > 0))
    })
}

/// A node's row in the status that `observer` gives. Null if that gives none.
fn node_as_seen_by(demo: &Demo, cluster: &Cluster<'_>, node: u64, observer: u64) -> Result<Value> {
    let line = format!("store status --json {}", cluster.via(&[observer]));
    let status = demo.try_run(&line)?.json_lines().pop().unwrap_or_default();
    Ok(status["nodes"][node as usize - 1].clone())
}
