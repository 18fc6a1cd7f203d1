//! Runs the agreement on a founding id. Each request has a connection of its own to the peer port,
//! because a pending node has no links.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use synod_engine::{NodeId, Random, SmallMap};
use synod_founding::{Answer, Regard, Request, Stage, State, Step};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::links;
use crate::transport::Net;
use crate::transport::handshake::{self, Failure, Hello, Refusal};
use crate::transport::names::Names;

/// Time for which a new node waits for silent peers. After a power cut, an empty node is up before
/// one that has a log to replay.
const GRACE: Duration = Duration::from_secs(3);
/// Bounds of the pause between attempts, which grows with the time since the start.
const MIN_PAUSE_MS: u64 = 20;
const MAX_PAUSE_MS: u64 = 500;

/// The name lookups of each peer. They outlast an attempt, because a lookup may take longer.
type Lookups = SmallMap<NodeId, Names>;

/// Starts the agreement on `runtime`, before the core runs.
/// Fails if the node is the only voter, and cannot found its cluster.
pub(crate) fn start(net: &Arc<Net>, runtime: &Runtime) -> io::Result<()> {
    if !net.founding.is_enabled() {
        return Ok(());
    }

    // The logs of a sole voter commit without links, so they must not start before it has an id.
    if net.founding.is_pending() && voters(net) == [net.me] {
        // The caller's thread may belong to another runtime.
        let found = || runtime.block_on(attempt(net, &mut Lookups::new(), Instant::now()));
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().spawn_scoped(scope, found)?;
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?;
        if let Some(obstacle) = net.founding.obstacle() {
            return Err(io::Error::other(obstacle));
        }
        assert!(!net.founding.is_pending(), "a sole voter is a majority");
    }

    let _guard = runtime.enter();
    synod_io::task::spawn(run(net.clone()));
    Ok(())
}

/// Makes attempts until the node has an id, and then announces it on the open links.
async fn run(net: Arc<Net>) {
    let start = Instant::now();
    let mut random = Random::new(synod_io::random::u64());
    let mut lookups = Lookups::new();
    let mut logged = None;
    while net.founding.id().is_none() {
        let trouble = match attempt(&net, &mut lookups, start + GRACE).await {
            // A late founder also meets an existing cluster, and is linked to it a moment later.
            Ok(()) => net.founding.obstacle().filter(|_| start.elapsed() >= GRACE),
            Err(error) => Some(format!("the founding cannot be stored: {error}")),
        };
        if let Some(what) = trouble.as_ref().filter(|_| trouble != logged) {
            warn!("{what}");
        }
        logged = trouble;

        // The pause is random, so that proposers do not keep overtaking each other.
        let pause_ms = (start.elapsed().as_millis() as u64 / 10).clamp(MIN_PAUSE_MS, MAX_PAUSE_MS);
        sleep(Duration::from_millis(random.between(pause_ms / 2, 2 * pause_ms))).await;
    }
    links::announce(&net);
}

/// The nodes that choose the id. Empty while a member of an unnamed cluster is absent.
fn voters(net: &Net) -> Vec<NodeId> {
    if net.founding.is_pending() {
        return net.founding.0.members.quorum().iter().collect();
    }

    // A joining node passes through old memberships, which are not its to speak for.
    let members = net.admissions.members_with(net.me, net.identity.incarnation);
    let is_present = |node: &NodeId| {
        *node == net.me || net.peers.get(*node).is_some_and(|peer| peer.outbox.is_open())
    };
    if members.iter().all(is_present) { members } else { Vec::new() }
}

/// Surveys the peers, and proposes an id if their answers allow it.
async fn attempt(net: &Arc<Net>, lookups: &mut Lookups, grace_end: Instant) -> io::Result<()> {
    let founding = &net.founding;
    let stage = founding.stage();
    let voters = voters(net);
    if voters.is_empty() {
        return Ok(());
    }

    let mut listed = BTreeSet::from_iter(voters.iter().copied());
    if stage == Stage::Pending {
        listed.extend(founding.0.members.iter().map(|member| member.node));
        listed.extend(net.peers.configured());
    }
    listed.remove(&net.me);

    let is_overdue = Instant::now() >= grace_end;
    let mut request = Request::Survey;
    let mut answers = ask_all(net, lookups, stage, request, listed.iter().copied()).await;
    let is_complete = is_overdue || answers.len() == listed.len();
    loop {
        let me = net.me;
        let voters = voters.clone();
        let step = founding.update(move |founder| {
            // A link may have advanced the stage, and the new stage has other voters.
            if founder.state.stage != stage {
                return Step::End;
            }
            if request == Request::Survey {
                founder.surveyed(&answers, is_complete);
            }
            answers.insert(me, founder.answer(stage, request));
            founder.count(request, &answers, &voters, synod_io::random::u64())
        });
        let Step::Ask(next, nodes) = step.await? else { return Ok(()) };
        request = next;
        answers =
            ask_all(net, lookups, stage, request, nodes.into_iter().filter(|node| *node != me))
                .await;
    }
}

/// The answers that arrive in time.
async fn ask_all(
    net: &Arc<Net>,
    lookups: &mut Lookups,
    stage: Stage,
    request: Request,
    peers: impl Iterator<Item = NodeId>,
) -> SmallMap<NodeId, Answer> {
    let mut calls = JoinSet::new();
    for peer in peers {
        let net = net.clone();
        let mut names = lookups.remove(&peer).unwrap_or_else(|| Names::new(net.resolver.clone()));
        calls
            .spawn(async move { (peer, ask(&net, &mut names, peer, stage, request).await, names) });
    }

    let mut answers = SmallMap::new();
    while let Some(Ok((peer, answer, names))) = calls.join_next().await {
        answers.extend(answer.map(|answer| (peer, answer)));
        lookups.insert(peer, names);
    }
    answers
}

/// Asks at all addresses of `peer`. A repeated request changes nothing.
async fn ask(
    net: &Arc<Net>,
    names: &mut Names,
    peer: NodeId,
    stage: Stage,
    request: Request,
) -> Option<Answer> {
    let hosts = net.contacts.addresses(peer, &net.peers.addresses(peer));
    let time = net.handshake_timeout();
    let (addresses, _) = names.find(&hosts, time).await;

    // A vote waits for syncs, which may take longer than a handshake.
    let time = if request == Request::Survey { time } else { 10 * time };
    let call = |address: SocketAddr| {
        let net = net.clone();
        timeout(time, async move { handshake::ask(&net, peer, address, stage, request).await })
    };
    let mut calls = JoinSet::from_iter(addresses.into_iter().map(call));
    while let Some(called) = calls.join_next().await {
        match called {
            Ok(Ok(Ok(answer))) => return Some(answer),
            // A peer of another release may have data, so no cluster is founded beside it.
            Ok(Ok(Err(Failure::Refused(Refusal::Version { .. })))) => {
                return Some(Answer::State(State::new(Stage::Unnamed)));
            }
            // The task that dials the link logs why the peer is unreachable.
            _ => {}
        }
    }
    None
}

/// Answers the request in `hello`, from a node at the stage `proposer`.
pub(crate) async fn answer(
    net: &Net,
    hello: Hello,
    proposer: Stage,
    request: Request,
) -> io::Result<Answer> {
    let stage = net.founding.stage();
    let is_joining =
        stage == Stage::Unnamed && net.admissions.regard(hello.from) == Regard::Unknown;
    let is_foreign = hello.cluster != net.identity.cluster;
    if is_joining || is_foreign && stage == Stage::Pending {
        return Ok(Answer::Abstains);
    }

    match stage {
        _ if is_foreign => Ok(Answer::OtherCluster),
        // This answer prevents a second founding, so it must not wait for a slow disk.
        Stage::Founded(_) => Ok(Answer::State(State::new(stage))),
        Stage::Pending | Stage::Unnamed => {
            net.founding.update(move |founder| founder.answer(proposer, request)).await
        }
    }
}
