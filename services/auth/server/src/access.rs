//! The routes of `synod access`.

use std::sync::Arc;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State;
use synod_http::Caller;
use synod_io::clock;
use synod_rights::trust::{Holder, Invitation, Role, Roster, TrustCommand};
use synod_rights::{Digest, Rights};
use synod_tls::issuing;

use crate::keeper::{Keeper, OPENING_S};
use crate::refusal::{Answer, Refusal, parse, respond};
use crate::routes::catch_up;
use crate::secrets::random;
use crate::wire::{Access, Listing, key_id, token_id};

/// A century: every time that is shown has four digits in its year.
const MAX_VALID_S: u64 = 100 * 365 * 86_400;

/// The name of a holder in lists and messages.
pub fn describe(holder: &Holder) -> String {
    match holder {
        Holder::Member { node, .. } => format!("node-{node}"),
        Holder::Worker { .. } | Holder::User { .. } => holder.name(),
    }
}

pub(crate) fn dismissal(key: &str) -> TrustCommand {
    TrustCommand::Dismiss { key: key.into(), id: key_id(key), secret: random() }
}

pub(crate) async fn callers(State(keeper): State<Arc<Keeper>>) -> Answer {
    respond(&keeper.http().security().callers())
}

pub(crate) async fn access(
    State(keeper): State<Arc<Keeper>>,
    Extension(caller): Extension<Caller>,
    body: Bytes,
) -> Answer {
    let request = Request { keeper, caller };
    let access = parse(&body)?;

    // A separate task writes the audit line even if the caller disconnects.
    let answer = tokio::spawn(async move { request.answer(access).await });
    answer.await.unwrap_or(Err(Refusal::Unknown))
}

struct Request {
    keeper: Arc<Keeper>,
    caller: Caller,
}

fn end_of(valid_s: u64) -> u64 {
    clock::now_s() + valid_s.min(MAX_VALID_S)
}

impl Request {
    async fn answer(&self, access: Access) -> Answer {
        let keeper = &self.keeper;
        if let Access::Open = access {
            let until_s = end_of(OPENING_S);
            self.change(TrustCommand::Open(until_s), "open the cluster").await?;
            return respond(&until_s);
        }
        if let Access::Close = access {
            // The command also makes a secure cluster forget that, until all nodes have reported again.
            let is_current = catch_up(&keeper.group).await;
            if !is_current || keeper.rights().is_none_or(|rights| !rights.is_secured()) {
                self.change(TrustCommand::Open(0), "end the opening").await?;
            }
            return respond(&());
        }

        let (rights, roster) = keeper.current().await?;
        let (folder, _) = keeper.own_authority()?;
        match access {
            Access::Open | Access::Close | Access::List => {
                let invitations = rights.invitations().iter();
                let invitations = invitations.map(|(digest, one)| (token_id(digest), one.clone()));
                respond(&Listing {
                    roster: Roster::clone(&roster),
                    invitations: invitations.collect(),
                })
            }
            Access::Invite { digest, role, valid_s } => {
                let authority = folder.issuer(&roster)?.authority;
                self.dismiss_removed(&roster).await?;
                self.invite(digest, role, valid_s).await?;
                respond(&(&keeper.node.me().client, &authority.certificate))
            }
            Access::Record { key, user, valid_s } => {
                if !issuing::is_public_key(&key) {
                    return Err(Refusal::refused("the key is not valid"));
                }
                let expires_s = end_of(valid_s);
                let holder = Holder::User { user: user.clone(), expires_s };
                let chain = folder.issuer(&roster)?.issue(&key, &holder)?;
                let what = format!("record key {} for {user:?}", key_id(&key));
                self.change(TrustCommand::Record(key, user, expires_s), &what).await?;
                respond(&chain)
            }
            Access::Revoke(which) => respond(&self.revoke(&which, &rights, &roster).await?),
            Access::Rotate { forgets_older } => {
                let issuer = folder.issuer(&roster)?;
                if forgets_older
                    && let Some(node) = keeper.member_without(&issuer.authority.certificate).await
                {
                    return Err(Refusal::refused(format!(
                        "node {node} is not known to have the current authority, and could not come back; start it, or remove it"
                    )));
                }
                let authority = folder.make_successor(Some(&issuer))?;
                let rotate = TrustCommand::Rotate(authority.clone(), forgets_older);
                let outcome = self.change(rotate, "rotate the authority").await;
                if let Err(Refusal::Refused(_)) = outcome {
                    folder.remove_authority_key(&authority.key);
                }
                outcome.and_then(|()| respond(&authority.certificate))
            }
        }
    }

    /// Ends the keys of removed members now. The leader would do so soon, and that would end a new token.
    async fn dismiss_removed(&self, roster: &Roster) -> Result<(), Refusal> {
        for (key, holder) in &roster.holders {
            if let Holder::Member { node, pending_until_s: None, .. } = holder
                && !self.keeper.is_member(*node)
            {
                match self.change(dismissal(key), &format!("end the key of node-{node}")).await {
                    // The leader was faster.
                    Ok(()) | Err(Refusal::Refused(_)) => {}
                    Err(other) => return Err(other),
                }
            }
        }
        Ok(())
    }

    async fn invite(&self, digest: Digest, role: Role, valid_s: u64) -> Result<(), Refusal> {
        if let Role::Worker(service) = &role
            && !self.keeper.node.services.has(service)
        {
            return Err(Refusal::refused(format!("the cluster does not host {service}")));
        }
        let what = format!("add token {} for {role:?}", token_id(&digest));
        let invitation = Invitation { role, expires_s: end_of(valid_s), is_used: false };
        self.change(TrustCommand::Invite(digest, invitation), &what).await
    }

    async fn revoke(
        &self,
        which: &str,
        rights: &Rights,
        roster: &Roster,
    ) -> Result<Vec<String>, Refusal> {
        let mut changes = Vec::new();
        for digest in rights.invitations().keys().filter(|digest| token_id(digest) == which) {
            changes.push((TrustCommand::Uninvite(*digest), format!("token {which}")));
        }
        let is_meant =
            |(key, holder): &(&String, &Holder)| key_id(key) == which || describe(holder) == which;
        for (key, holder) in roster.holders.iter().filter(is_meant) {
            // A member that its peers refuse could cost the cluster its majority.
            if let Holder::Member { node, .. } = holder
                && self.keeper.is_member(*node)
            {
                let why = format!(
                    "node {node} is a member; `synod members remove {node}` ends its key too"
                );
                return Err(Refusal::Refused(why));
            }

            // A worker may still have the token with which it has joined.
            let is_reusable =
                |one: &Invitation| matches!(one.role, Role::Worker(_)) && one.role == holder.role();
            for (digest, _) in rights.invitations().iter().filter(|(_, one)| is_reusable(one)) {
                changes
                    .push((TrustCommand::Uninvite(*digest), format!("token {}", token_id(digest))));
            }
            let what = format!("key {} of {}", key_id(key), describe(holder));
            changes.push((dismissal(key), what));
        }
        if changes.is_empty() {
            let why = format!(
                "no token or key has the id or the name {which:?}; see `synod access list`"
            );
            return Err(Refusal::Refused(why));
        }

        let mut revoked = Vec::new();
        for (command, what) in changes {
            match self.change(command, &format!("revoke {what}")).await {
                Err(_) if !revoked.is_empty() => return Err(Refusal::Unknown),
                outcome => outcome?,
            }
            revoked.push(what);
        }
        Ok(revoked)
    }

    async fn change(&self, command: TrustCommand, what: &str) -> Result<(), Refusal> {
        let outcome = self.keeper.propose(&command).await;
        let effect = match outcome {
            Ok(()) => "changed",
            Err(Refusal::Unknown) => "may have changed",
            Err(Refusal::Refused(_) | Refusal::Unavailable(_)) => "not changed",
        };
        let (user, address) = (self.caller.name(), self.caller.address());
        tracing::warn!(target: "audit", user, %address, "{effect}: {what}");
        self.keeper.apply().await;
        outcome
    }
}
