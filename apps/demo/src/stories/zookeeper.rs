//! ZooKeeper: the holder of a lock is frozen, and its session expires.

mod contender;

use synod_cli::exit::Result;
use synod_trace::Moment;
use synod_zookeeper_client::Status;

use super::{ForReal, Story};
use crate::cluster::{Cluster, Plan};
use crate::demo::{Demo, seconds};

pub(super) const STORY: Story = Story {
    problem: "Processes share a lock. If its holder hangs, the others must not wait forever.",
    play,
    for_real: ForReal::Cluster(
        "zookeeper",
        &["zookeeper create /color red --timeout 20s", "zookeeper get /color"],
    ),
    child: Some(contender::main),
};

/// The ids of the contenders. They follow those of the servers.
const A: u64 = 4;
const B: u64 = 5;
const C: u64 = 6;
const HOLDS: &str = "holds the lock";

fn play(demo: &Demo) -> Result<()> {
    demo.step("Start three servers. Then processes A, B and C ask for the lock, in this order.")?;
    let cluster = Cluster::start(demo, &Plan { services: &["zookeeper"], ..Plan::default() })?;
    demo.run("zookeeper create /lock --timeout 30s")?;
    let servers = demo.wait_for("the servers' addresses", || {
        let status = demo.try_run("zookeeper status --json")?.json_lines();
        let status =
            status.into_iter().find_map(|line| serde_json::from_value::<Status>(line).ok());
        Ok(status.map(|status| status.addresses()).filter(|servers| !servers.is_empty()))
    })?;
    let contend = |id, name: &str, timeout_s: u32| {
        let process = demo.serve_child(id, &format!("{name} {timeout_s} {}", servers.join(",")))?;
        demo.wait_for("a process to join the queue", || Ok(printed(demo, id, "state").pop()))?;
        Result::Ok(process)
    };
    // Only A's session is meant to expire, however busy the machine is.
    let holder = contend(A, "A", 4)?;
    contend(B, "B", 40)?;
    contend(C, "C", 40)?;
    demo.narrate(
        "The rule: each creates a numbered znode, an entry in ZooKeeper's tree. It is ephemeral: it lasts only as \
         long as its creator's session. The lowest number holds the lock.",
    );
    show_queue(demo, &[(A, "A"), (B, "B"), (C, "C")]);

    demo.step("Freeze A with SIGSTOP. Its connection stays open, but its heartbeats stop.")?;
    demo.require(last(demo, A, "state") != "expired", "A's session expired before the freeze")?;
    demo.check_eq(&holders(demo), &[A], "so far, only A has held the lock")?;
    let frozen_at = demo.now();
    holder.freeze();
    let (notice, at) = demo.wait_for_event("a watch to fire", frozen_at, |event| {
        Some((event.fields["notified"].as_str()?.to_owned(), event.at))
    })?;
    demo.narrate(format!(
        "A's session may be silent for 4 s. After {}, a watch fires: \"{notice}\".",
        seconds(frozen_at, at)
    ));
    let deleted = format!("Deleted {}", last(demo, A, "znode"));
    demo.check_eq(
        &printed(demo, B, "notified"),
        &[deleted],
        "the servers have deleted A's znode, and notified B",
    )?;
    demo.wait_for_event("a waiter to take the lock", frozen_at, |event| {
        (event.fields["state"] == HOLDS).then_some(())
    })?;
    show_queue(demo, &[(B, "B"), (C, "C")]);
    let is_quiet = printed(demo, C, "notified").is_empty();
    let claim = "the lock has passed to B alone, and C was not even woken";
    demo.check(holders(demo) == [A, B] && is_quiet, claim)?;

    demo.step("Resume A, which still believes that it holds the lock.")?;
    let resumed_at = demo.now();
    holder.resume();
    let state = demo.wait_for_event("A to reconnect", resumed_at, |event| {
        event.fields["state"].as_str().filter(|_| event.node == A).map(str::to_owned)
    })?;
    let claim = "the servers notify A that its session has expired, and its lock with it";
    demo.check_eq(&state, &"expired", claim)?;

    cluster.suggest("zookeeper tree /lock");
    cluster.suggest("zookeeper status");
    Ok(())
}

/// The values of one field in the lines of a contender.
fn printed(demo: &Demo, id: u64, field: &str) -> Vec<String> {
    let lines = demo.events(Moment(0)).into_iter().filter(|event| event.node == id);
    lines.filter_map(|event| event.fields[field].as_str().map(str::to_owned)).collect()
}

fn last(demo: &Demo, id: u64, field: &str) -> String {
    printed(demo, id, field).pop().unwrap_or_default()
}

/// The contenders that have ever held the lock.
fn holders(demo: &Demo) -> Vec<u64> {
    let has_held = |id: &u64| printed(demo, *id, "state").iter().any(|state| state == HOLDS);
    [A, B, C].into_iter().filter(has_held).collect()
}

fn show_queue(demo: &Demo, contenders: &[(u64, &str)]) {
    let rows = contenders
        .iter()
        .map(|&(id, name)| [name.to_owned(), last(demo, id, "znode"), last(demo, id, "state")]);
    demo.table(["process", "znode", "state"], rows);
}
