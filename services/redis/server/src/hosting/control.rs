//! Passes maps, reports and statuses between the log, the election, the data threads and the
//! other nodes.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use synod_consensus::{MemberRole, Role};
use synod_election::failover::hosted::Request;
use synod_engine::{Instant, NodeId, Token};
use synod_error::ErrorMessage;
use synod_io::sync::lock;
use synod_lifecycle::ClusterState;
use synod_redis_core::{
    Addresses, DutyInput, HostStatus, Map, Members, MessengerRequest, Picture, Received, Report,
    Survey,
};
use synod_runtime::{DutiesSender, EngineHandle, Outcome};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{sleep, timeout};

use super::history::History;
use super::{Duties, Election, MapLog, Settings};
use crate::clock;
use crate::host::Host;

/// Usual interval between the statuses of a host.
pub(super) const STATUS_INTERVAL: Duration = Duration::from_millis(200);
/// Age of the last status from which a report of the data threads causes the next.
const MIN_STATUS_INTERVAL: Duration = Duration::from_millis(150);
/// Interval between statuses while the data threads are too busy to report.
const MAX_STATUS_INTERVAL: Duration = Duration::from_millis(300);
/// Delay before a request that failed is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Maximum time for which a stopping node waits until its primaries have handed over.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum time for which a stopping node waits until other nodes have copied its keys. The whole
/// stop must fit into the 30 s that the deployment files allow.
const COPY_TIMEOUT: Duration = Duration::from_secs(15);
/// Time that a stopping node allows a restarted one to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The control plane of one host.
pub(super) struct Control {
    pub me: NodeId,
    pub incarnation: u64,
    pub settings: Settings,
    pub log: MapLog,
    pub election: EngineHandle<Election>,
    pub pictures: watch::Sender<Arc<Picture>>,
    pub reports: watch::Sender<Report>,
    /// Set once the data threads run.
    pub host: OnceLock<Arc<Host>>,
    /// Has one permit, which an attempt to start the data threads holds. The stop closes it.
    pub starting: Semaphore,
    pub state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    /// `None` until the node has caught up with the cluster's state.
    pub cluster: Option<ClusterState>,
    pub survey: Survey,
    pub history: History,
    /// The reason why the data threads do not run.
    pub failure: Option<ErrorMessage>,
    is_stopping: bool,
    /// The input of the duties, while this node leads the log.
    duties: Option<DutiesSender<DutyInput>>,
}

impl Control {
    /// The state, without the hosts that have gone silent.
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        let mut state = lock(&self.state);
        state.survey.expire(clock::now());
        state
    }

    pub(super) fn picture(&self) -> Arc<Picture> {
        self.pictures.borrow().clone()
    }

    /// Records why the data threads do not run, and logs each new reason.
    pub(super) fn set_failure(&self, failure: Option<&ErrorMessage>) {
        let earlier = std::mem::replace(&mut self.state().failure, failure.cloned());
        if let Some(why) = failure.filter(|why| earlier.as_ref() != Some(why)) {
            tracing::error!("cache: {why}");
        }
    }

    /// Waits until the cluster has the service.
    pub(super) async fn founded(&self) {
        if self.log.changes().wait_for(|status| !status.log.members.is_empty()).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// The voters, if this node leads and they are not changing.
    pub(super) fn members(&self) -> Option<Members> {
        let (log, cluster) = (self.log.status().log, self.state().cluster.clone()?);
        if log.role != Role::Leader || !log.members_settled || log.members.is_joint() {
            return None;
        }
        let voters = log.members.iter().filter(|member| member.seat == MemberRole::Voter);
        let voters = Vec::from_iter(voters.map(|member| member.node));
        // The survivor of `synod recover` may have been draining.
        let holds_data = |node: &NodeId| voters.len() == 1 || !cluster.draining.contains(node);
        let (holders, draining) = voters.iter().copied().partition(holds_data);
        let restarting =
            voters.iter().copied().filter(|node| cluster.is_restarting(*node)).collect();
        Some(Members { holders, draining, restarting })
    }

    /// Runs for as long as the service does.
    pub(super) async fn run(
        self: Arc<Self>,
        addresses: Addresses,
        mut duties: Duties,
        statuses: mpsc::Receiver<Received>,
    ) {
        self.founded().await;
        // Leases depend on these reports, so they must not wait for the thread that serves HTTP.
        let host = self.host.get().expect("the data threads run");
        host.spawn(self.clone().pass_reports());
        let lead = async {
            while let Some(session) = duties.next_session().await {
                let sender = session.sender();
                self.state().duties = Some(sender.clone());
                sender.ended().await;
                self.state().duties = None;
            }
        };
        // The election stops with the log, so the other hosts take over as after a crash.
        let stop = async {
            host.panic.raised().await;
            self.log.stop_after_panic();
        };
        let statuses = self.exchange_statuses(&addresses, statuses);
        self.unless_stopped(async { _ = tokio::join!(lead, stop, self.pass_maps(), statuses) })
            .await;
    }

    /// Runs `work` until it ends, or a panic stops the service.
    pub(super) async fn unless_stopped(&self, work: impl Future<Output = ()>) {
        tokio::select! {
            () = self.log.health().stopped() => {}
            () = work => {}
        }
    }

    /// Passes each committed map to the data threads, and then to the election.
    async fn pass_maps(&self) {
        // The log is replayed after a start. An old map must not be obeyed again.
        while !matches!(self.log.query(()).await, Outcome::Done(_)) {
            sleep(RETRY_DELAY).await;
        }
        let mut changes = self.log.changes();
        loop {
            let applied = changes.borrow_and_update().log.applied;
            if !self.log.look(Map::clone).await.is_some_and(|map| self.publish(map)) {
                sleep(RETRY_DELAY).await;
                continue;
            }

            // A map that differs from the majority's is replaced without a new entry.
            let replaced = async {
                self.log.health().failed().await;
                self.log.health().recovered().await;
            };
            let advanced =
                async { changes.wait_for(|status| status.log.applied != applied).await.is_ok() };
            tokio::select! {
                is_running = advanced => if !is_running { return },
                () = replaced => {}
            }
        }
    }

    /// Returns false if the map must be offered again.
    fn publish(&self, map: Map) -> bool {
        // A host on a new directory must not vote in the place of its predecessor.
        if map.incarnations.get(&self.me).is_some_and(|known| *known != self.incarnation) {
            return true;
        }
        let is_newcomer = self.picture().map.version == 0 && !map.hosts.contains_key(&self.me);
        if is_newcomer && self.state().survey.may_count_on(self.me, &map) {
            return false;
        }
        let layout = Request::Layout(map.layout());
        self.pictures.send_modify(|picture| Arc::make_mut(picture).map = Arc::new(map));
        self.election.request(Token(0), MessengerRequest::Election(layout)).is_ok()
    }

    async fn pass_reports(self: Arc<Self>) {
        let mut reports = self.reports.subscribe();
        while reports.changed().await.is_ok() {
            let report = reports.borrow_and_update().for_election(clock::now());
            if self.picture().map.version > 0 {
                // A refused report is replaced by the next one.
                let request = MessengerRequest::Election(Request::Report(report));
                self.election.request(Token(0), request).ok();
            }
        }
    }

    /// Sends this host's status regularly, and at once when a move or a map waits for it.
    async fn exchange_statuses(
        &self,
        addresses: &Addresses,
        mut statuses: mpsc::Receiver<Received>,
    ) {
        let mut reports = self.reports.subscribe();
        let mut sent = HostStatus::default();
        let mut sent_at = clock::now();
        loop {
            tokio::select! {
                () = sleep(MAX_STATUS_INTERVAL.saturating_sub(clock::now().since(sent_at))) => {}
                // Each report wakes this thread and the node's core anyway. A timer would wake both again.
                Ok(()) = reports.changed() => {
                    let report = reports.borrow_and_update();
                    let is_news = report.version != sent.version || report.imports != sent.imports;
                    if !is_news && clock::now().since(sent_at) < MIN_STATUS_INTERVAL {
                        continue;
                    }
                }
                Some(Received(node, status)) = statuses.recv() => {
                    let is_awaited = status.is_stopping || !self.picture().map.moves.is_empty();
                    self.observe(node, status);
                    if is_awaited {
                        self.plan();
                    }
                    continue;
                }
            }
            sent = self.status(addresses);
            sent_at = clock::now();
            // A status that the engine refuses is replaced by the next one.
            self.election.request(Token(0), MessengerRequest::Status(sent.clone())).ok();
            self.observe(self.me, sent.clone());
            self.plan();
            let picture = self.picture();
            let State { history, survey, .. } = &mut *self.state();
            history.observe(&picture, survey, self.settings.safe, clock::now());
        }
    }

    fn status(&self, addresses: &Addresses) -> HostStatus {
        // The report is read first, so that the picture is not older.
        let report = self.reports.borrow().clone();
        let is_stopping = self.state().is_stopping;
        HostStatus {
            addresses: addresses.clone(),
            incarnation: self.incarnation,
            safe: self.settings.safe,
            max_memory_bytes: self.host.get().map_or(0, |host| host.memory_limit().0),
            is_stopping,
            ..HostStatus::new(&self.picture(), &report)
        }
    }

    fn observe(&self, node: NodeId, status: HostStatus) {
        self.send_to_duties(|| DutyInput::Status(node, status.clone()));
        self.state().survey.observe(node, status, clock::now());
    }

    fn plan(&self) {
        if let Some(members) = self.members() {
            self.send_to_duties(|| DutyInput::Plan(members, self.settings.planner));
        }
    }

    /// Inputs are repeated, so one that the duties refuse is dropped.
    fn send_to_duties(&self, input: impl FnOnce() -> DutyInput) {
        let duties = self.state().duties.clone();
        if let Some(duties) = duties {
            duties.try_send(input()).ok();
        }
    }

    /// Waits while this host has the only complete copy of a shard, and a running host is about to
    /// get another. A rolling restart is then safe at any pace.
    pub(super) async fn wait_for_other_copies(&self) {
        self.state().is_stopping = true;
        let began = clock::now();
        while self.is_needed_for_a_copy(began) {
            if clock::now().since(began) >= COPY_TIMEOUT {
                tracing::warn!("cache: stopping although a shard has no other complete copy");
                return;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    fn is_needed_for_a_copy(&self, stop_began: Instant) -> bool {
        let report = self.reports.borrow().clone();
        let picture = self.picture();
        let peers = self.log.status().peers;
        let state = self.state();
        // An older status may be the last one of a process that has since restarted empty.
        let survey = state.survey.since(stop_began);

        let is_running = |node: NodeId| {
            // A node reports its start to systemd before it has connected to its peers.
            let may_connect = clock::now().since(stop_began) < CONNECT_TIMEOUT
                && state.cluster.as_ref().is_some_and(|cluster| cluster.is_restarting(node));
            let is_connected = peers.iter().any(|peer| peer.node == node && peer.version.is_some());
            (is_connected || may_connect) && survey.host(node).is_none_or(|host| !host.is_stopping)
        };
        let own = HostStatus::new(&picture, &report).copies;
        let mut filled = own.iter().filter(|(_, copy)| copy.offset.is_some() && copy.keys > 0);
        filled.any(|(shard, copy)| {
            let mut others = copy.hosts.iter().copied().filter(|node| *node != self.me);
            others.clone().any(is_running) && !others.any(|node| survey.is_current(node, *shard))
        })
    }

    /// Asks the leader to prefer other hosts, and waits until no primary here can hand over.
    pub(super) async fn hand_over(&self) {
        self.state().is_stopping = true;
        let can_hand_over = || {
            let (picture, state) = (self.picture(), self.state());
            let stays = |node: &NodeId| {
                state.survey.host(*node).is_some_and(|host| !host.is_stopping)
                    && !state.cluster.as_ref().is_some_and(|cluster| cluster.is_restarting(*node))
            };
            // A shard without a primary needs this host's vote to finish its handover.
            picture.map.copies_on(self.me).any(|shard| {
                let mut others =
                    picture.map.shards[&shard].copies.iter().filter(|node| **node != self.me);
                let has_data = |node: &NodeId| {
                    state.survey.copy(*node, shard).is_some_and(|copy| copy.offset.is_some())
                };
                picture.primary(shard).is_none_or(|primary| primary == self.me)
                    && others.any(|node| stays(node) && has_data(node))
            })
        };
        let handed_over = async {
            while can_hand_over() && self.log.status().log.leader.is_some() {
                sleep(RETRY_DELAY).await;
            }
        };
        if timeout(HANDOVER_TIMEOUT, handed_over).await.is_err() {
            tracing::warn!(
                "cache: a primary has not handed over; its replica takes over after a timeout"
            );
        }
    }
}
