//! A replicated service of your own: three nodes hand out tickets, each number once, and a client finds the
//! leader by itself. The guide explains it: `docs/use/rust.md`.
//!
//! Run it with `cargo run --package synod-runtime --example embed`.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Index, Outcome, Refusal, RestoreError, StateMachine};
use synod_engine::{ClusterId, NodeId};
use synod_raft::{Config, Raft};
use synod_runtime::{Handle, Node, NodeConfig, Oneshot, start};
use tokio::net::UdpSocket;
use tokio::time::{sleep, timeout};

/// The replicated state: the last request of each client, and the ticket that it got.
#[derive(Clone, Default)]
struct Tickets {
    last: u64,
    given: BTreeMap<u64, (u64, u64)>,
}

impl StateMachine for Tickets {
    type Response = Option<u64>;
    type Query = ();
    type Answer = u64;
    type Frozen = Self;

    /// A command is `CLIENT REQUEST`, two numbers. A repeated command gets the same ticket again.
    fn apply(&mut self, _: Index, command: &[u8]) -> Option<u64> {
        let (client, request) = std::str::from_utf8(command).ok()?.split_once(' ')?;
        let (client, request) = (client.parse().ok()?, request.parse().ok()?);
        let given = self.given.entry(client).or_default();
        if request > given.0 {
            self.last += 1;
            *given = (request, self.last);
        }
        (request == given.0).then_some(given.1)
    }

    fn read(&self, (): &()) -> u64 {
        self.last
    }

    /// Commands wait during this call. A large state should use persistent maps, whose clones are cheap.
    fn freeze(&self) -> Self {
        self.clone()
    }

    fn chunks(frozen: &Self) -> impl Iterator<Item = Bytes> {
        let numbers =
            frozen.given.iter().map(|(client, (request, ticket))| [client, request, ticket]);
        numbers.map(|numbers| numbers.map(|number| number.to_le_bytes()).concat().into())
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        let mut tickets = Self::default();
        for chunk in chunks {
            let numbers = chunk.as_chunks().0.iter().map(|bytes| u64::from_le_bytes(*bytes));
            let [client, request, ticket] = numbers.collect::<Vec<_>>()[..] else {
                return Err(RestoreError("a ticket has three numbers".into()));
            };
            tickets.given.insert(client, (request, ticket));
            tickets.last = tickets.last.max(ticket);
        }
        Ok(tickets)
    }
}

type Service = Node<Tickets, Oneshot<Tickets>>;

/// Starts one node of the group, with its own directory.
fn start_node(
    node: NodeId,
    peers: &BTreeMap<NodeId, SocketAddr>,
    dir: &str,
) -> Result<Service, Box<dyn Error>> {
    let config = NodeConfig::new(node, ClusterId(7), dir, peers[&node], peers.clone());
    let raft = |_: &_| Config::new(node, peers.keys().copied());
    Ok(start::<Raft, _, _>(&config, raft, Tickets::default())?)
}

/// Receives requests at a node, and replies with the outcome of each.
async fn serve(
    socket: Arc<UdpSocket>,
    tickets: Handle<Tickets, Oneshot<Tickets>>,
) -> io::Result<()> {
    let mut request = [0; 64];
    loop {
        let (length, client) = socket.recv_from(&mut request).await?;
        let (request, socket, tickets) =
            (request[..length].to_vec(), socket.clone(), tickets.clone());
        tokio::spawn(async move {
            let reply = match tickets.write(request.clone()).await {
                Outcome::Done(Some(ticket)) => format!("ticket {ticket}"),
                Outcome::Done(None) => "no request".into(),
                Outcome::Refused(Refusal::NotLeader { leader: Some(leader) }) => {
                    format!("ask {}", leader.0)
                }
                // The command had no effect. A retry may succeed, here or at another node.
                Outcome::Refused(_) => "later".into(),
                // The command may still take effect. Without a reply, the client retries.
                Outcome::Unknown => return,
            };
            let answer = [&request[..], b": ", reply.as_bytes()].concat();
            socket.send_to(&answer, client).await.ok();
        });
    }
}

/// A client that requests one ticket at a time.
struct Client {
    id: u64,
    requests: u64,
    nodes: BTreeMap<NodeId, SocketAddr>,
    target: NodeId,
    socket: UdpSocket,
}

impl Client {
    /// Requests a ticket. Retries use the same number, so lost messages cannot cause a second ticket.
    async fn ticket(&mut self) -> io::Result<u64> {
        self.requests += 1;
        let request = format!("{} {}", self.id, self.requests);
        loop {
            match self.ask(&request).await?.split_once(' ') {
                Some(("ticket", ticket)) => return ticket.parse().map_err(io::Error::other),
                Some(("ask", node)) => {
                    self.target = NodeId(node.parse().map_err(io::Error::other)?);
                }
                // The node is silent or knows no leader. Try the next one.
                _ => self.target = self.next(),
            }
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Sends the request once. Returns the reply, or an empty string after a timeout.
    async fn ask(&self, request: &str) -> io::Result<String> {
        self.socket.send_to(request.as_bytes(), self.nodes[&self.target]).await?;
        let mut answer = [0; 128];
        let received = timeout(Duration::from_millis(300), self.socket.recv(&mut answer)).await;
        let Ok(length) = received else { return Ok(String::new()) };
        let answer = String::from_utf8_lossy(&answer[..length?]);
        // Ignore a late reply to an earlier request.
        let reply = answer.strip_prefix(request).and_then(|rest| rest.strip_prefix(": "));
        Ok(reply.unwrap_or_default().to_owned())
    }

    fn next(&self) -> NodeId {
        let mut after = self.nodes.keys().filter(|node| **node > self.target);
        *after.next().or(self.nodes.keys().next()).expect("there are nodes")
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let ids = [NodeId(1), NodeId(2), NodeId(3)];
    let ports = ids.map(|_| TcpListener::bind("127.0.0.1:0").expect("a port is free"));
    let peers =
        ids.into_iter().zip(ports.map(|port| port.local_addr().expect("it is bound"))).collect();
    let (mut running, mut nodes) = (BTreeMap::new(), BTreeMap::new());
    for id in ids {
        let node = start_node(id, &peers, &format!("{}/{id}", dir.path().display()))?;
        let socket = Arc::new(UdpSocket::bind("127.0.0.1:0").await?);
        nodes.insert(id, socket.local_addr()?);
        tokio::spawn(serve(socket, node.handle()));
        running.insert(id, node);
    }
    let socket = UdpSocket::bind("127.0.0.1:0").await?;
    let mut client = Client { id: 1, requests: 0, nodes, target: NodeId(1), socket };
    for ticket in 1..=3 {
        assert_eq!(client.ticket().await?, ticket);
    }
    println!("three tickets from node {}, which stops now", client.target);
    running.remove(&client.target).expect("it runs").shutdown().await;
    for ticket in 4..=6 {
        assert_eq!(client.ticket().await?, ticket);
    }
    println!("three more from node {}", client.target);
    Ok(())
}
