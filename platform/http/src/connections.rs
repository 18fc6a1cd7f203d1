//! Tests whether this node can reach the ports of the other members, of their services, and of the
//! services' processes outside the members. `doctor` repeats the test for the ports of clients.
//!
//! Nodes use the client port to change the cluster's state, and the HTTP port to forward requests,
//! copy chunks and run tasks. The peer port needs no probe: `/status` shows its sessions.

use std::io::ErrorKind;
use std::time::Duration;

use futures_util::future::{join, join_all};
use futures_util::stream::{self, StreamExt};
use serde::{Deserialize, Serialize};
use synod_net::http::{Client, Request, Timeouts};
use synod_tls::Connector;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::ports::AnnouncedPort;
use crate::services::Services;
use crate::status::Member;

/// Long enough for TCP to repeat one lost handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);
const MAX_PAGE_BYTES: usize = 1 << 20;
/// Maximum number of concurrent probes outside the members, where there can be thousands of ports.
const MAX_OUTSIDE_PROBES: usize = 256;

/// A port to which no connection could be made.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Unreachable {
    /// The other member, or 0 for a process outside the members.
    pub node: u64,
    /// The name of the port: `client`, `http`, or that of an [`AnnouncedPort`].
    pub port: String,
    /// The address that was dialled.
    pub address: String,
    /// The system's error.
    pub error: String,
    /// Whether the nodes themselves work without this port.
    #[serde(default)]
    pub only_for_clients: bool,
    /// Whether the port belongs to a process outside the members, which `port` then names.
    #[serde(default)]
    pub is_outside: bool,
    /// Whether the port answers, but its TLS is refused.
    #[serde(default)]
    pub is_refused: bool,
}

/// A port, and the member that has it. `None` stands for a process outside the members.
pub type PublishedPort = (Option<u64>, AnnouncedPort);

pub(crate) async fn probe_connections(
    others: Vec<Member>,
    services: &Services,
) -> Vec<Unreachable> {
    let members = join_all(others.into_iter().map(probe_member));
    let outside = async { probe_ports(outside_ports(services).await).await };
    let (members, outside) = join(members, outside).await;
    members.into_iter().flatten().chain(outside).collect()
}

/// The ports of this node, and those outside the members that it knows, to which clients connect.
pub(crate) async fn ports_for_clients(
    own: Option<Member>,
    services: &Services,
) -> Vec<PublishedPort> {
    let mut ports = outside_ports(services).await;
    if let Some(Member { node, client, http, ports: of_services, .. }) = own {
        let shared = [("client", client), ("http", http)].into_iter();
        let shared = shared.filter_map(|(name, address)| {
            Some(AnnouncedPort::for_nodes(name, address?).also_for_clients().with_tls())
        });
        ports.extend(shared.chain(of_services).map(|port| (Some(node), port)));
    }
    ports.retain(|(_, port)| port.has_clients);
    ports
}

async fn outside_ports(services: &Services) -> Vec<PublishedPort> {
    // A service that does not answer is reported by the check of its health.
    let lists = Vec::from_iter(
        services.present().map(|hosted| timeout(CONNECT_TIMEOUT, hosted.lifecycle.outside_ports())),
    );
    let lists = join_all(lists).await;
    lists.into_iter().flatten().flatten().map(|port| (None, port)).collect()
}

/// Connects to each address once, with the current connector's TLS. Returns the failures.
pub async fn probe_ports(mut ports: Vec<PublishedPort>) -> Vec<Unreachable> {
    ports.sort_by(|(_, one), (_, other)| one.address.cmp(&other.address));
    ports.dedup_by(|(_, one), (_, other)| one.address == other.address);

    // Behind a firewall every probe takes its whole timeout. The first findings then suffice.
    let deadline = sleep(2 * CONNECT_TIMEOUT);
    let probes = Vec::from_iter(ports.into_iter().map(|(member, port)| probe(member, port)));
    let results = stream::iter(probes).buffer_unordered(MAX_OUTSIDE_PROBES);
    let results: Vec<_> = results.take_until(deadline).collect().await;
    results.into_iter().flatten().collect()
}

async fn probe_member(Member { node, client, http, .. }: Member) -> Vec<Unreachable> {
    let mut ports =
        Vec::from_iter(client.map(|address| AnnouncedPort::for_nodes("client", address)));
    if let Some(address) = http {
        // If this request fails, the probe of the HTTP port or the check of the members reports why.
        let announced = timeout(CONNECT_TIMEOUT, announced_at(&address)).await;
        ports.push(AnnouncedPort::for_nodes("http", address));
        ports.extend(announced.ok().flatten().unwrap_or_default());
    }
    join_all(ports.into_iter().map(|port| probe(Some(node), port)))
        .await
        .into_iter()
        .flatten()
        .collect()
}

/// The ports that the node at `address` lists in its own entry of `/members`.
async fn announced_at(address: &str) -> Option<Vec<AnnouncedPort>> {
    let client = Client::new(Connector::current(), Timeouts::new(CONNECT_TIMEOUT, CONNECT_TIMEOUT));
    let response = client.send(address, &Request::get("/members")).await.ok()?;
    let page = response.bytes(MAX_PAGE_BYTES).await.ok()?;
    let members: Vec<Member> = serde_json::from_slice(&page).ok()?;
    Some(members.into_iter().flat_map(|member| member.ports).collect())
}

async fn probe(member: Option<u64>, port: AnnouncedPort) -> Option<Unreachable> {
    let AnnouncedPort { name, address, only_for_clients, has_tls, .. } = port;
    let target = synod_tls::address::resolvable(&address).into_owned();
    let (error, is_refused) = match timeout(CONNECT_TIMEOUT, TcpStream::connect(target)).await {
        Ok(Ok(_)) if has_tls => (tls_refusal(&address).await?, true),
        Ok(connected) => (connected.err()?.to_string(), false),
        Err(_) => ("the connection timed out".to_owned(), false),
    };
    Some(Unreachable {
        node: member.unwrap_or(0),
        port: name,
        address,
        error,
        only_for_clients,
        is_outside: member.is_none(),
        is_refused,
    })
}

/// The reason why the TLS of a port is refused. A slow handshake is none, as other checks report a busy process.
async fn tls_refusal(address: &str) -> Option<String> {
    let connector = Connector::current();
    connector.tls()?;
    let error = timeout(CONNECT_TIMEOUT, connector.connect(address)).await.ok()?.err()?;
    (error.kind() == ErrorKind::PermissionDenied).then(|| error.to_string())
}
