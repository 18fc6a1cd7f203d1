//! Tests whether this node can reach the ports of the other members and of their services.
//!
//! Nodes use the client port to change the cluster's state, and the HTTP port to forward requests,
//! copy chunks and run tasks. The peer port needs no probe: `/status` shows its sessions.

use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use synod_net::http::{Client, Request, Timeouts};
use synod_tls::Connector;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::HttpServer;
use crate::pages::{Member, list_members};
use crate::ports::AnnouncedPort;

/// Long enough for TCP to repeat one lost handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);
const MAX_PAGE_BYTES: usize = 1 << 20;

/// A port of another member to which no connection could be made.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Unreachable {
    /// The other member.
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
}

impl HttpServer {
    pub(crate) async fn probe_connections(&self) -> Vec<Unreachable> {
        let mut others = list_members(self);
        others.retain(|member| member.node != self.common.node.0);
        join_all(others.into_iter().map(probe_member)).await.concat()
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
    join_all(ports.into_iter().map(|port| probe(node, port))).await.into_iter().flatten().collect()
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

async fn probe(node: u64, port: AnnouncedPort) -> Option<Unreachable> {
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
    Some(Unreachable { node, port: name, address, error, only_for_clients })
}
