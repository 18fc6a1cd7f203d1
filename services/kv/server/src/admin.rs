//! Answers the admin requests of operator commands.

use std::sync::Arc;

use synod_consensus::Role;
use synod_http::{Caller, HttpServer};
use synod_lifecycle::{AdminReply, AdminRequest, ClusterCommand};
use synod_net::named;
use synod_rights::{CLUSTER, Kind, Names};
use synod_runtime::{Handle, Outcome, PeerVersion};

use crate::cluster::{propose, undrained_voters};
use crate::outbox::{Outbox, ReplyTo};
use crate::server::Shared;
use crate::watched::Watched;

/// Answers `request` into `outbox`, in a task of its own.
pub(crate) fn spawn(shared: &Shared, outbox: &Arc<Outbox>, caller: &Caller, request: &[u8]) {
    let (handle, services) = (shared.handle.clone(), shared.all_services().clone());
    let (outbox, caller) = (outbox.clone(), caller.clone());
    let request = named::decode(request);
    synod_io::task::spawn_tolerant(async move {
        let reply = match request {
            Ok(request) => answer(&handle, &services, &caller, request).await,
            Err(error) => AdminReply::Refused(format!("unknown admin request: {error}")),
        };
        let mut encoded = Vec::new();
        named::encode(&reply, &mut encoded);
        outbox.answer_admin(&encoded);
    });
}

async fn answer(
    handle: &Handle<Watched, ReplyTo>,
    services: &HttpServer,
    caller: &Caller,
    request: AdminRequest,
) -> AdminReply {
    // Every user may see the node's health, as with its status.
    let is_public = request == AdminRequest::Health && caller.is_valid();
    if !is_public && let Err(denial) = caller.may(Kind::Admin.on(CLUSTER, Names::All)) {
        return AdminReply::Refused(denial.to_string());
    }
    match request {
        AdminRequest::Health => AdminReply::Health(services.health(caller).await),
        AdminRequest::Cluster => AdminReply::Cluster(services.cluster()),
        AdminRequest::Departure(node) => {
            AdminReply::Departure(services.departure(node, caller).await)
        }
        AdminRequest::Change(command) => change(handle, services, &command).await,
        AdminRequest::HandOver(to) => {
            handle.node().hand_over(Some(to));
            AdminReply::Retry("its leader is still handing it over".into())
        }
        AdminRequest::PeerVersion => AdminReply::PeerVersion(PeerVersion::NEWEST.0),
        _ => AdminReply::Refused("this node does not know the request".into()),
    }
}

async fn change(
    handle: &Handle<Watched, ReplyTo>,
    services: &HttpServer,
    command: &ClusterCommand,
) -> AdminReply {
    let (status, cluster) = (handle.status(), services.cluster());
    if status.log.role != Role::Leader {
        return AdminReply::Retry("the node does not lead".into());
    }
    match command {
        ClusterCommand::RaiseLevel(_) => {
            return AdminReply::Refused("only the leader raises the feature level".into());
        }
        ClusterCommand::Drain(node) | ClusterCommand::BeginRestart(node)
            if !status.log.members.contains(*node) =>
        {
            return AdminReply::Refused(format!("node {} is not a member", node.0));
        }
        ClusterCommand::Drain(node) if undrained_voters(&status, &cluster) == [*node] => {
            let why =
                format!("node {} is the last voter that is not draining; add a node first", node.0);
            return AdminReply::Refused(why);
        }
        _ => {}
    }
    match propose(handle, command).await {
        Outcome::Done(_) => AdminReply::Changed,
        Outcome::Refused(refusal) => AdminReply::Retry(refusal.to_string()),
        Outcome::Unknown => AdminReply::Retry("the leader changed".into()),
    }
}
