//! The routes by which machines and laptops join, and stay up to date.
//!
//! ```text
//!  newcomer                                                     member
//!     │ hello(id of the token), server not verified                │
//!     │◀─ authorities, members' keys, signed with the token's hash │
//!     │ checks the pinned authority and the signature              │
//!     │ join(secret, public key, address), to a member's key only  │
//!     │◀─ a challenge at that address, which the key signs         │
//!     │◀─ certificate, roster; for a member, the authority's key   │
//! ```

use std::sync::Arc;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{RawQuery, State};
use synod_cluster::config::is_host_and_port;
use synod_consensus::{Index, StateMachine};
use synod_engine::NodeId;
use synod_http::Caller;
use synod_io::clock;
use synod_io::sync::lock;
use synod_rights::trust::{Admission, Holder, Invitation, Role, Roster, TrustCommand};
use synod_rights::{Digest, NODE, Rights};
use synod_tls::{address, issuing};

use crate::access::{describe, dismissal};
use crate::callback;
use crate::folder::Folder;
use crate::keeper::Keeper;
use crate::refusal::{Answer, Refusal, parse, respond};
use crate::routes::catch_up;
use crate::secrets::digest_of;
use crate::wire::{Directory, Hello, Introduction, Join, TASK_SETTINGS, Welcome, token_id};

/// The lifetime of a laptop's certificate.
const USER_LIFETIME_S: u64 = 365 * 86_400;

const UNKNOWN_TOKEN: &str = "the token was revoked; the removal of a member and a rotation of the \
    authority revoke all tokens; `synod access invite` makes a new one";

impl Keeper {
    /// The folder of keys, and the newest roster that the node knows.
    pub(crate) fn own_authority(&self) -> Result<(&Folder, Arc<Roster>), Refusal> {
        let why = "this cluster was not made by `synod init`, and has no authority of its own; its \
                   certificates come from `synod certs` or from your CA";
        let folder = self.folder.as_ref().ok_or_else(|| Refusal::refused(why))?;
        Ok((folder, self.roster().ok_or_else(|| Refusal::unavailable("the node has no roster"))?))
    }

    /// The rights with all changes that were committed before, and their roster.
    pub(crate) async fn current(&self) -> Result<(Rights, Arc<Roster>), Refusal> {
        self.own_authority()?;
        let is_current = catch_up(&self.group).await;
        let rights = self.rights().filter(|_| is_current);
        let rights = rights.ok_or_else(|| Refusal::unavailable("the node reaches no majority"))?;
        let roster = self.replicated(&rights).cloned();
        Ok((rights, roster.ok_or_else(|| Refusal::unavailable("the cluster is still starting"))?))
    }

    /// Refuses a member that could not become one, before anything is recorded.
    fn check_member(&self, join: &Join, address: &str, roster: &Roster) -> Result<(), Refusal> {
        let own_id = match (roster.holders.get(&join.key), join.node) {
            (Some(Holder::Member { node, pending_until_s, .. }), _)
                if pending_until_s.is_some()
                    || join.replaces == Some(*node)
                    || self.is_member(*node) =>
            {
                Some(*node)
            }
            (_, Some(node)) if !self.is_member(node) => {
                return Err(Refusal::refused(format!(
                    "this machine was node {node}, which is no longer a member; to let it join as a new \
                     one, stop it, and move its configuration and its data away"
                )));
            }
            (_, node) => node,
        };
        if let Some(old) = join.replaces.filter(|old| Some(*old) != own_id) {
            let mut peers = self.group.status().peers.into_iter();
            if old == self.node.id || peers.any(|peer| peer.node.0 == old && peer.version.is_some())
            {
                return Err(Refusal::refused(format!(
                    "node {old} is running; join without --replace, and then `synod members remove {old}`"
                )));
            }
            // Only a node that has been started can have removed that member itself.
            if join.node.is_none() && !self.is_member(old) {
                return Err(Refusal::refused(format!("node {old} is no member")));
            }
        }

        let mut others = self.directory("").nodes.into_iter();
        let is_taken = |id| ![own_id, join.replaces].contains(&Some(id));
        match others.find(|other| other.client == address && is_taken(other.id)) {
            Some(other) => Err(Refusal::refused(format!(
                "{address} is the address of node {0}; if that machine is lost, add --replace {0}",
                other.id
            ))),
            None => Ok(()),
        }
    }

    /// Calls a machine back at the address that the cluster is about to publish. `is_known` means that
    /// the cluster has this address of the machine already, whose process may hold the ports.
    async fn prove(&self, join: &Join, address: &str, is_known: bool) -> Result<(), Refusal> {
        if join.ports.is_empty() && !is_known {
            return Err(Refusal::refused(
                "the cluster must call this machine back at its address; stop synod on the \
                 machine if it is running there",
            ));
        }
        callback::call(address, &join.ports, &join.key).await.map_err(|why| {
            Refusal::refused(format!(
                "node {} has called this machine back, but {why}; open that port in the firewall, or \
                 name the address that the members reach in --address; behind NAT, give the public \
                 one, and forward the port",
                self.node.id
            ))
        })
    }
}

fn check_token(invitation: Option<&Invitation>) -> Result<&Invitation, String> {
    let invitation = invitation.ok_or(UNKNOWN_TOKEN)?;
    if invitation.expires_s < clock::now_s() {
        let at = clock::format(std::time::Duration::from_secs(invitation.expires_s));
        return Err(format!(
            "the token has expired at {at}; `synod access invite` makes a new one"
        ));
    }
    Ok(invitation)
}

pub(crate) async fn hello(State(keeper): State<Arc<Keeper>>, body: Bytes) -> Answer {
    let id: String = parse(&body)?;
    let (rights, roster) = keeper.current().await?;
    let members = roster.holders.iter().filter(|(_, holder)| holder.role() == Role::Member);
    let found = rights.invitations().iter().find(|(digest, _)| token_id(digest) == id);
    let introduction = Introduction {
        lineage: roster.lineage,
        authorities: roster.authorities.iter().map(|known| known.certificate.clone()).collect(),
        members: members.map(|(key, _)| key.clone()).collect(),
        services: keeper.node.services.names().map(str::to_owned).collect(),
        node: found.map(|_| keeper.node.me().clone()),
    };
    let introduction = serde_json::to_string(&introduction).map_err(Refusal::unavailable)?;

    let (digest, invitation): (Option<&Digest>, _) = found.unzip();
    let signature = check_token(invitation)
        .map(|_| Hello::sign(digest.expect("it has an invitation"), &introduction));
    respond(&Hello { introduction, signature })
}

pub(crate) async fn join(State(keeper): State<Arc<Keeper>>, body: Bytes) -> Answer {
    let join: Join = parse(&body)?;
    let (rights, roster) = keeper.current().await?;
    let invitation = digest_of(&join.secret);
    let role = &check_token(rights.invitations().get(&invitation)).map_err(Refusal::Refused)?.role;

    // A key that no certificate can be issued for must not be recorded.
    let (folder, _) = keeper.own_authority()?;
    folder.issuer(&roster)?;
    let address = join.address.as_deref().unwrap_or_default();
    let host = canonical_host(address);
    let is_located = is_host_and_port(address) && issuing::is_host(&host) && !host.contains('*');
    if !issuing::is_public_key(&join.key) || !is_located && !matches!(role, Role::User(_)) {
        return Err(Refusal::refused("the request has no valid key or address"));
    }
    if *role == Role::Member {
        keeper.check_member(&join, address, &roster)?;
    }
    if matches!(role, Role::Worker(_)) && keeper.tls().is_some_and(|tls| tls.has_public_for(&host))
    {
        return Err(Refusal::refused(format!("{host} is a name of the members, in public_cert")));
    }

    let recorded = roster.holders.get(&join.key).filter(|holder| holder.role() == *role);
    let has_moved = match recorded {
        Some(Holder::Member { hosts, .. }) => !hosts.contains(&host),
        Some(Holder::Worker { host: old, .. }) => *old != host,
        Some(Holder::User { .. }) | None => false,
    };
    let members = keeper.group.status().log.members;
    let admission = Admission {
        invitation,
        key: join.key.clone(),
        host,
        node: join.node,
        last_member: members.iter().map(|member| member.node).max().map_or(0, |NodeId(id)| id),
        expires_s: clock::now_s() + USER_LIFETIME_S,
    };

    // A new host must pass the same checks as a first one. The state skips them for a known key.
    let key = if has_moved { String::new() } else { join.key.clone() };
    rehearse(&rights, &TrustCommand::Admit(Admission { key, ..admission.clone() }))?;

    // A storage node is admitted again under a new name, which ends its certificate for the old host.
    // If only the dismissal takes effect, a repeated request admits the key as a new one. An agent
    // keeps its record: its certificate has no host, and its tasks are bound to its name.
    let is_renamed = has_moved && matches!(role, Role::Worker(service) if service == "fs");
    match role {
        Role::Member => keeper.prove(&join, address, join.node.is_some()).await?,
        Role::Worker(_) => keeper.prove(&join, address, recorded.is_some() && !is_renamed).await?,
        Role::User(_) => {}
    }
    if is_renamed {
        keeper.propose(&dismissal(&join.key)).await?;
    }
    keeper.propose(&TrustCommand::Admit(admission)).await?;
    keeper.apply().await;

    let (_, roster) = keeper.own_authority()?;
    let holder = roster.holders.get(&join.key).ok_or_else(|| Refusal::refused(UNKNOWN_TOKEN))?;
    let (token, name) = (token_id(&invitation), describe(holder));
    tracing::warn!(target: "audit", token, address, "changed: admit {name}");

    let issuer = folder.issuer(&roster)?;
    let mut directory = keeper.directory(&issuer.authority.certificate);
    if !matches!(role, Role::User(_)) {
        complete_for_machine(&keeper, &mut directory, &roster);
    }
    let authority_key = folder.authority_key(&issuer.authority.key)?;
    respond(&Welcome {
        directory,
        holder: holder.clone(),
        certificate: issuer.issue(&join.key, holder)?,
        authority_key: authority_key.filter(|_| *role == Role::Member).map(|key| key.pem()),
    })
}

/// Adds to a directory what users do not get.
fn complete_for_machine(keeper: &Keeper, directory: &mut Directory, roster: &Roster) {
    directory.roster = Some(roster.clone());
    // The file is optional, and a node does not start with an unreadable one.
    let settings = std::fs::read_to_string(keeper.node.dir.join(TASK_SETTINGS));
    directory.task_settings = settings.unwrap_or_default();
}

/// Refuses a command that the state would refuse. Changes nothing.
fn rehearse(rights: &Rights, command: &TrustCommand) -> Result<(), Refusal> {
    rights.clone().apply(Index(0), &command.encode(clock::now_s())).map_err(Refusal::refused)
}

/// The host of an address, in the one spelling by which hosts are compared.
pub fn canonical_host(address: &str) -> String {
    let host = address::host(address).trim_end_matches('.').to_lowercase();
    host.parse::<std::net::IpAddr>().map_or(host, |ip| ip.to_string())
}

/// Issues a worker's certificate to anyone. It is of no use without the private key, and the worker
/// cannot log in if its old one has expired.
pub(crate) async fn renew(State(keeper): State<Arc<Keeper>>, body: Bytes) -> Answer {
    let key: String = parse(&body)?;
    let (folder, roster) = keeper.own_authority()?;
    match roster.holders.get(&key) {
        Some(holder @ Holder::Worker { .. }) => {
            respond(&folder.issuer(&roster)?.issue(&key, holder)?)
        }
        _ => Err(Refusal::refused("this machine's key was revoked")),
    }
}

/// Needs no majority, because a node may need the answer to form one.
pub(crate) async fn directory(
    State(keeper): State<Arc<Keeper>>,
    Extension(caller): Extension<Caller>,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Answer {
    // Workers ask every second and have no port for `doctor`, so they report their time here.
    let time_s = query.and_then(|query| query.strip_prefix("time_s=")?.parse().ok());
    if let (Some(worker), Some(time_s)) = (caller.worker_service().and(caller.name()), time_s) {
        lock(&keeper.worker_clocks).record(worker, std::time::Duration::from_secs(time_s));
    }
    let known: Option<(u64, u64)> = parse(&body)?;
    let (folder, roster) = keeper.own_authority()?;
    let mut directory = keeper.directory(&folder.issuer(&roster)?.authority.certificate);
    let is_machine = caller.name() == Some(NODE) || caller.worker_service().is_some();
    if is_machine && known != Some((roster.cluster, roster.version)) {
        complete_for_machine(&keeper, &mut directory, &roster);
    }
    respond(&directory)
}

pub(crate) async fn authority_key(
    State(keeper): State<Arc<Keeper>>,
    Extension(caller): Extension<Caller>,
    body: Bytes,
) -> Answer {
    // With `accept_plain`, an anonymous caller counts as a node elsewhere.
    if caller.name() != Some(NODE) {
        return Err(Refusal::refused(caller.deny("the authority's key is for members".into())));
    }
    let key = keeper.own_authority()?.0.authority_key(&parse::<String>(&body)?)?;
    respond(&key.ok_or_else(|| Refusal::unavailable("this node lacks that key"))?.pem())
}
