//! Redis Cluster: a primary is cut off, and acknowledges a write that its replica never gets.

mod connection;

use std::collections::BTreeSet;

use synod_cli::exit::Result;
use synod_redis_client::{Status, is_settled};

use self::connection::Redis;
use super::{ForReal, Story};
use crate::cluster::{Cluster, Plan};
use crate::demo::{Demo, list, nodes};

pub(super) const STORY: Story = Story {
    problem: "A cache splits its keys into shards. Each shard has a primary, which answers at once, and \
              a replica, which copies its writes afterwards. What if a primary is cut off?",
    play,
    for_real: ForReal::Cluster(
        "cache",
        &["cache status --wait", "cache set color red", "cache get color"],
    ),
    child: None,
};

/// The hash slot of the key `color`.
const SLOT: u16 = 4601;

/// The shard of the key `color`.
struct Shard {
    id: u64,
    primary: u64,
    epoch: u64,
    /// The cluster port of the primary.
    address: String,
}

fn play(demo: &Demo) -> Result<()> {
    demo.step("Start three nodes. Each key is hashed to one of 16,384 slots.")?;
    // With --step the cut may last long, and the old primary must keep its place in the shard.
    let settings = "cache.replace_after_ms=3600000";
    let cluster =
        Cluster::start(demo, &Plan { services: &["cache"], settings, ..Plan::default() })?;
    demo.run("cache status --wait --timeout 50s")?;
    show_shards(demo, &settled(demo, &cluster)?);

    demo.step("Write color=red. Then cut its primary off, and send it color=green.")?;
    // Shards may still change hands after the start, so the write is repeated until it is copied.
    let (old, mut redis) = demo.wait_for("a write to reach the replica", || {
        let Some(shard) = shard_in(&settled(demo, &cluster)?) else { return Ok(None) };
        let mut redis = Redis::connect(&shard.address)?;
        let is_copied = redis.call("SET color red")? == "+OK" && redis.call("WAIT 1 500")? == ":1";
        Ok(is_copied.then_some((shard, redis)))
    })?;
    let cut_at = demo.now();
    cluster.cut_off(old.primary);
    let green = redis.call("SET color green")?;
    demo.require(green == "+OK", "the primary did not take the write before its lease ended")?;
    demo.narrate(format!(
        "The key is in shard {}. Its replica has red. Node {} answers OK to green, but cannot pass it on.",
        old.id, old.primary
    ));
    let refusal = demo.wait_for("the old primary to stop answering", || {
        Ok(redis.call("GET color")?.strip_prefix('-').map(str::to_owned))
    })?;
    demo.narrate(format!("It then refuses clients: \"{refusal}\"."));

    demo.step("Read color on the other side of the cut.")?;
    let others = cluster.others(old.primary);
    let new = demo.wait_for("the replica's election", || {
        let shard = status(demo, &cluster, &others)?.as_ref().and_then(shard_in);
        Ok(shard.filter(|shard| shard.primary != old.primary))
    })?;
    let voters = demo.wait_for("the votes to be logged", || {
        let events = demo.events(cut_at);
        let received = events.iter().filter(|event| event.node == new.primary);
        let votes = received
            .filter_map(|vote| vote.numbers::<3>("n{} says AUTH_ACK for epoch {} of shard {}"));
        let votes = votes.filter(|vote| vote[0] != new.primary && vote[1..] == [new.epoch, new.id]);
        let voters = BTreeSet::from_iter(votes.map(|[voter, ..]| voter));
        Ok((!voters.is_empty()).then_some(voters))
    })?;
    demo.narrate(
        "The rule: a replica takes over with a majority of the votes, in a higher epoch. In Redis, the \
         primaries vote. In synod's cache all nodes do, also the candidate.",
    );
    demo.narrate(format!(
        "Node {} gets the vote of {}. It serves shard {} in epoch {}, and node {} had epoch {}.",
        new.primary,
        nodes(voters),
        new.id,
        new.epoch,
        old.primary,
        old.epoch
    ));
    let color = demo.run(&format!("cache get color --timeout 30s {}", cluster.via(&others)))?.text;
    demo.check_eq(&color, &"red", "the new primary serves red, the last write that it had copied")?;

    demo.step("Heal the network.")?;
    cluster.network().heal();
    demo.wait_for_event("the old primary to copy the shard", cut_at, |event| {
        let is_copy = event.text == "received a full copy of a cache shard";
        let is_shard = event.fields["shard"].as_str() == Some(&old.id.to_string());
        (event.node == old.primary && is_copy && is_shard).then_some(())
    })?;
    demo.narrate(format!(
        "Node {} rejoins as a replica, and replaces its keys with a full copy.",
        old.primary
    ));
    let color = demo.run("cache get color --timeout 30s")?.text;
    let claim = "color is still red. Green was acknowledged and is lost: the price of asynchronous replication";
    demo.check_eq(&color, &"red", claim)?;

    cluster.suggest("cache status");
    cluster.suggest("cache get color");
    Ok(())
}

/// The cache as one of `nodes` sees it.
fn status(demo: &Demo, cluster: &Cluster<'_>, nodes: &[u64]) -> Result<Option<Status>> {
    let output = demo.try_run(&format!("cache status --json {}", cluster.via(nodes)))?;
    Ok(serde_json::from_str(&output.text).ok())
}

fn settled(demo: &Demo, cluster: &Cluster<'_>) -> Result<Status> {
    demo.wait_for("all replicas to be in sync", || {
        Ok(status(demo, cluster, &cluster.ids())?.filter(is_settled))
    })
}

fn shard_in(status: &Status) -> Option<Shard> {
    let has_slot = |[first, last]: &[u16; 2]| (*first..=*last).contains(&SLOT);
    let shard = status.shards.iter().find(|shard| shard.ranges.iter().any(has_slot))?;
    let host = status.hosts.iter().find(|host| Some(host.id) == shard.primary)?;
    let address = host.cluster.clone();
    Some(Shard { id: shard.id.0.into(), primary: host.id.0, epoch: shard.epoch, address })
}

fn show_shards(demo: &Demo, status: &Status) {
    let rows = status.shards.iter().map(|shard| {
        let hosts = shard.copies.iter().map(|copy| copy.host);
        [
            shard.id.0.to_string(),
            list(shard.ranges.iter().map(|[first, last]| format!("{first}-{last}"))),
            nodes(shard.primary.map(|host| host.0)),
            nodes(hosts.filter(|host| Some(*host) != shard.primary).map(|host| host.0)),
        ]
    });
    demo.table(["shard", "slots", "primary", "replica"], rows);
}
