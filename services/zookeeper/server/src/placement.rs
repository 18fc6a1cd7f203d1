//! Finds this server's place under `zoo.cfg`: asks the other servers, and takes the step that
//! [`membership`](synod_zookeeper_core::membership) decides.
//!
//! A node's cluster is fixed at its start. A step that changes the cluster therefore replaces this
//! process by `synod zookeeper serve`, which reads the step from the environment.

use std::io::{self, ErrorKind};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use synod_client::status_of;
use synod_engine::{ClusterId, NodeId, SmallMap, Sound};
use synod_error::ErrorMessage;
use synod_http::rejoin::held_up;
use synod_io::sync::lock;
use synod_lifecycle::Problem;
use synod_net::http::{Client, Request, Timeouts};
use synod_runtime::{Lock, repair};
use synod_tls::Connector;
use synod_zookeeper_core::ensemble::{Ensemble, node_id};
use synod_zookeeper_core::membership::{Answer, Obstacle, Seats, Standing, Step, View};
use synod_zookeeper_core::{Mode, Origin};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::host::{Facts, Host};
use crate::members;

/// The cluster id of every server that belongs to no cluster yet.
pub const WAITING_CLUSTER: u64 = u64::from_be_bytes(*b"waiting!");
/// The environment variable with the path of `zoo.cfg`. A node warns of unknown names that start with `SYNOD_`.
pub const CONFIG_VARIABLE: &str = "_SYNOD_ZOOKEEPER_CONFIG";
/// The environment variable with the step for which the process has restarted, in JSON.
const STEP_VARIABLE: &str = "_SYNOD_ZOOKEEPER_STEP";

pub(crate) const STANDING: &str = "/zookeeper/standing";
pub(crate) const PLACEMENT: &str = "/zookeeper/placement";
pub(crate) const SEAT: &str = "/zookeeper/seat";

/// Interval between rounds of questions, while the server serves and while it does not.
const INTERVAL: Duration = Duration::from_millis(500);
const FIRST_INTERVAL: Duration = Duration::from_millis(100);
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for which a waiting server with ZooKeeper's files still counts after its last answer.
const RESTART_TIME: Duration = Duration::from_secs(10);
const MAX_ANSWER_BYTES: usize = 64 << 10;
/// The longest log that holds no client's write. The offers of two servers and a handshake precede one.
const MAX_BLANK_ENTRIES: u64 = 2;

/// The state that other tasks read.
#[derive(Default)]
pub(crate) struct Placement {
    seats: Mutex<Seats>,
    obstacle: Mutex<Option<Obstacle>>,
    /// The other members that answered the last round. `None` before the first one.
    members: Mutex<Option<SmallMap<u64, Standing>>>,
    /// Whether the others have been asked since the cluster has had its first data. By then this server
    /// has noticed a second tree, and has become a witness of the free seats.
    pub(crate) has_asked: AtomicBool,
    /// The reason why the ports between servers are not where `reconfig` has put them, if any.
    pub(crate) unmoved: Mutex<Option<ErrorMessage>>,
}

impl Placement {
    /// Closes the seats of servers that have run in this cluster.
    pub(crate) fn close_seats(&self, ids: impl Iterator<Item = u64>) {
        lock(&self.seats).taken.extend(ids);
    }

    pub(crate) fn is_split(&self) -> bool {
        matches!(*lock(&self.obstacle), Some(Obstacle::Split(_)))
    }

    /// Whether a running founder may have files of ZooKeeper that it has not offered yet.
    pub(crate) fn awaits_files(&self, has_offered: impl Fn(u64) -> bool) -> bool {
        lock(&self.members).as_ref().is_none_or(|members| {
            members.iter().any(|(id, other)| other.has_files && !has_offered(*id))
        })
    }

    /// The hosts that the other members list. A newcomer's file may lack the leader's.
    pub(crate) fn hosts(&self) -> Vec<String> {
        let members = lock(&self.members);
        members.iter().flatten().flat_map(|(_, other)| other.hosts.iter().cloned()).collect()
    }
}

/// The step for which this process has restarted, if any.
pub fn pending_step() -> Option<Step> {
    serde_json::from_str(&std::env::var(STEP_VARIABLE).ok()?).ok()
}

/// This server's id and standing. A `claimant` gets its seat, unless the result lists that as taken.
pub(crate) fn standing(facts: &Facts, claimant: Option<u64>) -> (u64, Standing) {
    let status = facts.shared.log().status();
    let is_founder = !status.incarnation.is_newcomer();
    let log = status.log;
    let listed = facts.settings.ensemble().unwrap_or_default();
    let stored = Ensemble::of(&facts.shared.lock().server.state().tree);
    let cluster = Some(facts.file.cluster).filter(|cluster| *cluster != WAITING_CLUSTER);
    let mut seats = lock(&facts.placement.seats);

    // A seat is gone once the log has removed it, or names a disk for it.
    let is_gone =
        |id: &u64| log.members.member(NodeId(*id)).is_none_or(|seat| seat.contact.is_some());
    let gone = seats.founders.iter().copied().filter(|id| !log.members.is_empty() && is_gone(id));
    let gone = Vec::from_iter(gone.chain([facts.file.id]));
    seats.taken.extend(gone);
    let standing = Standing {
        cluster,
        log: Some(facts.file.engine.name().into()),
        voters: listed.voters().map(|id| node_id(id).0).collect(),
        has_data: log.commit.0 > 0 || log.last.0 > MAX_BLANK_ENTRIES,
        has_files: facts.has_old_data && (cluster.is_none() || is_founder),
        leader: log.leader.map(|leader| leader.0),
        hosts: stored.members.into_values().map(|server| server.host).collect(),
        seats: seats.clone(),
    };
    seats.taken.extend(claimant.filter(|id| standing.voters.contains(id)));
    (facts.file.id, standing)
}

/// Never returns.
pub(crate) async fn run(host: &Host, in_file: &Ensemble) {
    // The variable outlasts a restart after damage, which makes the node a newcomer.
    let (_, own) = standing(host, None);
    let is_newcomer = host.shared.log().status().incarnation.is_newcomer();
    if pending_step() == Some(Step::Found) && !own.has_data && !is_newcomer {
        lock(&host.placement.seats).founders = own.voters;
    }

    let (mut previous, mut changed_at) = (None, Instant::now());
    let mut with_files = SmallMap::new();
    loop {
        let is_serving = *host.mode.borrow() == Mode::Serving;
        sleep(if is_serving { INTERVAL } else { FIRST_INTERVAL }).await;
        let status = host.shared.log().status();
        let is_connected = |id: &u64| members::is_connected(&status, node_id(*id));
        let linked = status.peers.iter().filter(|peer| peer.version.is_some());
        host.placement.close_seats(linked.map(|peer| peer.node.0));

        // With `reconfig`, the file may still list servers that have moved, or serve another ensemble.
        let stored = Ensemble::of(&host.shared.lock().server.state().tree);
        let is_stored = host.settings.reconfig && !stored.members.is_empty();
        let listed = if is_stored { &stored } else { in_file };
        if is_serving && listed.members.keys().all(is_connected) {
            lock(&host.placement.obstacle).take();
            lock(&host.placement.members).take();
            continue;
        }

        let is_settled = matches!(host.shared.lock().server.state().origin(), Origin::Settled(_));
        let mut view = look(host, listed, None).await;
        if view.own.cluster.is_some() {
            lock(&host.placement.seats).learn(&view);
            let members = view.members_of(view.own.cluster).map(|(id, other)| (id, other.clone()));
            *lock(&host.placement.members) = Some(members.collect());
        } else if !view.own.has_files {
            bridge_restarts(&mut view, &mut with_files);
        }
        if previous.as_ref() != Some(&view) {
            changed_at = Instant::now();
        }
        let step = view.decide(changed_at.elapsed().as_millis() as u64, Sound);
        let step = rejoin_if_replaced(host, listed, &view).await.unwrap_or(step);
        previous = Some(view);

        report(host, step);
        host.placement.has_asked.fetch_or(is_settled, Relaxed);
        match step {
            Step::Stay | Step::Refuse(_) => {}
            Step::Enrol => members::enrol(host, listed).await,
            Step::TakeSeat(cluster) if !claim(host, listed, cluster).await => {}
            Step::Found | Step::TakeSeat(_) | Step::Join(_) | Step::Leave => restart(step).await,
        }
    }
}

/// The step of a founder's disk that returns after the server has joined without it. A leader admits
/// only newcomers, so [`give_up_if_replaced`] makes it one.
async fn rejoin_if_replaced(host: &Host, listed: &Ensemble, view: &View) -> Option<Step> {
    let cluster = view.own.cluster.filter(|_| !view.is_newcomer && !view.has_leader)?;
    let leader = view.members_of(Some(cluster)).find_map(|(_, other)| other.leader)?;
    let (_, server) = listed.members.iter().find(|(id, _)| node_id(**id).0 == leader)?;
    let log = status_of(&server.election_address(), &members::client_options(host)).await.ok()?.log;

    // A majority has committed the replacement, and so has every committed entry of this disk.
    let admitted = log.members.member(host.file.id())?.contact.as_ref()?.incarnation;
    (log.members_settled && admitted.is_newcomer()).then_some(Step::Join(cluster))
}

/// Sets the data in `dir` aside, if it is a founder's and this process has restarted to join its
/// `cluster` as a newcomer.
/// The error is a message for the operator. Nothing was deleted.
pub fn give_up_if_replaced(dir: &Path, cluster: u64) -> Result<(), ErrorMessage> {
    if pending_step() != Some(Step::Join(cluster)) {
        return Ok(());
    }
    let lock = Lock::take_existing(dir).map_err(ErrorMessage::new)?;
    if lock.read().map_err(ErrorMessage::new)?.is_some_and(|own| !own.incarnation.is_newcomer()) {
        repair::give_up(&lock, None).map_err(ErrorMessage::new)?;
    }
    Ok(())
}

/// Repeats the last answer of a waiting server with ZooKeeper's files, while that restarts as a founder.
fn bridge_restarts(view: &mut View, with_files: &mut SmallMap<u64, (Instant, Standing)>) {
    with_files.retain(|_, (seen_at, _)| seen_at.elapsed() < RESTART_TIME);
    for (id, answer) in &mut view.others {
        match (&*answer, with_files.get(id)) {
            (Answer::Runs(other), _) if other.has_files && other.cluster.is_none() => {
                with_files.insert(*id, (Instant::now(), other.clone()));
            }
            (Answer::Runs(_), _) => drop(with_files.remove(id)),
            (Answer::Down | Answer::Silent, Some((_, last))) => {
                *answer = Answer::Runs(last.clone());
            }
            (Answer::Down | Answer::Silent, None) => {}
        }
    }
}

/// Asks all other servers at once.
async fn look(host: &Host, listed: &Ensemble, claimed: Option<u64>) -> View {
    let request = match claimed {
        Some(cluster) => Request::post_json(SEAT, format!("[{cluster},{}]", host.file.id)),
        None => Request::get(STANDING),
    };
    let others = listed.members.iter().filter(|(id, _)| node_id(**id) != host.file.id());
    let answers = others.map(async |(id, server)| {
        let id = node_id(*id).0;
        let answer = timeout(ASK_TIMEOUT, ask(id, &server.election_address(), &request)).await;
        (id, answer.ok().flatten().unwrap_or(Answer::Silent))
    });
    let answers = join_all(answers).await;
    let mut others = SmallMap::new();
    others.extend(answers);

    // The own state is read last, so that a step rests on the newest one.
    let status = host.shared.log().status();
    let voters = listed.voters().map(|id| node_id(id).0).collect();
    View {
        id: host.file.id,
        own: Standing { voters, ..standing(host, None).1 },
        is_newcomer: status.incarnation.is_newcomer(),
        has_leader: status.log.leader.is_some() && status.log.members.contains(status.log.node),
        others,
    }
}

async fn ask(id: u64, address: &str, request: &Request) -> Option<Answer> {
    // Servers of other foundings must answer, because this question is how they are found.
    let connector = Connector::current().with_founding(|| None);
    let client = Client::new(connector, Timeouts::new(ASK_TIMEOUT, ASK_TIMEOUT));
    let Ok(response) = client.send(address, request).await else {
        let error = TcpStream::connect(address).await.err()?;
        return (error.kind() == ErrorKind::ConnectionRefused).then_some(Answer::Down);
    };
    if response.status().is_success() {
        let body = response.bytes(MAX_ANSWER_BYTES).await.ok()?;
        let (answering, standing): (u64, Standing) = serde_json::from_slice(&body).ok()?;
        return (answering == id).then_some(Answer::Runs(standing));
    }

    // A server that waits for a volume, or is damaged, must keep empty ones from founding a tree.
    let (ClusterId(cluster), _) = held_up(response.headers())?;
    let standing = Standing { cluster: Some(cluster), has_data: true, ..Standing::default() };
    (cluster != WAITING_CLUSTER).then_some(Answer::Runs(standing))
}

/// Claims this server's seat in `cluster`. Returns whether the answers grant it.
async fn claim(host: &Host, listed: &Ensemble, cluster: u64) -> bool {
    let view = look(host, listed, Some(cluster)).await;

    // A server that became a witness during the first round may have missed the claim.
    look(host, listed, Some(cluster)).await;
    view.decide(0, Sound) == Step::TakeSeat(cluster)
}

/// Returns only if the program cannot be started.
async fn restart(step: Step) {
    let what = match step {
        Step::Found => "founds a new ensemble, since a majority of the servers is empty",
        Step::TakeSeat(_) => "starts as one of the ensemble's first servers",
        Step::Join(_) => "joins the ensemble, and copies its data",
        _ => "has no data and no leader, and looks for its ensemble again",
    };
    tracing::info!("zookeeper: this server {what}");
    tracing::error!("zookeeper: cannot restart, and tries again: {}", exec(Some(step)));
    sleep(10 * INTERVAL).await;
}

/// Replaces this process by `serve`. Returns only if that fails.
pub(crate) fn exec(step: Option<Step>) -> io::Error {
    let mut command = match serve_command(step) {
        Ok(command) => command,
        Err(error) => return error,
    };
    synod_logging::finish();
    synod_runtime::private::restore_umask();
    let error = command.exec();
    synod_runtime::private::restrict_umask();
    error
}

pub(crate) fn serve_command(step: Option<Step>) -> io::Result<Command> {
    let config = std::env::var_os(CONFIG_VARIABLE)
        .ok_or_else(|| io::Error::other("start this server with `synod zookeeper serve`"))?;

    // The step for which this process has started must not be repeated.
    let mut command = Command::new(synod_io::process::own_program()?);
    command.args(["zookeeper", "serve", "--"]).arg(config).env_remove(STEP_VARIABLE);
    if let Some(step) = step {
        command
            .env(STEP_VARIABLE, serde_json::to_string(&step).expect("a step has a form in JSON"));
    }
    Ok(command)
}

/// Keeps the obstacle for `doctor`, and logs it once.
fn report(facts: &Facts, step: Step) {
    let obstacle = if let Step::Refuse(obstacle) = step { Some(obstacle) } else { None };
    let before = std::mem::replace(&mut *lock(&facts.placement.obstacle), obstacle);
    if let Some(obstacle) = obstacle.filter(|_| obstacle != before) {
        let (_, why, advice) = explain(facts, obstacle);
        tracing::warn!("zookeeper: this server does not serve: {why}; {advice}");
    }
}

/// The reason why this server cannot take its place, if there is one.
pub(crate) fn problem(facts: &Facts) -> Option<Problem> {
    let obstacle = (*lock(&facts.placement.obstacle))?;
    let (kind, why, advice) = explain(facts, obstacle);
    Some(Problem::error(kind, format!("node {} does not serve: {why}", facts.file.id), advice))
}

/// The reason why this server is no member yet, if it is none. Its node reports no problems then.
pub(crate) fn waits(facts: &Facts) -> Option<Problem> {
    if !facts.shared.log().status().log.members.is_empty() {
        return None;
    }
    let (why, advice) = match facts.file.cluster {
        WAITING_CLUSTER => (
            "it is empty, and the answers of the other servers allow no step yet",
            "ask again in 10 s; if this remains, start all listed servers, and run `synod doctor` on them",
        ),
        _ => (
            "it is empty, and the leader has not admitted it yet",
            "ask again in 10 s; if this remains, add its line to all files and restart the other servers \
             one at a time, or use `reconfig -add`",
        ),
    };
    let what = format!("node {} does not serve: {why}", facts.file.id);
    Some(problem(facts).unwrap_or_else(|| Problem::error("awaits_servers", what, advice)))
}

/// The kind of a problem, its description, and the advice.
fn explain(facts: &Facts, obstacle: Obstacle) -> (&'static str, String, &'static str) {
    match obstacle {
        Obstacle::TooFew => (
            "awaits_servers",
            "it is empty, and reaches neither a server with data nor a majority of empty ones"
                .into(),
            "start the other servers, and open their election ports to this one",
        ),
        Obstacle::NoMajority => (
            "no_majority",
            "no majority of the ensemble's voters runs with its data".into(),
            "start the voters that have their data. If those are lost for good: stop all servers, run \
             `synod recover dataDir/synod --accept-data-loss` on one with data, remove dataDir/synod on \
             the others, and start all, that one first",
        ),
        Obstacle::OtherLog(id) => (
            "other_log",
            format!("it is set to run {}, and server {id} runs another log", facts.file.engine),
            "give all servers the same synod.engine; an ensemble keeps the log that it was founded with",
        ),
        Obstacle::OtherVoters(id) => (
            "other_voters",
            format!("server {id} lists other voters"),
            "give all servers of a new ensemble the same lines server.N, and restart them",
        ),
        Obstacle::Split(id) => (
            "split",
            format!("server {id} has founded another cluster, or joined one, with another tree"),
            "choose the tree to keep; stop the servers of the other one, move their dataDir/synod away, \
             and start them while this tree's servers run",
        ),
    }
}
