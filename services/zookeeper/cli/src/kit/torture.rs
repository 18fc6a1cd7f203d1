//! `synod torture zookeeper`: the simulator's calls and model, with real sessions on real nodes.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use synod_error::ErrorMessage;
use synod_harness::workload::{Calls, Live, Outcome, Server, Workload};
use synod_kit::torture::{
    self, Checked, Driver, NextRound, Pending, Service, Subject, Verdict, keep_violation,
};
use synod_sim::Rng;
use synod_tls::Connector;
use synod_zookeeper_client::{Client, Error, Options, Request, Response, Unanswered, status};
use synod_zookeeper_sim::history::{self, Answer, Call, EPHEMERALS_END, Reply};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

pub(super) static TORTURE: Subject = Subject {
    tenant: Some(&super::tenant::TENANT),
    ..Subject::new("zookeeper", "ZooKeeper's protocol, with sessions that move and expire", || {
        Box::new(Run)
    })
};

/// The shortest timeout that servers grant, so that faults make sessions expire.
const SESSION_TIMEOUT: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Mean number of calls after which a client crashes, and leaves its session behind.
const CALLS_PER_CRASH: u64 = 500;

struct Run;

impl Driver for Run {
    fn round<'a>(
        &self,
        round: &'a NextRound<'a>,
    ) -> Pending<'a, torture::Result<torture::Outcome>> {
        let root = format!("/{}", round.name.replace('/', "-"));
        round.run(Tree { root, keys: round.keys })
    }
}

struct Tree {
    root: String,
    keys: u64,
}

/// A client's current session.
pub(crate) struct Connection {
    nodes: Vec<String>,
    number: u64,
    session: Mutex<Option<Client>>,
}

impl Connection {
    fn new(servers: &[Server], number: u64) -> Self {
        let nodes = servers.iter().map(|server| server.http.as_ref().unwrap_or(&server.client));
        Self { nodes: nodes.cloned().collect(), number, session: Mutex::default() }
    }

    /// Opens a session. The servers are looked up each time, because the members change.
    async fn open(&self) -> Result<Client, ErrorMessage> {
        let status = status(&self.nodes, &Connector::current()).await.map_err(ErrorMessage::new)?;
        let mut servers = status.addresses();
        let first = (self.number as usize)
            .checked_rem(servers.len())
            .ok_or("no node has a port for clients")?;
        servers.rotate_left(first);
        let client = Client::new(
            servers,
            Options { session_timeout: SESSION_TIMEOUT, ..Options::default() },
        );
        client.send(&Request::Ping).await.map_err(ErrorMessage::new)?;
        Ok(client)
    }

    /// Makes a request in a session of its own, until that succeeds.
    async fn insist(
        &self,
        request: &Request<'_>,
        deadline: Instant,
    ) -> Result<Response, ErrorMessage> {
        loop {
            let attempt = async {
                let client = self.open().await?;
                let result = client.call(request).await;
                client.close().await;
                match result {
                    Err(Error::NodeExists) => Ok(Response::Empty),
                    result => result.map_err(ErrorMessage::new),
                }
            };
            match attempt.await {
                Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                result => return result,
            }
        }
    }
}

impl Workload for Tree {
    type Call = Call;
    type Answer = Answer;
    /// The client's number, and the number of its calls.
    type Client = (u64, u64);

    fn client(&self, number: u64) -> (u64, u64) {
        (number, 0)
    }

    fn draw(&self, (number, calls): &mut (u64, u64), rng: &mut Rng) -> Call {
        *calls += 1;
        Call::draw(rng, self.keys, *number << 32 | *calls)
    }

    fn is_read(&self, call: &Call) -> bool {
        matches!(call, Call::Get(_) | Call::Owners)
    }

    fn is_stored(&self, call: &Call, answer: &Answer) -> bool {
        matches!((call, &answer.reply), (Call::Set { .. }, Reply::Version(_)))
    }

    fn kind(&self, call: &Call) -> &'static str {
        match call {
            Call::Set { .. } => "set",
            Call::Get(_) => "get",
            Call::Sync => "sync",
            Call::Claim => "create",
            Call::Owners => "list",
            Call::Close => "close",
        }
    }
}

impl Live for Tree {
    type Connection = Connection;

    async fn connect(&self, servers: &[Server], number: u64) -> Result<Connection, String> {
        Ok(Connection::new(servers, number))
    }

    async fn call(&self, connection: &Connection, call: &Call) -> Outcome<Answer> {
        let mut slot = connection.session.lock().await;
        let client = match slot
            .take()
            .filter(|_| !synod_io::random::u64().is_multiple_of(CALLS_PER_CRASH))
        {
            Some(client) => client,
            None => match connection.open().await {
                Ok(client) => client,
                Err(why) => return Outcome::NotDone(why.into()),
            },
        };
        let session = client.session();
        let (path, data) = call.operands(&self.root, session);
        let (outcome, has_ended) = match client.send(&call.with(&path, &data)).await {
            Ok(answer) => {
                let answer = call.answer(session, answer.zxid, &answer.events, answer.result);
                let is_closed = *call == Call::Close && answer.reply == Reply::Done;
                (Outcome::Done(answer), is_closed)
            }
            Err(Unanswered::Ended(error)) => {
                let reply = if error == Error::SessionExpired {
                    Reply::Expired
                } else {
                    Reply::Unexpected(error.to_string())
                };
                (Outcome::Done(Answer { session, zxid: 0, events: Vec::new(), reply }), true)
            }
            Err(why @ Unanswered::Lost) => (Outcome::Unknown(why.to_string()), false),
            // All servers that the session knows may have been replaced.
            Err(Unanswered::NotSent(why)) => (Outcome::NotDone(why), true),
        };
        *slot = Some(client).filter(|_| !has_ended);
        outcome
    }
}

impl Service for Tree {
    fn is_served(&self, _: &Call, answer: &Answer) -> bool {
        !matches!(answer.reply, Reply::Refused | Reply::Expired)
    }

    async fn begin(&self, servers: &[Server]) -> Result<(), String> {
        let keys = (0..self.keys).map(|key| format!("{}/{key}", self.root));
        let paths = Vec::from_iter(
            [self.root.clone(), format!("{}/owners", self.root)].into_iter().chain(keys),
        );
        let parts = paths.iter().map(|path| Request::create(path, &[0; 8], 0));
        Connection::new(servers, 0)
            .insist(&Request::Multi(parts.collect()), Instant::now() + START_TIMEOUT)
            .await?;
        Ok(())
    }

    /// A new session has every acknowledged write, so these reads would show a lost one.
    fn final_call(&self, (_, calls): &mut (u64, u64)) -> Option<Call> {
        *calls += 1;
        match *calls - 1 {
            0 => Some(Call::Sync),
            step => (step <= self.keys).then(|| Call::Get(step - 1)),
        }
    }

    /// Once all clients are gone, their ephemeral nodes must go too.
    async fn inspect(
        &self,
        servers: &[Server],
        connections: &[Arc<Connection>],
        within: Duration,
    ) -> Result<(), Verdict> {
        for connection in connections {
            connection.session.lock().await.take();
        }
        let (path, deadline) =
            (format!("{}/owners", self.root), Instant::now() + within.max(3 * SESSION_TIMEOUT));
        let (observer, list) = (Connection::new(servers, 0), Call::Owners.with(&path, &[]));
        loop {
            match observer
                .insist(&list, deadline)
                .await
                .map_err(|why| Verdict::Stalled(why.into()))?
            {
                Response::Names(owners, _) if owners.is_empty() => return Ok(()),
                left if Instant::now() > deadline => {
                    return Err(Verdict::Violation(format!("{EPHEMERALS_END}: {left:?}")));
                }
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }

    async fn clean(&self, connection: &Connection) {
        let keys = (0..self.keys).map(|key| format!("{}/{key}", self.root));
        let paths =
            Vec::from_iter(keys.chain([format!("{}/owners", self.root), self.root.clone()]));
        let parts = paths.iter().map(|path| Request::Delete { path, version: -1 });
        // Nodes that remain only take memory: the next round has another root.
        connection.insist(&Request::Multi(parts.collect()), Instant::now()).await.ok();
    }

    fn check(&self, mut calls: Calls<Self>, kept: &Path) -> Checked {
        calls.sort_by_key(|call| call.invoked);
        Checked::new(&calls, keep_violation(history::check(&calls), &calls, kept))
    }
}
