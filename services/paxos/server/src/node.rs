//! A node: its engine, and the server for console requests.

use std::net::SocketAddr;
use std::sync::Arc;

use synod_engine::NodeId;
use synod_net::control::{Channel, check_user};
use synod_paxos::basic::{Paxos, Request, Value};
use synod_runtime::{Endpoints, Reserved, StartError, StopReason, solo};
use synod_tls::PlainAccess;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::config::{Config, Error, group};
use crate::console::{Answer, PROTOCOL, Question, Status, read_question};
use crate::observer::{Observer, Subscribers};
use crate::seen::{Seen, What};

/// Maximum number of concurrent console connections. Further clients wait.
const MAX_CONNECTIONS: usize = 64;

type Running = solo::Node<Paxos>;

/// A running node. It serves console requests until this value is dropped.
pub struct Node {
    running: Arc<Running>,
    /// The tasks that serve the console, one for each address.
    serving: Vec<JoinHandle<()>>,
}

impl Node {
    /// Starts a node within a Tokio runtime. The returned receiver gets the node's events from its
    /// first step on, and is closed if it falls far behind.
    /// Fails with [`Error`]; nothing was changed then.
    pub async fn start(config: &Config) -> Result<(Self, mpsc::Receiver<Seen>), Error> {
        let (node, address) = (NodeId(config.id), config.peers.address(config.id)?);
        let engine = config.engine();
        engine.check()?;
        let own = config.peers.own_addresses(config.id)?;
        own.iter().try_for_each(check_listen)?;
        let consoles = own.bind(listen);
        let consoles = consoles.map_err(|(address, error)| Error::Listen { address, error })?;
        let endpoints = Endpoints::fixed_group(config.peers.names.clone());
        let peers = config.peers.addresses.clone();
        let alone = solo::Config::new(node, group(&engine), &config.dir, address, peers);
        let subscribers = Arc::new(Subscribers::default());
        let seen = subscribers.listen();
        let observer = Observer::new(config.id, subscribers.clone());
        let running = solo::start_at::<Paxos, _>(&alone, &endpoints, |_| engine, observer)?;
        let running = Arc::new(running);
        let spawn =
            |console| synod_io::task::spawn(serve(console, running.clone(), subscribers.clone()));
        let serving = consoles.into_iter().map(spawn).collect();
        Ok((Self { running, serving }, seen))
    }

    /// Waits until the node stops by itself, and returns the reason.
    pub async fn stopped(&self) -> StopReason {
        self.running.stopped().await
    }

    /// Stops the node.
    pub async fn shutdown(&self) -> StopReason {
        self.running.shutdown().await
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.serving.iter().for_each(JoinHandle::abort);
    }
}

fn check_listen(address: SocketAddr) -> Result<(), StartError> {
    let safe_way = "this tool has no key, so use `synod init` for a cluster with TLS";
    let checked = PlainAccess::current().check_listen(address, safe_way);
    checked.map_err(|why| StartError::Limits(format!("{why}; nothing was changed")))
}

fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    let listener = Reserved::take(address)?.listen()?;
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

/// Accepts and serves console connections.
async fn serve(console: TcpListener, node: Arc<Running>, subscribers: Arc<Subscribers>) {
    synod_net::serve(console, MAX_CONNECTIONS, |stream| {
        let (node, subscribers) = (node.clone(), subscribers.clone());
        // An error only means that the client is gone.
        async move { serve_client(stream, &node, &subscribers).await }
    })
    .await;
}

async fn serve_client(
    stream: TcpStream,
    node: &Running,
    subscribers: &Subscribers,
) -> std::io::Result<()> {
    let admitted = check_user(&stream, "it");
    let mut channel = Channel::new(stream, PROTOCOL);
    let question = read_question(&mut channel).await?;
    if let Err(refusal) = admitted {
        return channel.send(&Answer::Refused(refusal.to_string())).await;
    }

    match question {
        Ok(Question::Propose(value)) => propose(channel, node, subscribers, value).await,
        Ok(Question::Status) => {
            let answer = match subscribers.view() {
                Some(view) => Answer::Status(Status {
                    words: view.to_string(),
                    chosen: view.chosen,
                    promised: view.promised,
                    accepted: view.accepted,
                }),
                None => Answer::Refused("the node is starting; try again".into()),
            };
            channel.send(&answer).await
        }
        Err(why) => channel.send(&Answer::Refused(why.into())).await,
    }
}

/// Proposes a value, and streams the node's events until the request is answered.
async fn propose(
    mut channel: Channel<TcpStream>,
    node: &Running,
    subscribers: &Subscribers,
    value: Value,
) -> std::io::Result<()> {
    let token = subscribers.token();
    let mut listener = subscribers.listen();
    if let Err(busy) = node.request(token, Request::Propose(value)) {
        return channel.send(&Answer::Refused(busy.to_string())).await;
    }
    let answer = loop {
        let seen = tokio::select! {
            seen = listener.recv() => seen,
            () = channel.closed() => break None,
        };
        let Some(seen) = seen else {
            break Some(Answer::Refused("the client fell too far behind the node's events; the value may still be chosen; try again".into()));
        };
        let last = match &seen.what {
            What::Chosen { value, own } if own.contains(&token.0) => {
                Some(Answer::Chosen(value.clone()))
            }
            What::Refused { token: refused, why } if *refused == token.0 => {
                Some(Answer::Refused(why.clone()))
            }
            _ => None,
        };
        channel.send(&Answer::Seen(seen)).await?;
        if last.is_some() {
            break last;
        }
    };
    match answer {
        Some(answer) => channel.send(&answer).await,
        // The client is gone, but the value may still be chosen. If the node is too busy to take
        // the cancellation, the request stays pending, which is harmless.
        None => {
            node.cancel(token).ok();
            Ok(())
        }
    }
}
