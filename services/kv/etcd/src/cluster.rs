//! The Cluster service. A member's id is its node id.

use std::time::Duration;

use synod_auth::{AUTH, CLUSTER, KV};
use synod_clerk::{NotOperated, Operator};
use synod_consensus::{Change, MemberRole};
use synod_engine::NodeId;
use synod_kv::mvcc::{Configure, Read, Write};
use synod_native::Consistency;
use tokio::time::sleep;

use crate::call::{Api, Call};
use crate::messages::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse,
};
use crate::options::MemberInfo;
use crate::{Code, Status, auth};

const RETRY_DELAY: Duration = Duration::from_millis(100);
const CHANGE_TIMEOUT_MS: u64 = 7_000;

const NOT_FOUND: Status = Status::constant(Code::NotFound, "etcdserver: member not found");
const NOT_LEARNER: Status =
    Status::constant(Code::FailedPrecondition, "etcdserver: can only promote a learner member");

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

pub(crate) async fn add(call: Call, _: MemberAddRequest) -> Result<MemberAddResponse, Status> {
    auth::permissions(&call).await?.check_admin(CLUSTER)?;
    let why = "synod: MemberAdd is not supported; start the node with `synod node --join`, and run \
               `synod members add`";
    Err(Status::constant(Code::Unimplemented, why))
}

pub(crate) async fn update(
    call: Call,
    _: MemberUpdateRequest,
) -> Result<MemberUpdateResponse, Status> {
    auth::permissions(&call).await?.check_admin(CLUSTER)?;
    let why = "synod: MemberUpdate is not supported; restart the node at its new address, which it \
               announces to the others";
    Err(Status::constant(Code::Unimplemented, why))
}

pub(crate) async fn remove(
    call: Call,
    MemberRemoveRequest { id }: MemberRemoveRequest,
) -> Result<MemberRemoveResponse, Status> {
    let api = &call.api;
    auth::permissions(&call).await?.check_admin(CLUSTER)?;
    role_of(api, id)?;
    // Such a service may keep the last copy of some data on the member.
    let other = api.http.services().find(|(name, status)| {
        ![KV, AUTH].contains(name) && !status.log.members.is_empty()
    });
    if let Some((name, _)) = other {
        let why = format!("synod: the cluster also hosts {name}; use `synod members remove`");
        return Err(Status::new(Code::FailedPrecondition, why));
    }
    change(api, Change::Remove(NodeId(id))).await?;
    let members = members(api).into_iter().filter(|member| member.id != id).collect();
    Ok(MemberRemoveResponse { header: api.header(0), members })
}

pub(crate) async fn promote(
    call: Call,
    MemberPromoteRequest { id }: MemberPromoteRequest,
) -> Result<MemberPromoteResponse, Status> {
    let api = &call.api;
    auth::permissions(&call).await?.check_admin(CLUSTER)?;
    if role_of(api, id)? != MemberRole::Learner {
        return Err(NOT_LEARNER);
    }
    change(api, Change::Promote(NodeId(id))).await?;
    let mut members = members(api);
    members.iter_mut().for_each(|member| member.is_learner &= member.id != id);
    Ok(MemberPromoteResponse { header: api.header(0), members })
}

/// Asks the leader for a change, as `synod members` does.
async fn change(api: &Api, change: Change) -> Result<(), Status> {
    let status = api.store.status();
    let addresses = status.log.members.iter().filter_map(|member| {
        let contact = member.contact.as_ref().map(|contact| contact.client_address.clone());
        api.store.group().client_address(member.node).or(contact)
    });
    let cluster = Some(api.http.ids().0);
    let options = synod_clerk::Options { cluster, timeout_ms: CHANGE_TIMEOUT_MS, ..Default::default() };
    let mut operator = Operator::new(addresses.collect::<Vec<_>>(), options);
    operator.change(vec![change]).await.map_err(|error| {
        let is_final = matches!(error, NotOperated::NotDone(_));
        let code = if is_final { Code::FailedPrecondition } else { Code::Unavailable };
        Status::new(code, format!("synod: {error}"))
    })
}

pub(crate) fn role_of(api: &Api, id: u64) -> Result<MemberRole, Status> {
    api.store.status().log.members.member(NodeId(id)).map(|member| member.seat).ok_or(NOT_FOUND)
}

pub(crate) fn is_learner(api: &Api) -> bool {
    role_of(api, api.http.ids().1.0) == Ok(MemberRole::Learner)
}

fn members(api: &Api) -> Vec<Member> {
    let member = |member: &synod_consensus::Member| {
        let MemberInfo { name, peer_urls, client_urls } = describe(api, member);
        let is_learner = member.seat == MemberRole::Learner;
        Member { id: member.node.0, name, peer_urls, client_urls, is_learner }
    };
    api.store.status().log.members.iter().map(member).collect()
}

/// The name and URLs of a member: those that it has published, or else its addresses.
fn describe(api: &Api, member: &synod_consensus::Member) -> MemberInfo {
    let (node, settings) = (member.node, api.store.settings());
    let configured = api.options.members.get(&node).cloned();
    let published = settings.metadata.get(&metadata_name(api, node));
    let published = published.and_then(|json| serde_json::from_slice(json).ok());
    let known = match (api.options.publishes_member, node == api.http.ids().1) {
        (true, true) => configured.clone(),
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
    let json = serde_json::to_vec(own).expect("names and URLs are JSON");
    let write = Write::Configure(Configure::Metadata(metadata_name(api, node), Some(json.into())));
    while api.write(&write).await.is_err() {
        sleep(RETRY_DELAY).await;
    }
}
