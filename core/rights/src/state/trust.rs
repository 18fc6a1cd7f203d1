//! The state of the cluster's [trust](crate::trust), and its changes.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::{MAX_USERS, Rights, at_most, check_name, require};
use crate::trust::{
    Admission, Authority, Holder, Invitation, MAX_AUTHORITIES, PENDING_S, Role, Roster,
    TrustCommand,
};
use crate::{Command, Digest, Response};

/// Twice the entries of the largest file of revocation lists.
const MAX_REVOKED: usize = 200_000;
/// The whole roster must fit into one command.
const MAX_HOLDERS: usize = 2_000;
const MAX_INVITATIONS: usize = 256;
/// The number of a user's latest certificates that are remembered.
const MAX_PRESENTED: usize = 256;
/// The time for which an expired token is kept, so that its holder gets the reason.
const EXPIRED_KEPT_S: u64 = 30 * 86_400;
const REVOKED_PER_ROW: usize = 4_096;

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Trust {
    facts: Arc<Facts>,
    roster: Option<Arc<Roster>>,
    revoked: OrdSet<Digest>,
    histories: OrdMap<String, History>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Facts {
    is_secured: bool,
    /// The cluster's id, and its nodes that refuse plain connections.
    requiring: (u64, BTreeSet<u64>),
    opened_until_s: u64,
    invitations: BTreeMap<Digest, Invitation>,
    session_secret: Option<Digest>,
}

/// The certificates of one user name that no roster records.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(super) struct History {
    presented: Vec<Digest>,
    removed_at_s: Option<u64>,
}

/// A piece of a snapshot.
#[derive(Serialize, Deserialize)]
pub(super) enum TrustRow {
    Facts(Facts),
    Roster(Roster),
    Revoked(Vec<Digest>),
    History(String, History),
}

impl Trust {
    /// The default has no rows, so that earlier releases read the snapshots below feature level 7.
    pub(super) fn rows(&self) -> impl Iterator<Item = TrustRow> + use<> {
        let facts = Some(Facts::clone(&self.facts)).filter(|facts| *facts != Facts::default());
        let roster = self.roster.as_deref().cloned();
        let revoked = Vec::from_iter(self.revoked.iter().copied());
        let revoked = revoked.chunks(REVOKED_PER_ROW).map(|ids| TrustRow::Revoked(ids.into()));
        let histories = self.histories.clone().into_iter();
        let rows = facts.map(TrustRow::Facts).into_iter().chain(roster.map(TrustRow::Roster));
        rows.chain(Vec::from_iter(revoked))
            .chain(histories.map(|(user, history)| TrustRow::History(user, history)))
    }

    pub(super) fn restore(&mut self, row: TrustRow) {
        match row {
            TrustRow::Facts(facts) => self.facts = Arc::new(facts),
            TrustRow::Roster(roster) => self.roster = Some(Arc::new(roster)),
            TrustRow::Revoked(ids) => self.revoked.extend(ids),
            TrustRow::History(user, history) => drop(self.histories.insert(user, history)),
        }
    }

    /// An estimate, for the node's quota.
    pub(super) fn used_bytes(&self) -> usize {
        let holders = self.roster.as_ref().map_or(0, |roster| roster.holders.len());
        64 * self.revoked.len() + 512 * (holders + self.histories.len())
    }

    /// Ends the keys and the tokens of a removed user.
    pub(super) fn remove_user(&mut self, name: &str) {
        let role = Role::User(name.into());
        if let Ok(roster) = self.change_roster() {
            roster.holders.retain(|_, holder| holder.role() != role);
            self.facts().invitations.retain(|_, invitation| invitation.role != role);
        }
    }

    /// Revokes the certificates of an earlier user with this name. Until now they named nobody.
    pub(super) fn add_user(&mut self, name: &str) {
        if let Some(history) = self.histories.get_mut(name) {
            self.revoked.extend(core::mem::take(&mut history.presented));
        }
    }

    fn facts(&mut self) -> &mut Facts {
        Arc::make_mut(&mut self.facts)
    }

    fn change_roster(&mut self) -> Result<&mut Roster, &'static str> {
        let roster = self.roster.as_mut().ok_or("the cluster has no authority of its own")?;
        let roster = Arc::make_mut(roster);
        roster.version += 1;
        Ok(roster)
    }

    fn history(&mut self, user: String) -> &mut History {
        // Each name that a user has had keeps an entry. The oldest removals make room.
        if self.histories.len() >= 2 * MAX_USERS {
            let removals =
                self.histories.iter().filter_map(|(name, old)| Some((old.removed_at_s?, name)));
            if let Some(name) = removals.min().map(|(_, name)| name.clone()) {
                self.histories.remove(&name);
            }
        }
        self.histories.entry(user).or_default()
    }

    fn require_tls(&mut self, now_s: u64, cluster: u64, node: u64, members: &[u64]) -> Response {
        let facts = self.facts();
        require(now_s >= facts.opened_until_s, || "the cluster is being opened".into())?;
        if facts.requiring.0 != cluster {
            facts.requiring = (cluster, BTreeSet::new());
        }
        facts.requiring.1.insert(node);
        facts.is_secured |= members.iter().all(|member| facts.requiring.1.contains(member));
        Ok(())
    }

    fn invite(&mut self, now_s: u64, digest: Digest, invitation: Invitation) -> Response {
        let invitations = &mut self.facts().invitations;
        let kept_s = if invitations.len() < MAX_INVITATIONS { EXPIRED_KEPT_S } else { 0 };
        invitations.retain(|_, old| old.expires_s.saturating_add(kept_s) >= now_s);
        invitations.insert(digest, invitation);
        at_most(invitations.len(), MAX_INVITATIONS, "tokens for joining")
    }

    fn admit(&mut self, now_s: u64, admission: Admission) -> Response {
        let Admission { invitation, key, host, node, last_member, expires_s } = admission;
        let known = self.roster.as_ref().and_then(|roster| roster.holders.get(&key)).cloned();
        let invitation = self.facts().invitations.get_mut(&invitation);
        let invitation = invitation.ok_or("the token was revoked")?;
        require(now_s <= invitation.expires_s, || "the token has expired".into())?;
        let role = invitation.role.clone();

        // Public keys are no secret, so another holder's key must give nothing beyond the token's role.
        if let Some(known) = known {
            let why = || format!("this key is recorded for {:?} already", known.name());
            return require(known.role() == role, why);
        }
        require(!invitation.is_used, || "the token was used, and admits only one laptop".into())?;
        invitation.is_used = matches!(role, Role::User(_));

        let roster = self.change_roster()?;
        let id = roster.last_id.max(last_member) + 1;
        let holder = match role {
            Role::Member => Holder::Member {
                node: node.unwrap_or(id),
                hosts: Vec::from([host]),
                pending_until_s: Some(now_s.saturating_add(PENDING_S)),
                wants_vote: node.is_none(),
            },
            Role::Worker(service) => Holder::Worker { service, id, host },
            Role::User(user) => return roster.record(now_s, key, Holder::User { user, expires_s }),
        };
        roster.check_hosts(&holder)?;
        roster.last_id = id;
        roster.record(now_s, key, holder)
    }

    fn dismiss(&mut self, key: &str, session_secret: Digest) -> Result<Holder, &'static str> {
        let holder = self.change_roster()?.holders.remove(key).ok_or("the key is not recorded")?;

        // A member's disk has the hashes that authenticate a cluster to the holders of tokens, and
        // those that sign the sessions of etcd's clients.
        if holder.role() == Role::Member {
            let facts = self.facts();
            facts.invitations.clear();
            facts.session_secret = Some(session_secret);
        }
        Ok(holder)
    }

    fn rotate(&mut self, authority: Authority, forgets_older: bool) -> Response {
        let authorities = &mut self.change_roster()?.authorities;
        let is_predecessor = |old: &Authority| {
            authority.predecessor.as_ref().is_some_and(|(key, _)| *key == old.key)
        };
        require(authorities.iter().any(is_predecessor), || "the authority has changed".into())?;
        authorities.retain(|old| !forgets_older || is_predecessor(old));
        authorities.push(authority);
        require(authorities.len() <= MAX_AUTHORITIES, || {
            format!(
                "clients verify no chain of more than {MAX_AUTHORITIES} authorities; give all of them \
                 credentials from the current one, and add --forget-older"
            )
        })?;

        // The tokens pin an authority whose key may be known.
        self.facts().invitations.clear();
        Ok(())
    }
}

impl Roster {
    fn record(&mut self, now_s: u64, key: String, holder: Holder) -> Response {
        self.holders
            .retain(|_, old| !matches!(old, Holder::User { expires_s, .. } if *expires_s < now_s));
        require(self.holders.insert(key, holder).is_none(), || {
            "the key is recorded already".into()
        })?;
        at_most(self.holders.len(), MAX_HOLDERS, "recorded keys")
    }

    /// A worker with a certificate for a member's host could pass for that member with clients.
    fn check_hosts(&self, new: &Holder) -> Response {
        let is_covered = |name: &String, host: &str| match name.strip_prefix('*') {
            Some(domain) => host.ends_with(domain),
            None => name == host,
        };
        for other in self.holders.values() {
            if let (Holder::Member { hosts, .. }, Holder::Worker { host, .. })
            | (Holder::Worker { host, .. }, Holder::Member { hosts, .. }) = (new, other)
            {
                require(!hosts.iter().any(|name| is_covered(name, host)), || {
                    format!("a member cannot share {host} with a storage node or an agent")
                })?;
            }
        }
        Ok(())
    }
}

impl Rights {
    /// Whether every member has refused plain connections, and nobody has opened the cluster since.
    pub fn is_secured(&self) -> bool {
        self.trust.facts.is_secured
    }

    /// The time until which nodes may go back to plain connections, in seconds since 1970.
    pub fn opened_until_s(&self) -> u64 {
        self.trust.facts.opened_until_s
    }

    /// Whether this node of this cluster is known to refuse plain connections.
    pub fn requires_tls(&self, cluster: u64, node: u64) -> bool {
        let (recorded, nodes) = &self.trust.facts.requiring;
        *recorded == cluster && nodes.contains(&node)
    }

    pub fn revoked(&self) -> &OrdSet<Digest> {
        &self.trust.revoked
    }

    /// Whether a user exists, and is not known to have this certificate.
    pub fn lacks_presented(&self, user: &str, id: &Digest) -> bool {
        let history = self.trust.histories.get(user);
        self.users.contains_key(user)
            && !self.trust.revoked.contains(id)
            && history.is_none_or(|history| !history.presented.contains(id))
    }

    /// The time at which a user with this name was last removed, in seconds since 1970.
    pub fn removed_at_s(&self, user: &str) -> Option<u64> {
        self.trust.histories.get(user)?.removed_at_s
    }

    /// The roster, if the cluster has its own authority.
    pub fn roster(&self) -> Option<&Arc<Roster>> {
        self.trust.roster.as_ref()
    }

    /// The tokens for joining, by their hashes.
    pub fn invitations(&self) -> &BTreeMap<Digest, Invitation> {
        &self.trust.facts.invitations
    }

    /// A secret for signing sessions, which no removed member knows.
    pub fn session_secret(&self) -> Option<Digest> {
        self.trust.facts.session_secret
    }

    /// May leave a change half made: call it on a copy.
    pub(super) fn apply_trust(&mut self, (now_s, command): (u64, TrustCommand)) -> Response {
        match command {
            TrustCommand::RequireTls { cluster, node, members } => {
                return self.trust.require_tls(now_s, cluster, node, &members);
            }
            TrustCommand::Open(until_s) => {
                let facts = self.trust.facts();
                facts.is_secured = false;
                facts.requiring.1.clear();
                facts.opened_until_s = until_s;
            }
            TrustCommand::Revoke(ids) => {
                self.trust.revoked.extend(ids);
                return at_most(self.trust.revoked.len(), MAX_REVOKED, "revoked certificates");
            }
            TrustCommand::Present(user, id) if self.lacks_presented(&user, &id) => {
                let presented = &mut self.trust.history(user).presented;
                presented.truncate(MAX_PRESENTED - 1);
                presented.insert(0, id);
            }
            TrustCommand::Present(..) => {}
            TrustCommand::EndUser(user) => self.trust.history(user).removed_at_s = Some(now_s),
            TrustCommand::Adopt(roster) => self.adopt(now_s, roster),
            TrustCommand::Invite(digest, invitation) => {
                if let Role::User(user) = &invitation.role {
                    self.check_holder(user)?;
                }
                return self.trust.invite(now_s, digest, invitation);
            }
            TrustCommand::Uninvite(digest) => drop(self.trust.facts().invitations.remove(&digest)),
            TrustCommand::Admit(admission) => return self.trust.admit(now_s, admission),
            TrustCommand::Record(key, user, expires_s) => {
                self.check_holder(&user)?;
                let holder = Holder::User { user, expires_s };
                return self.trust.change_roster()?.record(now_s, key, holder);
            }
            TrustCommand::Settle(key, holder) => {
                let roster = self.trust.change_roster()?;
                let recorded = roster.holders.get_mut(&key).ok_or("the key is not recorded")?;
                let (Holder::Member { .. }, Holder::Member { node, .. }) = (&recorded, &holder)
                else {
                    return Err("the key is no member's".into());
                };
                roster.last_id = roster.last_id.max(*node);
                *recorded = holder;
            }
            TrustCommand::Dismiss { key, id, secret } => {
                // The credentials of an application include a key for S3, which has the id as its name.
                if let Holder::User { user, .. } = self.trust.dismiss(&key, secret)? {
                    self.change(Command::RemoveToken(user, id)).ok();
                }
            }
            TrustCommand::Rotate(authority, forgets) => {
                return self.trust.rotate(authority, forgets);
            }
        }
        Ok(())
    }

    /// The etcd API allows names that could pass for a worker's.
    fn check_holder(&mut self, user: &str) -> Response {
        check_name(user)?;
        Ok(self.user(user).map(drop)?)
    }

    fn adopt(&mut self, now_s: u64, mut roster: Roster) {
        // All nodes offer their copies, and the first one counts.
        if self.roster().is_some_and(|own| own.cluster == roster.cluster) {
            return;
        }
        roster.version += 1;

        // The users may come from a backup, and only some machines may have survived.
        roster.holders.retain(
            |_, holder| !matches!(holder, Holder::User { user, .. } if !self.users.contains_key(user)),
        );
        for holder in roster.holders.values_mut() {
            if let Holder::Member { pending_until_s, .. } = holder {
                *pending_until_s = Some(now_s.saturating_add(PENDING_S));
            }
        }
        self.trust.facts().invitations.clear();
        self.trust.roster = Some(Arc::new(roster));
    }
}
