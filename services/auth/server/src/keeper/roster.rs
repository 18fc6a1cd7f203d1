//! Follows the roster, and renews the node's certificate.
//!
//! The replicated state has the true roster. A node that was off may not know its leader's key, and
//! could never catch up. It therefore also takes newer rosters from the members that it does know.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_cluster::config::Member;
use synod_consensus::MemberRole;
use synod_io::sync::lock;
use synod_io::task::spawn_blocking;
use synod_lifecycle::Problem;
use synod_net::http::{Client, Request, Timeouts};
use synod_rights::Rights;
use synod_rights::trust::{Holder, Roster, TrustCommand};
use synod_tls::{Connector, Mode};
use tokio::time::sleep;

use super::{INTERVAL, Keeper};
use crate::folder::{Folder, trust_text};
use crate::routes::catch_up;
use crate::wire::Directory;

const TIMEOUTS: Timeouts = Timeouts::new(Duration::from_secs(2), Duration::from_secs(4));
/// More than the largest roster.
const MAX_ANSWER_BYTES: usize = 8 << 20;
/// Time that a node may take to get the key of a new authority.
const KEY_DELAY: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Stored {
    /// The roster that the node's TLS enforces.
    trusted: Option<Arc<Roster>>,
    /// The roster in the folder, and the time of that file.
    written: Option<Arc<Roster>>,
    changed_at: Option<SystemTime>,
}

impl Keeper {
    /// The newest roster that the node knows.
    pub(crate) fn roster(&self) -> Option<Arc<Roster>> {
        lock(&self.roster).clone()
    }

    /// Takes a roster if it is newer. Versions compare only within one cluster id, because a restore
    /// or a recovery starts from an older state.
    fn offer(&self, offered: Arc<Roster>) {
        let rank = |roster: &Roster| (roster.cluster == self.node.cluster, roster.version);
        let mut own = lock(&self.roster);
        if own
            .as_ref()
            .is_none_or(|own| own.lineage == offered.lineage && rank(&offered) >= rank(own))
        {
            *own = Some(offered);
        }
    }

    /// The replicated roster, unless it has come from another cluster.
    pub(crate) fn replicated<'a>(&self, rights: &'a Rights) -> Option<&'a Arc<Roster>> {
        rights.roster().filter(|roster| roster.cluster == self.node.cluster)
    }

    pub(super) fn store_roster(
        &self,
        stored: &mut Stored,
        rights: Option<&Rights>,
    ) -> io::Result<()> {
        let (Some(folder), Some(tls)) = (&self.folder, self.tls()) else { return Ok(()) };

        // `synod join` gives a running node a newer roster through its file. A damaged file is replaced.
        if folder.roster_changed_at() != stored.changed_at {
            stored.changed_at = folder.roster_changed_at();
            stored.written = folder.roster().ok().flatten().map(Arc::new);
            stored.written.iter().for_each(|roster| self.offer(roster.clone()));
        }
        if let Some(roster) = rights.and_then(|rights| self.replicated(rights)) {
            self.offer(roster.clone());
        }
        let Some(roster) = self.roster() else { return folder.roster().map(drop) };
        if stored.trusted.as_ref() != Some(&roster) {
            tls.trust(trust_text(&roster));
            stored.trusted = Some(roster.clone());
        }

        if stored.written.as_ref() != Some(&roster) {
            folder.store_roster(&roster)?;
            stored.changed_at = folder.roster_changed_at();
            stored.written = Some(roster.clone());
        }
        let authority = &folder.issuer(&roster)?.authority.certificate;
        if folder.is_due(&roster, authority) {
            folder.renew_member(&roster, self.node.id, &self.settings.hosts(&self.node))?;
            tls.refresh();
            tracing::info!("the node has renewed its certificate");
        }
        folder.store_cluster(&self.directory(authority), Folder::settings(Path::new("")))
    }

    /// The cluster as this node knows it, without a roster.
    pub(crate) fn directory(&self, authority: &str) -> Directory {
        let stored = self.folder.as_ref().and_then(Folder::cluster);
        let stored = stored.map(|cluster| cluster.nodes).unwrap_or_default();
        let known = || [self.node.me()].into_iter().chain(&stored).chain(&self.node.nodes);
        let members = self.group.status().log.members;
        let located = members.iter().filter_map(|member| {
            let id = member.node;
            let known = known().find(|known| known.id == id.0).cloned();
            let announced = || {
                let http = self.group.http_address(id).or_else(|| known.clone()?.http);
                let client = self.group.client_address(id)?;
                Some(Member { id: id.0, client, peer: self.group.peer_address(id)?, http })
            };
            let own = (id.0 == self.node.id).then(|| self.node.me().clone());
            own.or_else(announced).or(known).filter(|member| !member.client.is_empty())
        });

        // A node that joins, or replays its log, knows no members or old ones.
        let is_current = members.contains(self.node.id()) && self.rights().is_some();
        let listed = if is_current { Vec::from_iter(located) } else { known().cloned().collect() };
        let mut nodes = Vec::<Member>::new();
        for node in listed {
            if !nodes.iter().any(|other| other.id == node.id || other.client == node.client) {
                nodes.push(node);
            }
        }
        nodes.sort_by_key(|node| node.id);
        Directory {
            cluster: self.node.cluster,
            founding: synod_runtime::Founding::stored(&self.node.dir).ok().flatten(),
            engine: self.node.engine,
            nodes,
            services: self.node.services.names().map(str::to_owned).collect(),
            names: self.settings.names.clone(),
            authority: authority.into(),
            roster: None,
            task_settings: String::new(),
        }
    }

    /// Has the cluster adopt the node's roster, or corrects the node's own record.
    pub(super) fn report_record(&self, rights: &Rights) -> Option<TrustCommand> {
        let Some(roster) = self.replicated(rights) else {
            let own = Roster::clone(&*self.roster()?);
            return Some(TrustCommand::Adopt(Roster { cluster: self.node.cluster, ..own }));
        };
        let key = self.folder.as_ref()?.public_key().ok()?;
        let recorded @ Holder::Member { wants_vote, .. } = roster.holders.get(&key)? else {
            return None;
        };

        // A restore renumbers the nodes. A node that has voted once stays a learner if it is demoted.
        let seat = self.group.status().log.members.member(self.node.id())?.seat;
        let settled = Holder::Member {
            node: self.node.id,
            hosts: self.settings.hosts(&self.node),
            pending_until_s: None,
            wants_vote: *wants_vote && seat == MemberRole::Learner,
        };
        (settled != *recorded).then_some(TrustCommand::Settle(key, settled))
    }

    /// Gets from other members what the log cannot bring: a roster to reach it with, and the authority's key.
    pub(super) async fn fetch(self: &Arc<Self>) {
        let Some(folder) = &self.folder else { return std::future::pending().await };
        let mut had_key_at = Instant::now();
        for round in 0.. {
            sleep(INTERVAL).await;
            let Some(roster) = self.roster() else { continue };
            let Some(newest) = roster.authorities.last() else { continue };
            let has_key = folder.authority_key(&newest.key).is_ok_and(|key| key.is_some());
            if has_key {
                had_key_at = Instant::now();
            }
            let problem = (had_key_at.elapsed() > KEY_DELAY).then(|| {
                let what = format!("node {} lacks the key of the newest authority", self.node.id);
                let advice =
                    "start the node that has made it; if that is lost, `synod access rotate`";
                Problem::warning("authority_key_missing", what, advice)
            });
            self.set_problem("authority_key_missing", problem);

            let is_cut_off = self.rights().is_none() || self.group.status().log.leader.is_none();
            if has_key && !is_cut_off {
                self.drop_unconfirmed(&roster).await;
                continue;
            }
            let mut others = self.directory("").nodes;
            others.retain(|node| node.id != self.node.id);
            let Some(other) = others.get(round % others.len().max(1)) else { continue };
            let known = (roster.cluster, roster.version);
            if let Some(Directory { roster: Some(newer), .. }) =
                ask(other, "directory", known).await
            {
                self.offer(Arc::new(newer));
            }
            if !has_key && let Some(key) = ask::<String>(other, "authority-key", &newest.key).await
            {
                let folder = folder.clone();
                // The key stays missing after a failure, and that is reported.
                spawn_blocking(move || folder.store_authority_key(&key)).await.ok();
            }
            self.apply().await;
        }
    }

    /// A member that does not answer, or does not issue from this authority yet.
    pub(crate) async fn member_without(&self, authority: &str) -> Option<u64> {
        for node in self.directory("").nodes {
            let answer = ask::<Directory>(&node, "directory", ()).await;
            if answer.is_none_or(|directory| directory.authority != authority) {
                return Some(node.id);
            }
        }
        None
    }

    /// Gives up a roster that is ahead of the log although the node has all entries. No member made it.
    async fn drop_unconfirmed(&self, own: &Roster) {
        let older = || {
            let replicated = self.replicated(&self.rights()?)?.clone();
            (replicated.version < own.version).then_some(replicated)
        };
        if older().is_some()
            && catch_up(&self.group).await
            && let Some(replicated) = older()
        {
            *lock(&self.roster) = Some(replicated);
        }
    }
}

async fn ask<T: DeserializeOwned>(node: &Member, route: &str, body: impl Serialize) -> Option<T> {
    let request = Request::post(format!("/auth/{route}"), serde_json::to_vec(&body).ok()?);

    // With `accept_plain`, a connection may fall back to plain, and anyone could answer. The connector
    // names no founding, because a node that has not joined has none.
    let tls = Connector::current().tls().filter(|tls| tls.mode() == Mode::Require)?.clone();
    let client = Client::new(Connector::new(tls), TIMEOUTS);
    let response = client.send(&node.client, &request).await.ok()?;
    serde_json::from_slice(&response.success().await.ok()?.bytes(MAX_ANSWER_BYTES).await.ok()?).ok()
}
