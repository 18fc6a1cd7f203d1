//! The first part of a rejoin. The node runs no service, and keeps all its files until the other
//! nodes have committed its replacement.

use std::fs;
use std::time::{Duration, Instant};

use synod_client::Nodes;
use synod_consensus::rejoin::{Obstacle, Step, can_have_majority};
use synod_consensus::{Change, MemberRole};
use synod_engine::{Incarnation, NodeId, SmallSet, Sound};
use synod_http::rejoin::{answer_as_damaged, find_damaged};
use synod_io::file::write_atomically;
use synod_lifecycle::ClusterCommand;
use synod_runtime::{Identity, Lock, repair};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use super::last_members::LastMembers;
use super::record::Record;
use super::{Groups, PAUSE, STATUS_TIMEOUT, damaged_dirs, operator};
use crate::config::Node;
use crate::error::{Error, Kind, Result};

const FOUND_FILE: &str = "damage-found";

/// Time for which a node goes on after it has found the majority damaged. Meanwhile the other
/// damaged nodes find out too, and members that it does not know of may answer.
const HOPELESS_TIME: Duration = Duration::from_secs(5);
/// Interval between log lines while the reason for waiting stays the same.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

const ALONE: &str = "it knows no other node; restore the file or a backup, or keep what is intact \
                     with `synod recover DIR --merge`; `synod repair` gives up all its data";
const BY_HAND: &str = "run `synod repair`, start the node, and run `synod members replace`";
const BY_MERGE: &str = "stop all nodes, and run `synod recover DIR --merge OTHER_DIR...`";

/// Records that the stopped node has found damage, so that the next start of the program rejoins.
/// Errors: the reason why the node cannot rejoin by itself. Nothing was changed.
pub fn report_damage(config: &Node, cause: &str) -> Result<()> {
    if LastMembers::of(config).other_addresses(config).is_empty() {
        return Err(refused(cause, ALONE));
    }
    let file = config.dir.join(FOUND_FILE);
    write_atomically(&file, (signature(config) + cause).as_bytes())
        .map_err(|error| refused(cause, &format!("{}: {error}", file.display())))
}

/// The start of a report. The restarted program keeps its process id, so a file that was copied or
/// put back is not taken for a finding.
fn signature(config: &Node) -> String {
    format!("node {}, process {}: ", config.id, std::process::id())
}

fn refused(cause: &str, why: &str) -> Error {
    let what = format!("{cause}; nothing was changed; the node cannot rejoin by itself: {why}");
    Error::new(Kind::Data, what)
}

/// A node whose data is damaged. It holds the lock of its directory.
pub struct Damaged<'a> {
    config: &'a Node,
    lock: Lock,
    last: LastMembers,
    addresses: SmallSet<String>,
    record: Record,
    /// Since when the others have been unable to form a majority, and the damaged nodes.
    hopeless: Option<(Instant, Vec<NodeId>)>,
}

impl<'a> Damaged<'a> {
    /// Finds out whether the node has reported damage, or was interrupted in this part of a rejoin.
    /// Fails if the directory is in use, or the node must not rejoin once more.
    pub fn find(config: &'a Node) -> Result<Option<Self>> {
        let dir = &config.dir;
        let found = dir.join(FOUND_FILE);
        let is_unfinished = |own: Identity| {
            Record::read(dir, &own).is_some_and(|record| record.damaged == own.incarnation)
        };
        if !found.exists() && !Identity::stored(dir).ok().flatten().is_some_and(is_unfinished) {
            return Ok(None);
        }
        let lock = Lock::take(dir).map_err(|error| Error::new(Kind::Data, error))?;

        // The report is used once. A later start must see the damage itself, since an operator may
        // have restored the files.
        let report = fs::read_to_string(&found).unwrap_or_default();
        let cause = report.strip_prefix(&signature(config)).map(str::to_owned);
        fs::remove_file(found).ok();

        // The ordinary start reports a directory that is not this node's.
        let is_own = |own: &Identity| (own.cluster, own.node) == (config.cluster(), config.id());
        let identity = lock.read().ok().flatten().filter(is_own);
        let Some(identity) = identity.filter(|_| config.limits.rejoins()) else { return Ok(None) };

        let record = match (Record::read(dir, &identity), cause) {
            (Some(record), _) if record.damaged == identity.incarnation => record,
            (earlier, Some(cause)) => new_record(config, &identity, earlier, cause)?,
            (_, None) => return Ok(None),
        };
        let last = LastMembers::with_services(config, &lock);
        let addresses = last.other_addresses(config);
        Ok(Some(Self { config, lock, last, addresses, record, hopeless: None }))
    }

    /// Has the cluster replace this incarnation, and then moves the damaged files aside. Meanwhile
    /// `listeners` answer with the reason for waiting. Safe to cancel.
    /// Errors: the reason why the node cannot rejoin by itself. Nothing was deleted.
    pub async fn give_up(mut self, listeners: Vec<TcpListener>) -> Result<()> {
        let config = self.config;
        warn!("{}; the node rejoins by itself if the others have a majority", self.record.cause);
        let (reason, shown) = watch::channel("it asks the other nodes".to_owned());
        tokio::select! {
            replaced = self.await_replacement(&reason) => replaced?,
            Err(error) = answer_as_damaged(listeners, (config.cluster(), config.id()), shown) => {
                return Err(Error::new(Kind::System, error));
            }
        }

        let Record { aside, cause, successor, .. } = &self.record;
        let failed = |why: String| {
            Error::new(Kind::Data, format!("{why}; start the node again to continue its rejoin"))
        };
        let aside = damaged_dirs::prepare(&config.dir, *aside, cause)
            .map_err(|error| failed(format!("{}: {error}", config.dir.display())))?;
        repair::give_up_as(&self.lock, &aside, *successor)
            .map_err(|error| failed(error.to_string()))?;
        info!("the damaged files are in {}; the node starts as a learner", aside.display());
        Ok(())
    }

    async fn await_replacement(&mut self, shown: &watch::Sender<String>) -> Result<()> {
        let mut logged_at = Instant::now();
        while let Some(reason) = self.step().await? {
            if *shown.borrow() != reason || logged_at.elapsed() >= REMINDER_INTERVAL {
                warn!("the node waits to rejoin, and keeps its files: {reason}");
                logged_at = Instant::now();
                shown.send_replace(reason);
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Takes one step. Returns the reason for waiting, or `None` once the node is replaced.
    async fn step(&mut self) -> Result<Option<String>> {
        let config = self.config;
        let nodes = operator(config, &self.addresses).nodes(STATUS_TIMEOUT).await;

        // This directory may be a copy, and must not displace the original.
        if nodes.report(config.id()).is_some() {
            return Ok(Some("another process runs with this node's id".into()));
        }

        // A service that no other node reports may have its only copy here.
        let reported = nodes.services().into_iter();
        let reported = reported.filter(|service| service.log.members.contains(config.id()));
        let reported = Vec::from_iter(reported.map(|service| service.name));
        let own = self.last.services.clone();
        let groups = Groups::of(&nodes, own.iter().map(String::as_str).chain(reported));

        let step = self.record.rejoin(config).while_damaged(&groups.leaders, Sound);
        if step != Step::AwaitMajority(0) {
            self.hopeless = None;
        }
        Ok(Some(match step {
            Step::Proceed => return Ok(None),
            Step::Stop(obstacle) => return Err(refused(&self.record.cause, &explain(obstacle))),
            Step::AwaitMajority(group @ 1..) if !is_reported(&nodes, groups.names[group]) => {
                format!(
                    "no other node hosts {}; switch it on there, or give up this node's copy: \
                     {BY_HAND}",
                    groups.names[group]
                )
            }
            Step::AwaitMajority(group) => {
                if group == 0 {
                    self.check_hope(&nodes).await?;
                }
                format!(
                    "no majority of the other nodes serves {}; start them; if they are damaged \
                     too, {BY_MERGE}",
                    groups.names[group]
                )
            }
            Step::AwaitChange(group) => format!("{} changes its members", groups.names[group]),
            Step::Request(changes) => {
                let own = groups.leaders[0].and_then(|leader| leader.members.member(config.id()));
                self.record.votes |= own.is_some_and(|own| own.seat == MemberRole::Voter);
                self.request(changes).await?
            }
        }))
    }

    /// Asks the leader for the replacement. Returns the reason for waiting further.
    async fn request(&self, changes: Vec<Change>) -> Result<String> {
        // After a crash, the node must recognise the successor that the members may name.
        let config = self.config;
        self.record.write(&config.dir).map_err(|error| {
            refused(&self.record.cause, &format!("{}: {error}", config.dir.display()))
        })?;

        // Services wait for a restarting node. Without the mark, they replace its chunks and tasks
        // sooner, which loses nothing.
        let restart = ClusterCommand::BeginRestart(config.id());
        operator(config, &self.addresses).change_cluster(restart).await.ok();

        // The node stays a member and keeps its chunks and rows, so the check for last copies does
        // not apply.
        let mut operator = operator(config, &self.addresses).accepting_data_loss();
        Ok(match operator.change(changes).await {
            Ok(()) => "the services change their members".into(),
            Err(error) => format!("the leader has not replaced it: {error}"),
        })
    }

    /// Fails if the others cannot form a majority even when all of them run.
    async fn check_hope(&mut self, nodes: &Nodes) -> Result<()> {
        let silent = nodes.iter().filter(|node| node.report.is_err());
        let found = find_damaged(silent.map(|node| node.address.as_str())).await;
        let found = found.iter().filter(|found| found.cluster == self.config.cluster());
        let mut damaged = SmallSet::from_iter(found.map(|found| found.node));
        damaged.insert(self.config.id());
        let damaged = Vec::from_iter(damaged);

        let members = if nodes.members.is_empty() { &self.last.members } else { &*nodes.members };
        if !can_have_majority(members, &damaged) {
            self.hopeless.get_or_insert((Instant::now(), Vec::new())).1 = damaged;
        }

        // The finding stands when another damaged node exits, and no longer answers.
        match &self.hopeless {
            Some((since, damaged)) if since.elapsed() >= HOPELESS_TIME => {
                let ids =
                    Vec::from_iter(damaged.iter().map(|NodeId(id)| id.to_string())).join(", ");
                let why =
                    format!("the undamaged nodes are no majority (damaged: {ids}); {BY_MERGE}");
                Err(refused(&self.record.cause, &why))
            }
            Some(_) | None => Ok(()),
        }
    }
}

fn is_reported(nodes: &Nodes, name: &str) -> bool {
    nodes.services().iter().any(|service| service.name == name)
}

/// Begins a rejoin. `earlier` is the rejoin that created the incarnation which is now damaged.
fn new_record(
    config: &Node,
    identity: &Identity,
    earlier: Option<Record>,
    cause: String,
) -> Result<Record> {
    let unfinished = earlier.filter(|earlier| earlier.finished_at_s.is_none());
    let (votes, attempts) = unfinished.map_or((false, 0), |last| (last.votes, last.attempts));
    if attempts >= config.limits.max_rejoin_attempts() {
        let why =
            format!("its last {attempts} rejoins ended in damage; replace the disk, {BY_HAND}");
        return Err(refused(&cause, &why));
    }
    Ok(Record {
        cluster: identity.cluster,
        damaged: identity.incarnation,
        successor: Incarnation::newcomer(synod_io::random::u64()),
        votes,
        attempts: attempts + 1,
        aside: damaged_dirs::next_number(&config.dir),
        cause,
        finished_at_s: None,
    })
}

fn explain(obstacle: Obstacle) -> String {
    match obstacle {
        Obstacle::Removed => {
            "it was removed from the cluster; to use it again, run `synod repair`, start it, and \
             run `synod members add`"
                .into()
        }
        Obstacle::Replaced => format!(
            "another directory is the member with its id; start the node on that one, or if it is \
             lost, {BY_HAND}"
        ),
        Obstacle::Arbiter => format!("it is an arbiter; {BY_HAND}"),
    }
}
