//! The work of a node on [standby](super::standby): it passes the leadership to a node that can serve or
//! has the whole state, or else migrates its own state for all.

use synod_consensus::{Index, MemberRole, Outcome, Role};
use synod_engine::{NodeId, SmallMap};
use synod_io::sync::lock;
use synod_runtime::Operation;

use super::connections::Link;
use super::encoding::postcard;
use super::machine::{Entry, Machine};
use super::replica::Replica;
use super::sessions::Applied;
use super::snapshot;
use super::standby::{Stage, Step};

/// Size of the state in one entry. It is below that of the largest command.
const PART_BYTES: usize = 512 << 10;

/// The way out, if no snapshot has all commands.
pub(super) const ADVICE: &str = "start the earlier program on one node, wait until it is healthy, \
    stop it with `shutdown`, and upgrade it again; with synod-sdk 0.1.5, stop the writes and call \
    `snapshot` first";

/// The other voters of a group.
pub(super) struct Voters {
    /// The connections to those that answer.
    pub(super) links: Vec<Link>,
    /// The number of all voters, with this node if it is one.
    count: usize,
}

impl Voters {
    pub(super) async fn ask(replica: &Replica) -> Self {
        let members = replica.handle.status().log.members;
        let voters = members.iter().filter(|member| member.seat != MemberRole::Learner);
        let voters = Vec::from_iter(voters.map(|member| member.node));
        let addresses = voters.iter().filter_map(|node| Some((*node, replica.address_of(*node)?)));

        let own = replica.welcome.node;
        let mut links = replica.dialler.open_others(&SmallMap::from_iter(addresses), own).await;
        links.retain(|link| {
            link.group.cluster == replica.cluster.0 && voters.contains(&link.welcome.node)
        });
        Self { links, count: voters.len() }
    }

    pub(super) fn is_majority(&self, count: usize) -> bool {
        count > self.count / 2
    }

    pub(super) fn find(&self, stage: Stage) -> Option<NodeId> {
        self.links.iter().find(|link| link.facts.stage == stage).map(|link| link.welcome.node)
    }

    fn get(&self, node: NodeId) -> Option<&Link> {
        self.links.iter().find(|link| link.welcome.node == node)
    }
}

/// Takes the next step of a node on standby, and updates its problem.
///
/// `failure` keeps the error of a migration, which would fail again. The node still passes the leadership on.
pub(super) async fn advance(replica: &Replica, failure: &mut Option<String>) {
    let voters = Voters::ask(replica).await;
    *lock(&replica.standby_problem) = failure.clone().or_else(|| problem(replica, &voters));

    // The read makes the stage current, and shows that this node still leads.
    let handle = &replica.handle;
    if handle.status().log.role != Role::Leader
        || !matches!(handle.query(None).await, Outcome::Done(_))
    {
        return;
    }
    let successor = match (replica.program.stage(), voters.find(Stage::Serving)) {
        (Stage::Serving, _) => None,
        (_, Some(serving)) => Some(serving),
        (Stage::Incomplete, None) => voters.find(Stage::Complete),
        (Stage::Complete, None) if failure.is_none() && is_due(replica, &voters) => {
            if let Some(Err(why)) = migrate(replica).await {
                let why = format!(
                    "`migrate_state` has failed ({why}); correct it, or start the earlier program"
                );
                tracing::error!("{why}");
                *failure = Some(why);
            }
            None
        }
        (Stage::Complete, None) => None,
    };

    // The next step repeats a transfer that has failed.
    if successor.is_some() {
        handle.operate(Operation::Transfer(successor)).await;
    }
}

/// Whether the node serves, and an upgrade has begun. No snapshot or backup is possible until that is cancelled.
pub(super) async fn is_abandoned(replica: &Replica) -> bool {
    let look = |machine: &Machine| machine.standby.is_none() && machine.incoming.is_some();
    replica.handle.look(look).await == Some(true)
}

/// Cancels the upgrade of an earlier leader, as the next write of a client would.
pub(super) async fn cancel_abandoned(replica: &Replica) {
    if is_abandoned(replica).await {
        // The next survey repeats a write that has failed.
        replica.handle.write(postcard(&Entry::Open)).await;
    }
}

/// An upgrade stops each node with an earlier program, so it waits for a majority and for every voter that runs.
fn is_due(replica: &Replica, voters: &Voters) -> bool {
    let own = replica.program.own.state_version();
    let upgraded = voters.links.iter().filter(|link| link.facts.state_version >= own).count();

    let status = replica.handle.status().log;
    let is_voter =
        |node| status.members.member(node).is_some_and(|member| member.seat != MemberRole::Learner);
    let mut running = status.peers.iter().filter(|peer| peer.heard && is_voter(peer.node));
    voters.is_majority(1 + upgraded) && running.all(|peer| voters.get(peer.node).is_some())
}

/// A standby is healthy while an earlier program leads, so that the operator goes on to the next node.
fn problem(replica: &Replica, voters: &Voters) -> Option<String> {
    let own = replica.program.own.state_version();
    let leader = replica.handle.status().log.leader.and_then(|leader| voters.get(leader));
    if leader
        .is_some_and(|link| link.facts.stage == Stage::Serving && link.facts.state_version < own)
    {
        return None;
    }

    let is_stuck = replica.program.stage() == Stage::Incomplete
        && voters.links.iter().all(|link| link.facts.stage == Stage::Incomplete);
    let waits = waiting(own);
    Some(if is_stuck {
        format!(
            "{waits}, and no running node has a snapshot with all earlier commands; start the \
             remaining nodes, or else {ADVICE}"
        )
    } else {
        waits
    })
}

pub(super) fn waiting(version: u32) -> String {
    format!("it waits for the upgrade of the state to version {version}")
}

/// Writes the migrated state into the log. `None` if that was interrupted.
async fn migrate(replica: &Replica) -> Option<Result<(), String>> {
    let begin = propose(replica, Step::Begin).await?;

    // Another leader may have added commands since this node has looked at its stage.
    let machine = replica.handle.look(Clone::clone).await?;
    let has_begun = machine.incoming.as_ref().is_some_and(|incoming| incoming.begin == begin);
    if !has_begun || machine.stage() != Stage::Complete {
        return None;
    }

    let migrated = synod_io::task::spawn_blocking(move || snapshot::migrated(machine)).await;
    let mut rest = match migrated {
        Ok(Ok(bytes)) => bytes,
        Ok(Err(error)) => return Some(Err(error.to_string())),
        Err(_) => return Some(Err("the service panicked".into())),
    };

    // Each part waits for the one before, so that none can be missing.
    while !rest.is_empty() {
        let bytes = rest.split_to(rest.len().min(PART_BYTES));
        propose(replica, Step::Part { begin, bytes }).await?;
    }
    propose(replica, Step::End { begin }).await?;
    tracing::info!(version = replica.program.own.state_version(), "the state was upgraded");
    Some(Ok(()))
}

/// The index of the upgrade, if the step was applied.
async fn propose(replica: &Replica, step: Step) -> Option<Index> {
    match replica.handle.write(postcard(&Entry::Upgrade(step))).await {
        Outcome::Done(Applied::Opened(begin)) => Some(begin),
        Outcome::Done(_) | Outcome::Unknown | Outcome::Refused(_) => None,
    }
}
