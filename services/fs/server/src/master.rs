//! Commands and queries, to this node's copy of the master.
//!
//! A command is checked here, and then goes through the replicated log, as "How a write travels" in
//! ARCHITECTURE.md describes. Checks that depend on one node's memory or disk belong here, because
//! applying an entry must give the same result on every node.
//!
//! Next: the runtime's `Handle::write` takes a command to the log, which calls `apply` in
//! `namespace/src/state.rs`. A query goes to `read` there. `connection.rs` sends the result back.

use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use synod_consensus::{Outcome, Refusal, Role, StateMachine};
use synod_engine::{NodeId, SmallSet};
use synod_fs_client::wire::Declined;
use synod_fs_namespace::chunks::RequestId;
use synod_fs_namespace::disks::{DiskAnswer, DiskCommand, DiskQuery, is_disk};
use synod_fs_namespace::inode::{InodeAnswer, InodeError, InodeQuery, Op, SessionId, Subject};
use synod_fs_namespace::objects::{Body, ObjectOp};
use synod_fs_namespace::{
    Answer, Command, Done, Drain, Entry, Error, Heartbeat, Namespace, Path, Query, Reports,
    Response, Roster, Survey,
};
use synod_io::sync::lock;
use synod_lifecycle::{ClusterState, DiskUsage, FeatureLevel};
use synod_runtime::{Handle, Oneshot};
use synod_tls::Connector;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::inquiry::Callers;
use crate::pace::Activity;
use crate::pressure::Pressure;
use crate::quota::{self, Uploads};
use crate::salvage::Salvage;
use crate::scan::{Estimate, Scan};
use crate::space::HEADER_BYTES;
use crate::stalls::Stalls;
use crate::turnover::Turnover;
use crate::unaccounted::Unaccounted;

/// The longest name of a host, with a port.
const MAX_NAME_BYTES: usize = 261;
/// Interval between the proposals of a command that needs a reserved directory or a delegated file.
const RESERVED_PAUSE: Duration = Duration::from_millis(20);
/// Time after which such a command is refused. A client waits 3 s for one node's answer.
const RESERVED_TIMEOUT: Duration = Duration::from_secs(2);
/// Size of the large entries that wait for the log at a time. All services share each sync of the log,
/// so their writes wait for these bytes too.
const WINDOW_BYTES: usize = 768 << 10;
/// Size up to which an entry does not wait for the window.
const SMALL_ENTRY_BYTES: usize = 16 << 10;

pub(crate) type Answered = Result<Answer, Error>;

pub(crate) struct Master {
    pub(crate) group: Handle<Namespace, Oneshot<Namespace>>,
    /// The directory that holds the buckets.
    pub(crate) bucket_root: Path,
    /// This node has applied all that was committed before then. The audit's reads keep it recent.
    current_at: Mutex<Option<Instant>>,
    pub(crate) pressure: Pressure,
    pub(crate) salvage: Salvage,
    /// The free part of [`WINDOW_BYTES`].
    window: Semaphore,
    pub(crate) uploads: Uploads,
    pub(crate) activity: Mutex<Activity>,
    pub(crate) turnover: Mutex<Turnover>,
    pub(crate) has_seen_all_flags: AtomicBool,
    pub(crate) has_skipped_handles: AtomicBool,
    pub(crate) unaccounted: Unaccounted,
    /// The cluster's state, once this node has received it.
    pub(crate) cluster_state: Mutex<Option<ClusterState>>,
    pub(crate) callers: Callers,
    pub(crate) stalls: Mutex<Stalls>,
    /// Held while a removal of disks is checked and applied.
    pub(crate) removals: tokio::sync::Mutex<()>,
    survey: Scan<Survey>,
    trashed_bytes: Estimate,
    departure: Scan<Option<Drain>, SmallSet<NodeId>>,
}

impl Master {
    pub(crate) fn new(group: Handle<Namespace, Oneshot<Namespace>>, bucket_root: Path) -> Self {
        Self {
            group,
            bucket_root,
            current_at: Mutex::default(),
            pressure: Pressure::default(),
            salvage: Salvage::default(),
            window: Semaphore::new(WINDOW_BYTES),
            uploads: Uploads::default(),
            activity: Mutex::new(Activity::new(Instant::now())),
            turnover: Mutex::default(),
            has_seen_all_flags: AtomicBool::default(),
            has_skipped_handles: AtomicBool::default(),
            unaccounted: Unaccounted::default(),
            cluster_state: Mutex::default(),
            callers: Callers::new(Connector::current().tls().cloned()),
            stalls: Mutex::default(),
            removals: tokio::sync::Mutex::default(),
            survey: Scan::default(),
            trashed_bytes: Estimate::default(),
            departure: Scan::default(),
        }
    }

    /// Waits until this node's copy has all that was committed before.
    pub(crate) async fn catch_up(&self) -> Result<(), Declined> {
        self.read(Query::Locate(Vec::new())).await.map(drop)
    }

    pub(crate) async fn command(&self, command: Command) -> Result<Response, Declined> {
        self.command_in(None, command).await
    }

    /// Like `command`. From feature level 9 on, it takes effect only while its `session` lasts.
    pub(crate) async fn command_in(
        &self,
        mut session: Option<SessionId>,
        mut command: Command,
    ) -> Result<Response, Declined> {
        // Only the leader's own duties may propose a duty, and only a server makes the other two.
        if let Command::Duty(..)
        | Command::InSession(..)
        | Command::Disk(_, DiskCommand::SkipHandles(_)) = command
        {
            return Ok(Err(Error::Malformed));
        }
        lock(&self.turnover).admit(&command)?;
        self.require_flags().await?;
        // An older member could not apply these commands.
        if let Command::Inode(_, _, Op::Delegate(..) | Op::Return(..) | Op::Recall(_)) = command
            && self.group.look(Namespace::has_level_8).await != Some(true)
        {
            return Err(Declined::Refused("this needs feature level 8".into()));
        }
        let level = lock(&self.cluster_state).as_ref().map(|cluster| cluster.level);
        if session.is_some() && level.is_none() {
            // A guess would either drop the fence, or stop an older member.
            return Err(Declined::Refused("the file system is starting".into()));
        }
        session.take_if(|_| level < Some(FeatureLevel::FENCES));

        if self.makes_long_path(&command).await {
            return Ok(Err(Error::BadPath));
        }
        let _turn = crate::removal::admit(self, &mut command).await?;
        if let Command::Inode(_, _, Op::Object(op)) = &mut command {
            fit_to_level(op, level);
        }

        if let Some(make_bucket) = self.bucket_for(&command).await {
            // After a refusal, the command must not make the bucket with an open mode.
            let response = self.propose_now(make_bucket, session).await?;
            if !matches!(response, Ok(Done::Changed(_)) | Err(Error::Exists)) {
                return Ok(response);
            }
        }
        self.propose_now(command, session).await
    }

    /// Proposes a command with the current time, and again while a mount holds it up.
    async fn propose_now(
        &self,
        command: Command,
        session: Option<SessionId>,
    ) -> Result<Response, Declined> {
        // The time travels in the entry, so that every node records the same one. The state does
        // not remember a request that met a reservation, so its id can be proposed again.
        let started_at = Instant::now();
        let mut entry = Entry { now_ms: 0, command };
        loop {
            entry.now_ms = synod_io::clock::stamp_ms();
            match self.propose(&entry, session).await? {
                Ok(Done::Reserved) if started_at.elapsed() < RESERVED_TIMEOUT => {
                    sleep(RESERVED_PAUSE).await;
                }
                Ok(Done::Reserved) => {
                    return Err(Declined::Refused(
                        "a mount has reserved the directory or file".into(),
                    ));
                }
                response => return Ok(response),
            }
        }
    }

    async fn propose(
        &self,
        entry: &Entry,
        session: Option<SessionId>,
    ) -> Result<Response, Declined> {
        self.pressure.admit(&entry.command)?;
        self.skip_handles_once().await?;
        let _turn = match quota::admit_object(self, &entry.command).await? {
            Ok(turn) => turn,
            Err(refusal) => return Ok(refusal),
        };
        let encoded = entry.encode_in(session);
        let _memory = match quota::admit(self, &entry.command, &encoded).await? {
            Ok(reservation) => reservation,
            Err(refusal) => return Ok(refusal),
        };
        let _window = match encoded.len() {
            ..=SMALL_ENTRY_BYTES => None,
            bytes => self.window.acquire_many(bytes.min(WINDOW_BYTES) as u32).await.ok(),
        };

        // The outcome is `Done` once the entry is durable on a majority and applied on this node.
        match self.group.write(encoded).await {
            Outcome::Refused(Refusal::TooLarge { .. }) => Ok(Err(Error::Malformed)),
            Outcome::Refused(refusal @ Refusal::DiskFull { .. }) => {
                self.refuse_on_low_disk(&entry.command, refusal).await
            }
            Outcome::Done(Err(Error::Full)) => self.refuse_as_full(&entry.command).await,
            outcome => self.done(outcome),
        }
    }

    /// Whether the command is a rename that would push a path beyond the limit.
    async fn makes_long_path(&self, command: &Command) -> bool {
        let Command::Change(_, from, synod_fs_namespace::Change::Rename { to, .. }) = command
        else {
            return false;
        };
        // A shorter name is the way to repair a tree that is too deep already.
        if to.as_str().len() <= from.as_str().len() {
            return false;
        }
        let from = from.clone();
        let to = to.clone();
        self.group.look(move |state| state.is_too_deep_at(&from, &to)).await == Some(true)
    }

    pub(crate) async fn query(&self, mut query: Query) -> Result<Answered, Declined> {
        // No other answer depends on the flags.
        if matches!(query, Query::Inode(_)) {
            self.require_flags().await?;
        }
        self.pressure.open_for_pack(&mut query);
        self.salvage.observe(&query);
        match &query {
            // The contents of a heartbeat are stored in the log permanently.
            Query::Repairs(id, Heartbeat { server, .. })
                if server.address.len().max(server.rack.len()) > MAX_NAME_BYTES
                    || !self.is_server(*id).await =>
            {
                Err(Declined::Refused("the heartbeat is not that of a member".into()))
            }
            Query::Disk(DiskQuery::Report(report))
                if !is_disk(report.id) && !self.is_server(report.id).await =>
            {
                Err(Declined::Refused("the heartbeat is not that of a member".into()))
            }
            Query::Disk(DiskQuery::Report(report)) if is_disk(report.id) => {
                self.callers.note_revocations(report.id, report.revoked);
                self.read(query).await
            }
            Query::Disk(DiskQuery::Check(path, skip)) => {
                Ok(self.check(path, *skip).await?.map(DiskAnswer::Check).map(Answer::Disk))
            }
            Query::Disk(DiskQuery::Departure(ids)) => {
                let (state, reports) = self.inspect().await?;
                let drain =
                    self.departure.run(ids.clone(), move |ids| state.departure(&reports, ids));
                Ok(Ok(Answer::Disk(DiskAnswer::Departure(drain.await.ok_or(Declined::Unknown)?))))
            }
            Query::Disk(
                DiskQuery::Keeping(..) | DiskQuery::Unaccounted | DiskQuery::Release(_),
            ) if !self.leads() => Err(Declined::NotLeader(self.leader())),
            Query::Disk(DiskQuery::Keeping(server, kept)) => {
                let is_released = self.unaccounted.receive(*server, *kept);
                Ok(Ok(Answer::Disk(DiskAnswer::Keeping { is_released })))
            }
            Query::Disk(query @ (DiskQuery::Unaccounted | DiskQuery::Release(_))) => {
                if let DiskQuery::Release(shown) = query {
                    self.unaccounted.release(shown);
                }
                Ok(Ok(Answer::Disk(DiskAnswer::Unaccounted(self.unaccounted.list()))))
            }
            Query::Roster(_) | Query::Reports => Ok(Err(Error::Malformed)),
            &Query::Inode(InodeQuery::Room { copies, .. }) => self.room(query, copies).await,
            Query::Inode(InodeQuery::Conflict(file, _)) => self.conflict(&query, file).await,
            Query::Survey => Ok(Ok(Answer::Survey(Box::new(self.survey().await?)))),
            _ => self.read(query).await,
        }
    }

    /// Answers a query for a conflicting lock. A query changes nothing, so a command recalls the file.
    async fn conflict(&self, query: &Query, file: &Subject) -> Result<Answered, Declined> {
        loop {
            let answer = self.read(query.clone()).await?;
            if answer != Ok(Answer::Inode(Err(InodeError::Locked))) {
                return Ok(answer);
            }
            let id = RequestId { session: synod_io::random::u64(), number: 0 };
            let recall = Command::Inode(id, None, Op::Recall(file.clone()));
            if let Err(error) = self.command(recall).await? {
                return Ok(Err(error));
            }
        }
    }

    /// The state knows the quotas, and the leader's reports know the disks.
    async fn room(&self, query: Query, copies: u8) -> Result<Answered, Declined> {
        let space = self.read(Query::Disk(DiskQuery::Space)).await?;
        let mut answer = self.read(query).await?;
        if let (Ok(Answer::Disk(DiskAnswer::Space(space))), Ok(Answer::Inode(Ok(inner)))) =
            (space, &mut answer)
            && let InodeAnswer::Room(room) = &mut **inner
        {
            *room = room.within(space.room(copies));
        }
        Ok(answer)
    }

    /// A removed node stays a chunk server until its chunks have moved.
    async fn is_server(&self, id: NodeId) -> bool {
        let is_leaving = move |state: &Namespace| state.has_server(id);
        let members = self.group.status().log.members;
        members.contains(id) && !members.is_arbiter(id)
            || self.group.look(is_leaving).await == Some(true)
    }

    /// The roster of the members, if this node leads.
    pub(crate) fn roster(&self) -> Option<Roster> {
        let cluster = lock(&self.cluster_state).clone().unwrap_or_default();
        let log = self.group.status().log;
        if log.role != Role::Leader {
            return None;
        }
        // An arbiter stores no chunks, even if its directory was once a voter's.
        let members = || {
            log.members.iter().map(|member| member.node).filter(|id| !log.members.is_arbiter(*id))
        };
        // Without the cluster's state, the duties must not change the set of draining servers.
        let is_upgraded = cluster.level >= FeatureLevel::FOUNDING;
        Some(Roster {
            is_upgraded,
            is_extended: is_upgraded,
            members: members().collect(),
            draining: cluster.draining.clone(),
            restarting: members().filter(|id| cluster.is_restarting(*id)).collect(),
        })
    }

    /// Returns whether the leader's duties have received the roster.
    pub(crate) async fn send_roster(&self, roster: Roster) -> bool {
        matches!(self.read(Query::Roster(roster)).await, Ok(Ok(Answer::Roster)))
    }

    /// The leader's state and reports, for a computation that would block the log for too long.
    pub(crate) async fn inspect(&self) -> Result<(Namespace, Reports), Declined> {
        if self.group.status().log.role == Role::Leader
            && let Ok(Answer::Reports(reports)) = self.read(Query::Reports).await?
            && let Some(state) = self.group.look(Namespace::clone).await
        {
            return Ok((state, self.salvage.complete(reports)));
        }
        Err(Declined::NotLeader(self.leader()))
    }

    pub(crate) async fn survey(&self) -> Result<Survey, Declined> {
        let (state, reports) = self.inspect().await?;
        self.survey.run((), move |()| state.survey(&reports)).await.ok_or(Declined::Unknown)
    }

    /// The space of a server's chunks. The reclaimable part is that of an earlier call.
    pub(crate) async fn disk_usage(&self, id: NodeId) -> Option<DiskUsage> {
        let state = self.group.look(Namespace::clone).await?;
        let load = state.load(id);
        let trashed_bytes = self.trashed_bytes.latest(move || state.trashed_bytes(id));
        Some(DiskUsage::new(load.bytes + load.chunks * HEADER_BYTES, trashed_bytes.min(load.bytes)))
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
        self.check_fault()?;

        // The answer includes all that was committed before the query began. The time is therefore
        // taken first: it bounds the age of later stale answers.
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
        self.check_fault()?;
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

    /// Sends the caller to the leader while this node has a fault.
    pub(crate) fn check_fault(&self) -> Result<(), Declined> {
        self.group.health().fault().map_or(Ok(()), |_| Err(Declined::NotLeader(self.leader())))
    }

    pub(crate) fn done<T>(&self, outcome: Outcome<T>) -> Result<T, Declined> {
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

/// Gives a change of objects the newest form that every member can apply, whichever a client has sent.
fn fit_to_level(op: &mut ObjectOp, level: Option<FeatureLevel>) {
    match op {
        ObjectOp::Remove(key, conditions) | ObjectOp::RemoveAndHide(key, conditions) => {
            let hides = level >= Some(FeatureLevel::APPS);
            let remove = if hides { ObjectOp::RemoveAndHide } else { ObjectOp::Remove };
            *op = remove(key.clone(), conditions.clone());
        }
        // New contents have no source, and are not worth a copy of the command.
        ObjectOp::Put(put) if matches!(put.body, Body::Bytes(..) | Body::Draft(_)) => {}
        ObjectOp::Put(put) | ObjectOp::PutCopy(put) => {
            let narrows = level >= Some(FeatureLevel::FENCES);
            *op = if narrows { ObjectOp::PutCopy(put.clone()) } else { ObjectOp::Put(put.clone()) };
        }
        _ => {}
    }
}
