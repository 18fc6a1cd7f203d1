//! Fast leader election: a node with a newer history beats one with a higher id.

use synod_cli::exit::Result;
use synod_engines::EngineName;
use synod_trace::Moment;

use super::{ForReal, Story};
use crate::cluster::{Cluster, Plan};
use crate::demo::Demo;

pub(super) const STORY: Story = Story {
    problem: "A new leader must have every committed write. Each leader starts a new epoch, and zxid 2.3 \
              is change 3 of epoch 2. Each node votes for itself, and adopts any better vote: by \
              epoch, then by last zxid, then by id.",
    play,
    for_real: ForReal::Election("zab"),
    child: None,
};

const HIGHEST: u64 = 3;

fn play(demo: &Demo) -> Result<()> {
    demo.step("Start three nodes, and write color=red.")?;
    let cluster = Cluster::start(demo, &Plan { engine: EngineName::Zab, ..Plan::default() })?;
    cluster.client(&cluster.ids())?.put("color", "red")?;
    let first = cluster.leader_among(&cluster.ids())?;
    demo.narrate(format!(
        "Node {} leads epoch {}, and all nodes have red.",
        first.node, first.term
    ));

    demo.step(format!("Kill node {HIGHEST}, and write color=blue without it."))?;
    cluster.kill(HIGHEST);
    let others = cluster.others(HIGHEST);
    cluster.leader_among(&others)?;
    cluster.client(&others)?.put("color", "blue")?;
    let leader = cluster.leader_among(&others)?;
    demo.narrate(format!("Node {} leads epoch {}, and commits blue.", leader.node, leader.term));

    let survivor = if leader.node == others[0] { others[1] } else { others[0] };
    demo.step(format!("Kill that leader, and start node {HIGHEST} again."))?;
    let since = demo.now();
    cluster.kill(leader.node);
    cluster.start_node(HIGHEST)?;
    let candidates = [survivor, HIGHEST];
    let winner = cluster.leader_among(&candidates)?.node;
    let row = |node: u64| {
        let (epoch, zxid) = own_vote(demo, since, node)?;
        Result::Ok([node.to_string(), node.to_string(), epoch.to_string(), zxid])
    };
    let rows = [row(survivor)?, row(HIGHEST)?];
    demo.narrate("Both nodes look for a leader. Their first votes are:");
    demo.table(["node", "votes for", "epoch", "last zxid"], rows);
    let claim =
        format!("node {survivor} leads: its newer history beats node {HIGHEST}'s higher id");
    demo.check_eq(&winner, &survivor, claim)?;

    demo.step("Read the color.")?;
    let color = demo.run(&format!("kv get color {}", cluster.via(&candidates)))?.text;
    demo.check_eq(
        &color,
        &"blue",
        format!("it is blue, the write that node {HIGHEST} had missed"),
    )?;

    cluster.start_node(leader.node)?;
    cluster.suggest("kv get color");
    Ok(())
}

/// The epoch and the last zxid in a node's vote for itself.
pub(super) fn own_vote(demo: &Demo, since: Moment, node: u64) -> Result<(u64, String)> {
    demo.wait_for_event("a node to vote", since, |event| {
        let [candidate, epoch, zxid_epoch, counter] =
            event.numbers("send * looking, *: n{} (epoch {}, zxid {}.{})")?;
        (event.node == node && candidate == node)
            .then(|| (epoch, format!("{zxid_epoch}.{counter}")))
    })
}
