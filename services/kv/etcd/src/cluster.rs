//! The Cluster service. A member's id is its node id.

use std::time::Duration;

use synod_client::{NotOperated, Operator};
use synod_cluster::config::is_host_and_port;
use synod_consensus::{Change, MemberRole};
use synod_engine::NodeId;
use synod_kv_core::mvcc::{Configure, Read, Write};
use synod_kv_server::Consistency;
use synod_rights::{AUTH, CLUSTER, KV};
use tokio::time::sleep;

use crate::call::{Api, Call};
use crate::messages::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse,
};
use crate::options::MemberInfo;
use crate::{Code, Status, auth};
use joining::Newcomer;

pub(crate) mod hosts;
pub(crate) mod joining;
pub(crate) mod peer_urls;

const RETRY_DELAY: Duration = Duration::from_millis(100);
const CHANGE_TIMEOUT_MS: u64 = 7_000;

const NOT_FOUND: Status = Status::constant(Code::NotFound, "etcdserver: member not found");
const BAD_URLS: Status =
    Status::constant(Code::InvalidArgument, "etcdserver: given member URLs are invalid");
const URL_EXISTS: Status =
    Status::constant(Code::FailedPrecondition, "etcdserver: Peer URLs already exists");
const NOT_LEARNER: Status =
    Status::constant(Code::FailedPrecondition, "etcdserver: can only promote a learner member");
const LEARNER_NOT_READY: Status = Status::constant(
    Code::FailedPrecondition,
    "etcdserver: can only promote a learner member which is in sync with leader",
);
const NOT_ENOUGH_MEMBERS: Status = Status::constant(
    Code::FailedPrecondition,
    "etcdserver: re-configuration failed due to not enough started members",
);
const UNHEALTHY: Status = Status::constant(Code::Unavailable, "etcdserver: unhealthy cluster");

pub(crate) async fn list(
    call: Call,
    request: MemberListRequest,
) -> Result<MemberListResponse, Status> {
    auth::permissions(&call).await?;
    if request.linearizable {
        call.api.read(Read::Settings, Consistency::Linearizable).await?;
    }
    Ok(MemberListResponse { header: call.api.header(0), members: members(&call.api) })
}

pub(crate) async fn add(
    call: Call,
    request: MemberAddRequest,
) -> Result<MemberAddResponse, Status> {
    let api = &call.api;
    auth::permissions(&call).await?.check_admin(CLUSTER)?;
    if !api.options.publishes_member {
        let why = "synod: MemberAdd needs a cluster that was started as `etcd`; start the node with \
                   `synod node --join`, and run `synod members add`";
        return Err(Status::constant(Code::Unimplemented, why));
    }
    let peer_url = unused_url(api, request.peer_urls, None).await?;
    let taken = Vec::from_iter(members(api).iter().map(|member| member.id));
    let id = Some(joining::unused_member_id(&peer_url, &taken).0);
    let newcomer = Newcomer { peer_url, is_learner: request.is_learner, id };
    let members = [members(api), vec![newcomer.member()]].concat();
    joining::set(api, newcomer.id(), Some(&newcomer)).await?;
    Ok(MemberAddResponse { header: api.header(0), member: Some(newcomer.member()), members })
}

/// Records a member's new peer URL. The member uses it from its next start on.
pub(crate) async fn update(
    call: Call,
    MemberUpdateRequest { id, peer_urls }: MemberUpdateRequest,
) -> Result<MemberUpdateResponse, Status> {
    let api = &call.api;
    auth::permissions(&call).await?.check_admin(CLUSTER)?;
    if !api.options.publishes_member {
        let why = "synod: MemberUpdate needs a cluster that was started as `etcd`; change the \
                   address in the node's file, and restart it";
        return Err(Status::constant(Code::Unimplemented, why));
    }
    let peer_url = unused_url(api, peer_urls, Some(id)).await?;
    let joined = api.store.status().log.members;
    let Some(member) = joined.member(NodeId(id)) else {
        let why = "synod: the id of a member comes from its first URL; remove the member that has \
                   not started, and add it again";
        return Err(match joining::find(api, NodeId(id)) {
            Some(_) => Status::constant(Code::FailedPrecondition, why),
            None => NOT_FOUND,
        });
    };
    let info = MemberInfo { peer_urls: vec![peer_url], ..describe(api, member) };
    api.write(&publication(api, member.node, &info)).await?;
    peer_urls::save(api);
    Ok(MemberUpdateResponse { header: api.header(0), members: members(api) })
}

/// The only URL of `urls`, if it is valid and no member other than `owner` has it.
async fn unused_url(api: &Api, urls: Vec<String>, owner: Option<u64>) -> Result<String, Status> {
    let [url] = urls.try_into().map_err(|_| BAD_URLS)?;
    let (scheme, address) = url.split_once("://").ok_or(BAD_URLS)?;
    let own = api.options.members.get(&api.http.ids().1).into_iter();
    let mut own = own.flat_map(|own| &own.peer_urls);
    if !is_host_and_port(address) || !own.any(|own| own.starts_with(&format!("{scheme}://"))) {
        return Err(BAD_URLS);
    }
    api.read(Read::Settings, Consistency::Linearizable).await?;
    let has_url = |member: &Member| Some(member.id) != owner && member.peer_urls.contains(&url);
    if members(api).iter().any(has_url) { Err(URL_EXISTS) } else { Ok(url) }
}

pub(crate) async fn remove(
    call: Call,
    MemberRemoveRequest { id }: MemberRemoveRequest,
) -> Result<MemberRemoveResponse, Status> {
    let (api, node) = (&call.api, NodeId(id));
    auth::permissions(&call).await?.check_admin(CLUSTER)?;
    // Such a service may need a drain, for which etcd's clients do not wait.
    let other = api
        .http
        .services()
        .find(|(name, status)| ![KV, AUTH].contains(name) && !status.log.members.is_empty());
    if let Some((name, _)) = other {
        let why = format!("synod: the cluster also hosts {name}; use `synod members remove`");
        return Err(Status::new(Code::FailedPrecondition, why));
    }
    api.read(Read::Settings, Consistency::Linearizable).await?;
    let is_joining = joining::find(api, node).is_some();
    if is_joining {
        joining::set(api, node, None).await?;
    }
    match role_of(api, id) {
        Ok(_) => {
            check_removal(api, node)?;
            change(api, Change::Remove(node), UNHEALTHY).await?;
        }
        Err(_) if is_joining => {}
        Err(status) => return Err(status),
    }
    if node != api.http.ids().1 {
        // An entry that stays is harmless.
        api.write(&Write::Configure(Configure::Metadata(metadata_name(api, node), None)))
            .await
            .ok();
    }
    let members = members(api).into_iter().filter(|member| member.id != id).collect();
    Ok(MemberRemoveResponse { header: api.header(0), members })
}

pub(crate) async fn promote(
    call: Call,
    MemberPromoteRequest { id }: MemberPromoteRequest,
) -> Result<MemberPromoteResponse, Status> {
    let api = &call.api;
    auth::permissions(&call).await?.check_admin(CLUSTER)?;
    api.read(Read::Settings, Consistency::Linearizable).await?;
    let node = NodeId(id);
    match (role_of(api, id), joining::find(api, node)) {
        (Ok(MemberRole::Learner), _) if is_reachable(api, node) => {}
        (Ok(MemberRole::Learner), _) => return Err(LEARNER_NOT_READY),
        (Err(_), Some(newcomer)) if newcomer.is_learner => return Err(LEARNER_NOT_READY),
        (Ok(_), _) | (Err(_), Some(_)) => return Err(NOT_LEARNER),
        (Err(status), None) => return Err(status),
    }
    change(api, Change::Promote(node), LEARNER_NOT_READY).await?;
    let mut members = members(api);
    members.iter_mut().for_each(|member| member.is_learner &= member.id != id);
    Ok(MemberPromoteResponse { header: api.header(0), members })
}

fn is_reachable(api: &Api, node: NodeId) -> bool {
    let status = api.store.status();
    node == status.log.node
        || status.peers.iter().any(|peer| peer.node == node && peer.version.is_some())
}

/// Refuses a removal that would leave no working majority. The leader checks that too, but is asked
/// again and again for longer than `etcdctl` waits.
fn check_removal(api: &Api, node: NodeId) -> Result<(), Status> {
    let members = api.store.status().log.members;
    let voters = members.quorum();
    let remaining = Vec::from_iter(voters.iter().filter(|voter| *voter != node));
    let reachable = remaining.iter().filter(|voter| is_reachable(api, **voter)).count();
    match remaining.len() {
        0 => Err(NOT_ENOUGH_MEMBERS),
        count if voters.contains(node) && 2 * reachable <= count => Err(UNHEALTHY),
        _ => Ok(()),
    }
}

/// Asks the leader for a change, as `synod members` does. Clients match etcd's errors, so they get
/// `refusal`, and the log gets the reason.
async fn change(api: &Api, change: Change, refusal: Status) -> Result<(), Status> {
    let mut operator = Operator::new(client_addresses(api), client_options(api));
    operator.change(vec![change.clone()]).await.map_err(|error| {
        tracing::warn!("cannot {change}: {error}");
        if matches!(error, NotOperated::NotDone(_)) { refusal } else { Status::TIMEOUT }
    })
}

/// The members' addresses for synod's own protocol, as far as this node knows them.
fn client_addresses(api: &Api) -> Vec<String> {
    let address = |member: &synod_consensus::Member| {
        let contact = member.contact.as_ref().map(|contact| contact.client_address.clone());
        let configured = || {
            let known = api.options.members.get(&member.node)?;
            let urls =
                if api.options.publishes_member { &known.peer_urls } else { &known.client_urls };
            Some(urls.first()?.split_once("://")?.1.to_owned())
        };
        api.store.group().client_address(member.node).or(contact).or_else(configured)
    };
    api.store.status().log.members.iter().filter_map(address).collect()
}

fn client_options(api: &Api) -> synod_client::Options {
    let cluster = Some(api.http.ids().0);
    synod_client::Options { cluster, timeout_ms: CHANGE_TIMEOUT_MS, ..Default::default() }
}

pub(crate) fn role_of(api: &Api, id: u64) -> Result<MemberRole, Status> {
    api.store.status().log.members.member(NodeId(id)).map(|member| member.seat).ok_or(NOT_FOUND)
}

pub(crate) fn is_learner(api: &Api) -> bool {
    role_of(api, api.http.ids().1.0) == Ok(MemberRole::Learner)
}

pub(crate) fn members(api: &Api) -> Vec<Member> {
    let member = |member: &synod_consensus::Member| {
        let MemberInfo { name, peer_urls, client_urls } = describe(api, member);
        let is_learner = member.seat == MemberRole::Learner;
        Member { id: member.node.0, name, peer_urls, client_urls, is_learner }
    };
    let joined = api.store.status().log.members;
    let waiting =
        joining::newcomers(api).into_iter().filter(|newcomer| !joined.contains(newcomer.id()));
    joined.iter().map(member).chain(waiting.map(|newcomer| newcomer.member())).collect()
}

/// The name and URLs of a member: those that it has published, or else its addresses.
fn describe(api: &Api, member: &synod_consensus::Member) -> MemberInfo {
    let (node, settings) = (member.node, api.store.settings());
    let configured = api.options.members.get(&node).cloned();
    let published = settings.metadata.get(&metadata_name(api, node));
    let published: Option<MemberInfo> =
        published.and_then(|json| serde_json::from_slice(json).ok());
    let known = match (api.options.publishes_member, node == api.http.ids().1) {
        // An update changes the peer URL before the member restarts.
        (true, true) => configured.clone().map(|own| match published {
            Some(MemberInfo { peer_urls, .. }) => MemberInfo { peer_urls, ..own },
            None => own,
        }),
        (true, false) => published.or(configured.clone()),
        (false, _) => published,
    };
    if let Some(known) = known {
        return known;
    }
    let scheme = if api.http.security().tls_mode().is_some() { "https" } else { "http" };
    let urls = |address: String| vec![format!("{scheme}://{address}")];
    let (configured, contact) = (configured.unwrap_or_default(), member.contact.clone());
    let client_urls = match (&contact, api.store.group().client_address(node)) {
        (Some(contact), _) if !contact.serves_clients() => Vec::new(),
        (_, Some(advertised)) => urls(advertised),
        (Some(contact), None) => urls(contact.client_address.clone()),
        (None, None) => configured.client_urls,
    };
    let peer_urls = contact.map_or(configured.peer_urls, |contact| urls(contact.address));
    MemberInfo { name: format!("node{}", node.0), peer_urls, client_urls }
}

/// The name includes the cluster's id, because a restored cluster has other addresses.
fn metadata_name(api: &Api, node: NodeId) -> String {
    format!("member/{:016x}/{}", api.http.ids().0.0, node.0)
}

/// Stores this member's name and URLs for the others, if they cannot know them.
pub(crate) async fn publish(api: &Api) {
    let node = api.http.ids().1;
    let Some(own) = api.options.members.get(&node).filter(|_| api.options.publishes_member) else {
        return;
    };
    let write = publication(api, node, own);
    while role_of(api, node.0).is_err() || api.write(&write).await.is_err() {
        sleep(RETRY_DELAY).await;
    }
    peer_urls::follow(api).await;
}

fn publication(api: &Api, node: NodeId, info: &MemberInfo) -> Write {
    let json = serde_json::to_vec(info).expect("names and URLs are JSON");
    Write::Configure(Configure::Metadata(metadata_name(api, node), Some(json.into())))
}
