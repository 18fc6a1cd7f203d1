//! Tests whether this node can reach the ports of the other members, of their services, and of the
//! services' processes outside the members.
//!
//! Nodes use the client port to change the cluster's state, and the HTTP port to forward requests,
//! copy chunks and run tasks. The peer port needs no probe: `/status` shows its sessions.

use std::time::Duration;

use futures_util::future::{join, join_all};
use futures_util::stream::{self, StreamExt};
use serde::{Deserialize, Serialize};
use synod_net::http::{Client, Request, Timeouts};
use synod_tls::Connector;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::HttpServer;
use crate::pages::{Member, list_members};
use crate::ports::AnnouncedPort;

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
}

impl HttpServer {
    pub(crate) async fn probe_connections(&self) -> Vec<Unreachable> {
        let mut others = list_members(self);
        others.retain(|member| member.node != self.common.node.0);
        let members = join_all(others.into_iter().map(probe_member));
        let (members, outside) = join(members, self.probe_outside()).await;
        members.into_iter().flatten().chain(outside).collect()
    }

    async fn probe_outside(&self) -> Vec<Unreachable> {
        // Behind a firewall every probe takes its whole timeout. The first findings then suffice.
        let deadline = sleep(2 * CONNECT_TIMEOUT);
        // A service that does not answer is reported by the check of its health.
        let lists = Vec::from_iter(
            self.present().map(|hosted| timeout(CONNECT_TIMEOUT, hosted.lifecycle.outside_ports())),
        );
        let lists = join_all(lists).await;

        let probes =
            Vec::from_iter(lists.into_iter().flatten().flatten().map(|port| probe(None, port)));
        let results = stream::iter(probes).buffer_unordered(MAX_OUTSIDE_PROBES);
        let results: Vec<_> = results.take_until(deadline).collect().await;
        results.into_iter().flatten().collect()
    }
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
    #[derive(Deserialize)]
    struct Entry {
        ports: Option<Vec<AnnouncedPort>>,
    }

    let client = Client::new(Connector::current(), Timeouts::new(CONNECT_TIMEOUT, CONNECT_TIMEOUT));
    let response = client.send(address, &Request::get("/members")).await.ok()?;
    let page = response.bytes(MAX_PAGE_BYTES).await.ok()?;
    serde_json::from_slice::<Vec<Entry>>(&page).ok()?.into_iter().find_map(|entry| entry.ports)
}

async fn probe(member: Option<u64>, port: AnnouncedPort) -> Option<Unreachable> {
    let AnnouncedPort { name, address, only_for_clients } = port;
    let error = match timeout(
        CONNECT_TIMEOUT,
        TcpStream::connect(&*synod_tls::address::resolvable(&address)),
    )
    .await
    {
        Ok(connected) => connected.err()?.to_string(),
        Err(_) => "the connection timed out".to_owned(),
    };
    Some(Unreachable {
        node: member.unwrap_or(0),
        port: name,
        address,
        error,
        only_for_clients,
        is_outside: member.is_none(),
    })
}
