//! Tests whether this node can reach the client and HTTP ports of the other members.
//!
//! Nodes use the client port to change the cluster's state, and the HTTP port to forward requests,
//! copy chunks and run tasks. The peer port needs no probe: `/status` shows its sessions.

use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::HttpServer;
use crate::pages::list_members;

/// Long enough for TCP to repeat one lost handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// A port of another member to which no connection could be made.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Unreachable {
    /// The other member.
    pub node: u64,
    /// The name of the port in the configuration: `client` or `http`.
    pub port: String,
    /// The address that was dialled.
    pub address: String,
    /// The system's error.
    pub error: String,
}

impl HttpServer {
    pub(crate) async fn probe_connections(&self) -> Vec<Unreachable> {
        let mut probes = Vec::new();
        for member in
            list_members(self).into_iter().filter(|member| member.node != self.common.node.0)
        {
            probes.extend(member.client.map(|address| probe(member.node, "client", address)));
            probes.extend(member.http.map(|address| probe(member.node, "http", address)));
        }
        join_all(probes).await.into_iter().flatten().collect()
    }
}

async fn probe(node: u64, port: &str, address: String) -> Option<Unreachable> {
    let error = match timeout(
        CONNECT_TIMEOUT,
        TcpStream::connect(&*synod_tls::address::resolvable(&address)),
    )
    .await
    {
        Ok(connected) => connected.err()?.to_string(),
        Err(_) => "the connection timed out".to_owned(),
    };
    Some(Unreachable { node, port: port.into(), address, error })
}
