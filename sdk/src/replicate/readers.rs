//! Before the leader proposes a command, it checks that every member reads it.

use std::fmt::Display;
use std::sync::Mutex;
use std::time::Duration;

use synod_engine::{NodeId, SmallMap, SmallSet};
use synod_io::sync::lock;
use tokio::time::Instant;

use super::connections::Link;
use super::description::Programs;
use super::encoding::Stored;
use super::messages::Encoded;
use super::replica::Replica;
use super::wire::{Declined, Request};

/// Timeout for a member's answer, for which a write waits.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of unused connections to one member.
const MAX_IDLE: usize = 64;

#[derive(Default)]
pub(super) struct Readers {
    idle: Mutex<SmallMap<NodeId, Vec<Link>>>,
    /// The members that are not asked until they have answered a survey, so that they delay no write.
    silent: Mutex<SmallSet<NodeId>>,
}

impl Readers {
    pub(super) fn answered(&self, member: NodeId) {
        lock(&self.silent).remove(&member);
    }
}

/// Checks a command that the leader's program has read.
pub(super) async fn check(
    replica: &Replica,
    programs: &Programs,
    command: &Encoded,
) -> Result<(), Declined> {
    let members = programs.commands.iter().flat_map(|(_, members)| members).copied();
    for member in members.filter(|member| *member != replica.welcome.node) {
        let refused = |why: &dyn Display| {
            let advice = "upgrade that node, or remove it";
            Declined::Refused(format!(
                "node {} cannot read this command ({why}); {advice}",
                member.0
            ))
        };
        if let Encoded::Named(bytes) = command {
            let check = |stored| programs.check(member, &replica.program.own.command, stored);
            Stored::parse(bytes).and_then(check).map_err(|error| refused(&error))?;
        }

        // Only its own code knows which values a type accepts. If the member is down and cannot read the
        // command, it stops at its next start, which costs the group no further vote.
        if programs.builds.get(&member) != Some(&replica.program.build)
            && let Some(Declined::Refused(why)) = ask(replica, member, command).await
        {
            return Err(refused(&why));
        }
    }
    Ok(())
}

/// The member's objection, if it answers and has one.
async fn ask(replica: &Replica, member: NodeId, command: &Encoded) -> Option<Declined> {
    let Readers { idle, silent } = &replica.readers;
    if lock(silent).contains(&member) {
        return None;
    }

    let deadline = Instant::now() + TIMEOUT;
    let kept = std::iter::from_fn(|| lock(idle).get_mut(&member)?.pop()).find_map(Link::if_idle);
    let call = async {
        let mut link = match kept {
            Some(link) => link,
            None => replica.dialler.open(&replica.address_of(member)?, deadline).await.ok()?,
        };
        let reply = link.call(&Request::Decode(command.clone()), TIMEOUT, deadline).await;
        Some((reply.ok()?, link))
    };
    let Some((reply, link)) = call.await else {
        lock(silent).insert(member);
        return None;
    };

    let mut idle = lock(idle);
    let links = idle.entry(member).or_default();
    if links.len() < MAX_IDLE {
        links.push(link);
    }
    reply.err()
}
