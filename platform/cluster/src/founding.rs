//! Founds a service that is added to a running cluster, with the cluster's current members.
//!
//! All nodes must found it with the same members, or two groups could form. One list is therefore
//! stored under the key `synod/services/NAME`, and all nodes read it. It is written by the first
//! node that sees that every member hosts the service and none has founded it. The key is among those
//! of users, because older releases look for it there, and is deleted when no founder needs it.

use std::time::Duration;

use synod_client::{Expect, KvClient, Nodes, Operator, Options, ReadError, Reason, Swap};
use synod_consensus::{Member, Membership};
use synod_engine::GroupId;
use synod_runtime::AnyNode;
use tokio::time::sleep;

use crate::config::Node;

/// The start of the key that lists the founding members of a service. The name of the service follows.
pub const FOUNDERS_PREFIX: &str = "synod/services/";

/// The first pause between checks. It doubles up to `MAX_PAUSE`.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(5);

/// Founds those of `services` that have no members on `node`, retrying until none is left.
pub async fn begin_services(node: &AnyNode, config: &Node, services: &[(&str, GroupId)]) {
    let addresses: Vec<String> = config.clients().into_values().collect();
    let cluster = Some(config.cluster());
    // A round needs an answer from every member, so the slowest handshake decides.
    let options = Options { cluster, open_timeout_ms: 5_000, ..Options::default() };
    let mut pause = FIRST_PAUSE;
    // An earlier run or release may have left keys behind.
    let mut may_have_keys = true;
    while !services.is_empty() {
        sleep(pause).await;
        pause = (2 * pause).min(MAX_PAUSE);
        let nodes = Operator::new(addresses.clone(), options.clone()).nodes(Duration::MAX).await;
        let Some(own) = nodes.iter().find(|node| node.id == Some(config.id())) else { continue };
        if own.services.is_empty() {
            continue;
        }
        let waits = |(name, _): &&(&str, GroupId)| {
            let mut hosted = own.services.iter();
            hosted.any(|service| service.name == *name && service.log.members.is_empty())
        };
        let waiting: Vec<_> = services.iter().filter(waits).collect();
        if may_have_keys && let Ok(kv) = KvClient::connect(addresses.clone(), options.clone()).await
        {
            may_have_keys = delete_used_keys(&kv, &nodes, services).await.is_none();
            kv.close().await;
        }
        match (waiting.is_empty(), may_have_keys) {
            (true, false) => return,
            (true, true) => continue,
            (false, _) => {}
        }
        // Wait until another node hosts one of these services.
        let others = nodes.iter().filter(|node| node.id != own.id);
        let mut hosted = others.flat_map(|node| &node.services);
        if nodes.members.iter().count() > 1
            && !hosted.any(|service| waiting.iter().any(|(name, _)| service.name == *name))
        {
            continue;
        }
        let Ok(kv) = KvClient::connect(addresses.clone(), options.clone()).await else { continue };
        for (name, group) in waiting {
            let is_configured = config.services.hosted().any(|configured| configured == *name);
            let founders = founders(&kv, &nodes, name, is_configured).await;
            let incarnation = node.identity().incarnation;
            let is_me = |member: &Member| {
                let contact = member.contact.as_ref();
                member.node == config.id()
                    && contact.is_some_and(|contact| contact.incarnation == incarnation)
            };
            if let Some(founders) = founders.filter(|founders| founders.iter().any(is_me)) {
                tracing::info!(service = name, members = %founders, "founding the service");
                node.found(*group, founders);
                may_have_keys = true;
                pause = FIRST_PAUSE;
            }
        }
        kv.close().await;
    }
}

fn key(service: &str) -> String {
    format!("{FOUNDERS_PREFIX}{service}")
}

/// Deletes the lists of founders that have all begun their service. Returns `None` if one may be left.
async fn delete_used_keys(
    kv: &KvClient,
    nodes: &Nodes,
    services: &[(&str, GroupId)],
) -> Option<()> {
    let mut are_all_gone = true;
    for (name, _) in services {
        let entry = match kv.get(key(name)).await {
            // The etcd API has closed the keys. Asking again would only fill the audit log.
            Err(ReadError(Reason::Denied(_))) => return Some(()),
            entry => entry.ok()?,
        };
        let Some(entry) = entry else { continue };
        // Any other value is a user's.
        let Ok(founders) = serde_json::from_slice::<Membership>(&entry.value) else { continue };
        let has_begun = |id| {
            let node = nodes.iter().filter(|node| node.id == Some(id));
            let mut hosted = node.flat_map(|node| &node.services);
            hosted.any(|service| service.name == *name && !service.log.members.is_empty())
        };

        // No new list is written while a member has begun, so a second group cannot form.
        let mut remaining =
            founders.iter().map(|founder| founder.node).filter(|id| nodes.members.contains(*id));
        if nodes.members.iter().any(|member| has_begun(member.node)) && remaining.all(has_begun) {
            kv.delete(key(name)).await.ok()?;
        } else {
            are_all_gone = false;
        }
    }
    are_all_gone.then_some(())
}

/// Reads the service's founding members, or stores them. A node stores them only if its file names
/// the service (`is_configured`).
async fn founders(
    kv: &KvClient,
    nodes: &Nodes,
    name: &str,
    is_configured: bool,
) -> Option<Membership> {
    let key = key(name);
    let written = kv.get(key.clone()).await.ok()?;
    let known =
        written.as_ref().and_then(|entry| serde_json::from_slice::<Membership>(&entry.value).ok());
    // A list whose nodes have all left is obsolete.
    let is_still_member = |founder: &Member| {
        let member = nodes.members.member(founder.node);
        // The list may have come with a backup of another cluster, whose founders had the same ids.
        let contacts = founder.contact.as_ref().zip(nodes.report(founder.node));
        member.is_some_and(|member| member.is_same_incarnation(founder))
            && contacts.is_none_or(|(then, now)| then.incarnation == now.contact.incarnation)
    };
    if let Some(known) = known.filter(|known| known.iter().any(is_still_member)) {
        return Some(known);
    }
    let founders = waiting_members(nodes, name).filter(|_| is_configured)?;
    let expect = written.map_or(Expect::Absent, |entry| Expect::Revision(entry.mod_revision));
    let value = serde_json::to_vec(&founders).ok()?;
    match kv.cas(key, expect, value).await {
        Ok(Swap::Stored { .. }) => Some(founders),
        // Another node was first, or the outcome is unknown. The next round checks again.
        Ok(Swap::Differs { .. }) | Err(_) => None,
    }
}

/// The cluster's members, if each hosts the service and has not founded it. Founding members supply
/// their own contacts. Members hidden from clients cannot be asked, and cannot have founded it
/// without the others.
fn waiting_members(nodes: &Nodes, name: &str) -> Option<Membership> {
    let cluster = &nodes.leader()?.log;
    if !cluster.members_settled || cluster.members.is_joint() {
        return None;
    }
    let founders = cluster.members.iter().map(|member| {
        if member.contact.as_ref().is_some_and(|contact| !contact.serves_clients()) {
            return Some(member.clone());
        }
        let node = nodes.iter().find(|node| node.id == Some(member.node))?;
        let service = node.services.iter().find(|service| service.name == name)?;
        let reported = node.report.as_ref().ok()?.contact.clone();
        let contact = member.contact.clone().or(Some(reported));
        service.log.members.is_empty().then(|| Member { contact, ..member.clone() })
    });
    Membership::new(founders.collect::<Option<Vec<_>>>()?)
}
