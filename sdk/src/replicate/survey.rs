//! The leader asks the members for the types of their programs, and keeps them in the replicated table.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use synod_consensus::{Outcome, Role};
use synod_engine::{NodeId, SmallMap};
use synod_io::sync::lock;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::connections::Link;
use super::description::{Description, Programs};
use super::encoding::postcard;
use super::machine::Entry;
use super::messages::MAX_REQUEST_BYTES;
use super::replica::Replica;
use super::standby::Stage;
use super::upgrade;
use super::wire::{Declined, Group, Reply, Request, cluster_id};

/// Interval between two surveys.
const INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for a member's answer.
const TIMEOUT: Duration = Duration::from_secs(2);

enum Found {
    Silent,
    OtherGroup,
    Program(Box<Description>, u64),
}

/// Marks the node as stopped when its runtime drops the task.
struct Running(Arc<Replica>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.has_stopped.store(true, Relaxed);
    }
}

pub(super) fn run(replica: Arc<Replica>) -> impl Future<Output = ()> {
    let running = Running(replica);
    async move {
        let Running(replica) = &running;
        let mut changes = replica.handle.leader_changes();
        let mut links = SmallMap::new();
        let mut failure = None;
        loop {
            if replica.handle.status().log.role == Role::Leader {
                upgrade::cancel_abandoned(replica).await;
                survey(replica, &mut links).await;
            }
            if replica.program.stage() != Stage::Serving {
                upgrade::advance(replica, &mut failure).await;
            }

            // Data without names depends on the first types, which tracing may know only in part.
            if replica.program.needs_snapshot.swap(false, Relaxed) {
                replica.freezer.compact_log();
            }
            timeout(INTERVAL, changes.changed()).await.ok();
        }
    }
}

async fn survey(replica: &Arc<Replica>, links: &mut SmallMap<NodeId, Link>) -> Option<()> {
    let rival = find_rival(replica).await;
    *lock(&replica.rival) = rival;

    let mut is_new = false;
    if !*replica.has_surveyed.borrow() {
        let Outcome::Done(_) = replica.handle.query(None).await else { return None };
        is_new = replica.handle.look(|machine| machine.sessions.last_index().is_none()).await?;

        // A command is checked against the table, so only a group without one holds its writes back.
        replica.has_surveyed.send_replace(replica.programs().is_some());
    }

    let found = ask_members(replica, links).await;
    let old = replica.programs();
    let new = table(replica, old.as_deref(), &found, is_new);
    if Some(&new) != old.as_deref() {
        // The next survey repeats a write that has failed. Meanwhile, a full disk gives the clients its own error.
        replica.handle.write(postcard(&Entry::Programs(Box::new(new)))).await;
    }
    replica.has_surveyed.send_replace(true);
    Some(())
}

/// Asks the other configured peers of a node that was recovered or restored, until it has a second member.
async fn find_rival(replica: &Replica) -> Option<NodeId> {
    if replica.cluster == cluster_id(&replica.name) || !replica.is_only_member() {
        return None;
    }
    let is_rival = |group: Group| group.cluster != replica.cluster.0 && group.leader.is_some();
    let mut links =
        replica.dialler.open_others(&replica.peers, replica.welcome.node).await.into_iter();
    links.find(|link| is_rival(link.group)).map(|link| link.welcome.node)
}

async fn ask_members(
    replica: &Arc<Replica>,
    links: &mut SmallMap<NodeId, Link>,
) -> SmallMap<NodeId, Found> {
    let mut asking = JoinSet::new();
    for node in replica.handle.status().log.members.iter().map(|member| member.node) {
        let replica = replica.clone();
        let mut link = links.remove(&node);
        asking.spawn(async move {
            let found = match replica.address_of(node) {
                _ if node == replica.welcome.node => {
                    Found::Program(replica.program.own.clone().into(), replica.program.build)
                }
                Some(address) => ask(&replica, node, &address, &mut link).await,
                None => Found::Silent,
            };
            if matches!(found, Found::Program(..)) {
                replica.readers.answered(node);
            }
            (node, found, link)
        });
    }

    links.clear();
    let mut answers = SmallMap::new();
    for (node, found, link) in asking.join_all().await {
        answers.insert(node, found);
        links.extend(link.map(|link| (node, link)));
    }
    answers
}

/// `kept` holds the connection between two surveys.
async fn ask(replica: &Replica, node: NodeId, address: &str, kept: &mut Option<Link>) -> Found {
    let deadline = Instant::now() + TIMEOUT;
    let mut link = match kept.take().and_then(Link::if_idle) {
        Some(link) => link,
        None => match replica.dialler.open(address, deadline).await {
            Ok(link) if link.welcome.node == node => link,
            Ok(_) | Err(_) => return Found::Silent,
        },
    };
    let found = if link.group.cluster == replica.cluster.0 {
        match link.call(&Request::Describe {}, TIMEOUT, deadline).await {
            Ok(Ok(Reply::Description { description, build })) => Found::Program(description, build),
            _ => return Found::Silent,
        }
    } else {
        Found::OtherGroup
    };
    *kept = Some(link);
    found
}

/// The table after a survey.
fn table(
    replica: &Replica,
    old: Option<&Programs>,
    found: &SmallMap<NodeId, Found>,
    is_new: bool,
) -> Programs {
    // The first types of a new group name the version whose `Default` it starts from. An earlier program
    // may have run in the directory before the founding.
    let first = match old {
        None if is_new => &replica.program.own,
        _ => replica.program.types(old).first,
    };
    let mut new = Programs { first: first.clone(), commands: Vec::new(), builds: SmallMap::new() };
    for (node, found) in found {
        let command = match (found, old) {
            (Found::Program(description, _), _) => Some(&description.command),
            (_, Some(old)) => old.command_of(*node),
            // The last founder of a new group may start much later.
            (_, None) if is_new => Some(&replica.program.own.command),
            // The member was last seen with the types that wrote the group's data.
            (_, None) => Some(&first.command),
        };
        command.inspect(|command| new.add(*node, command));
        let build = match found {
            Found::Program(_, build) => Some(build),
            _ => old.and_then(|old| old.builds.get(node)),
        };
        new.builds.extend(build.map(|build| (*node, *build)));
    }
    new
}

/// Refuses a new member that could not read the group's data, and gives any other the group's first types.
pub(super) async fn prepare_newcomer(
    replica: &Replica,
    node: NodeId,
    address: &str,
) -> Result<(), Declined> {
    let refused = |why: &str| Err(Declined::Refused(format!("node {} {why}", node.0)));
    let programs = replica.programs();
    let types = replica.program.types(programs.as_deref());
    let silent =
        || Declined::Unavailable(format!("the leader does not reach node {} at {address}", node.0));
    let mut link = None;
    let newcomer = match ask(replica, node, address, &mut link).await {
        Found::Program(description, _) => description,
        Found::Silent => return Err(silent()),
        Found::OtherGroup => {
            return refused(
                "belongs to the group from before a recovery or a restore; start it with an empty \
                 directory, while a member among its peers runs",
            );
        }
    };
    if let Err(error) = newcomer.reads(types.own).and(newcomer.keeps_state_type(types.own)) {
        return refused(&format!(
            "cannot read the leader's data ({error}); start it with the leader's program"
        ));
    }

    if newcomer.state_version() != types.own.state_version() {
        return refused("has another `state_version`; start it with the leader's program");
    }

    let mut link = link.ok_or_else(silent)?;
    if link.group.leader == Some(node) && node != replica.welcome.node {
        return refused("leads a group of its own; start it with `joins` and an empty directory");
    }

    // The newcomer may apply the whole log to its own `Default`.
    let sample = lock(&replica.record).sample.clone();
    let sample = sample.filter(|sample| sample.len() <= MAX_REQUEST_BYTES);
    let inherit = Request::Inherit { first: Box::new(types.first.clone()) };
    for request in sample.map(Request::CompareDefault).into_iter().chain([inherit]) {
        match link.call(&request, TIMEOUT, Instant::now() + TIMEOUT).await {
            Ok(Ok(_)) => {}
            Ok(Err(Declined::Refused(why))) => return refused(&format!("cannot join: {why}")),
            Ok(Err(_)) | Err(_) => return Err(silent()),
        }
    }

    // After an upgrade under release 0.1.5, a newcomer that got the log's start would wait for ever.
    let own = types.own.state_version();
    if types.first.state_version() < own && replica.program.unmarked_version == own {
        replica.snapshot().await.map_err(|error| Declined::Unavailable(error.to_string()))?;
    }
    Ok(())
}
