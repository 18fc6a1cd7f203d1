//! Commands and queries, to this node's copy of the master.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use synod_consensus::{Outcome, Refusal, Role, StateMachine};
use synod_engine::NodeId;
use synod_files::wire::Declined;
use synod_io::sync::lock;
use synod_lifecycle::{ClusterState, DiskUsage, FeatureLevel};
use synod_namespace::{
    Answer, Command, Entry, Error, Heartbeat, Namespace, Query, Reports, Response, Roster, Survey,
};
use synod_runtime::{Handle, Oneshot};

use crate::scan::Scan;

/// The longest name of a host, with a port.
const MAX_NAME_BYTES: usize = 261;
/// Time that chunk servers get to delete the chunks of the trash before a write is refused.
const RECLAIM_TIME: Duration = Duration::from_secs(5);

type Answered = Result<Answer, Error>;

pub(crate) struct Master {
    pub(crate) group: Handle<Namespace, Oneshot<Namespace>>,
    /// This node has applied all that was committed before then. The audit's reads keep it recent.
    current_at: Mutex<Option<Instant>>,
    /// The last time at which a write was waiting for space in the trash.
    reclaiming_at: Mutex<Option<Instant>>,
    survey: Scan<Survey>,
    disk_usage: Scan<DiskUsage>,
}

impl Master {
    pub(crate) fn new(group: Handle<Namespace, Oneshot<Namespace>>) -> Self {
        let (current_at, reclaiming_at, survey, disk_usage) = Default::default();
        Self { group, current_at, reclaiming_at, survey, disk_usage }
    }

    pub(crate) async fn command(&self, command: Command) -> Result<Response, Declined> {
        if let Command::Duty(..) = command {
            return Ok(Err(Error::Malformed));
        }
        let now_ms = synod_io::clock::now_ms();
        match self.group.write(Entry { now_ms, command }.encode()).await {
            Outcome::Refused(Refusal::TooLarge { .. }) => Ok(Err(Error::Malformed)),
            // Clients repeat a declined request until their timeout.
            Outcome::Done(Err(Error::Full)) if self.is_reclaiming().await => {
                Err(Declined::Refused("the disks are full, and the trash is being emptied".into()))
            }
            outcome => self.done(outcome),
        }
    }

    async fn is_reclaiming(&self) -> bool {
        if self.group.look(Namespace::shortened_trash_ms).await.flatten().is_some() {
            *lock(&self.reclaiming_at) = Some(Instant::now());
        }
        lock(&self.reclaiming_at).is_some_and(|at| at.elapsed() < RECLAIM_TIME)
    }

    pub(crate) async fn query(&self, query: Query) -> Result<Answered, Declined> {
        match &query {
            // The contents of a heartbeat are stored in the log permanently.
            Query::Repairs(id, Heartbeat { server, .. })
                if server.address.len().max(server.rack.len()) > MAX_NAME_BYTES
                    || !self.is_server(*id).await =>
            {
                Err(Declined::Refused("the heartbeat is not that of a member".into()))
            }
            Query::Roster(_) | Query::Reports => Ok(Err(Error::Malformed)),
            Query::Survey => Ok(Ok(Answer::Survey(Box::new(self.survey().await?)))),
            _ => self.read(query).await,
        }
    }

    /// A removed node stays a chunk server until its chunks have moved.
    async fn is_server(&self, id: NodeId) -> bool {
        let is_leaving = move |state: &Namespace| state.is_upgraded() && state.has_server(id);
        let members = self.group.status().log.members;
        members.contains(id) && !members.is_arbiter(id)
            || self.group.look(is_leaving).await == Some(true)
    }

    pub(crate) async fn send_roster(&self, cluster: &ClusterState) {
        let log = self.group.status().log;
        if log.role != Role::Leader {
            return;
        }
        // An arbiter stores no chunks, even if its directory was once a voter's.
        let members = || {
            log.members.iter().map(|member| member.node).filter(|id| !log.members.is_arbiter(*id))
        };
        let roster = Roster {
            is_upgraded: cluster.require(FeatureLevel::LIFECYCLE).is_ok(),
            members: members().collect(),
            draining: cluster.draining.clone(),
            restarting: members().filter(|id| cluster.is_restarting(*id)).collect(),
        };
        // If this fails, the next roster takes its place.
        drop(self.read(Query::Roster(roster)).await);
    }

    /// The leader's state and reports, for a computation that would block the log for too long.
    pub(crate) async fn inspect(&self) -> Result<(Namespace, Reports), Declined> {
        if self.group.status().log.role == Role::Leader
            && let Ok(Answer::Reports(reports)) = self.read(Query::Reports).await?
            && let Some(state) = self.group.look(Namespace::clone).await
        {
            return Ok((state, reports));
        }
        Err(Declined::NotLeader(self.leader()))
    }

    pub(crate) async fn survey(&self) -> Result<Survey, Declined> {
        let (state, reports) = self.inspect().await?;
        self.survey.run(move || state.survey(&reports)).await.ok_or(Declined::Unknown)
    }

    pub(crate) async fn disk_usage(&self, id: NodeId) -> Option<DiskUsage> {
        let state = self.group.look(Namespace::clone).await?;
        let measure = move || DiskUsage::new(state.held_bytes(id), state.trashed_bytes(id));
        self.disk_usage.run(measure).await
    }

    /// The members that have announced an HTTP address, and so will run a chunk server.
    pub(crate) fn http_members(&self) -> impl Iterator<Item = NodeId> {
        let members = self.group.status().log.members;
        let ids: Vec<_> = members.iter().map(|member| member.node).collect();
        let serves =
            move |id: &NodeId| !members.is_arbiter(*id) && self.group.http_address(*id).is_some();
        ids.into_iter().filter(serves)
    }

    async fn read(&self, query: Query) -> Result<Answered, Declined> {
        let asked_at = Instant::now();
        let answer = self.done(self.group.query(query).await)?;
        *lock(&self.current_at) = Some(asked_at);
        if answer == Err(Error::AskLeader) {
            Err(Declined::NotLeader(self.leader()))
        } else {
            Ok(answer)
        }
    }

    pub(crate) async fn stale_query(
        &self,
        query: Query,
    ) -> Result<(Answered, Option<Duration>), Declined> {
        let current_at = *lock(&self.current_at);
        let answer = self.group.look(move |state| state.read(&query)).await;
        let answer = answer.ok_or_else(|| Declined::Refused(Refusal::Busy.to_string()))?;
        Ok((answer, current_at.map(|at| at.elapsed())))
    }

    /// The number of members of the master's group. Zero on a node that joined a cluster without a
    /// file system.
    pub(crate) fn members(&self) -> usize {
        self.group.status().log.members.iter().count()
    }

    fn done<T>(&self, outcome: Outcome<T>) -> Result<T, Declined> {
        match outcome {
            Outcome::Done(answer) => Ok(answer),
            Outcome::Refused(Refusal::NotLeader { .. }) => Err(Declined::NotLeader(self.leader())),
            Outcome::Refused(refusal) => Err(Declined::Refused(refusal.to_string())),
            Outcome::Unknown => Err(Declined::Unknown),
        }
    }

    /// The leader's address, if another node leads.
    pub(crate) fn leader(&self) -> Option<String> {
        self.group.http_address(self.group.status().log.leader?)
    }
}
