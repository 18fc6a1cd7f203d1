//! The ports at which a machine answers the [call](synod_auth_server::callback) that proves its address.

use std::net::{IpAddr, SocketAddr};

use synod_auth_server::callback::{answer_during, call};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cluster::config::Node;
use synod_cluster::listening::{Listening, listen};
use synod_tls::address::{host, resolvable};
use synod_tls::issuing::Key;
use tokio::net::TcpListener;

use super::{address, failed};

/// A machine's address, and the open ports that prove it. Drop it before the machine's process starts.
pub(super) struct Proof {
    pub(super) address: String,
    listeners: Vec<TcpListener>,
}

impl Proof {
    /// No ports, for an address that the cluster has already.
    pub(super) fn none(address: &str) -> Self {
        Self { address: address.into(), listeners: Vec::new() }
    }

    /// Opens the three ports of a node, as the node itself will.
    pub(super) async fn of_node(node: &Node) -> Result<Self> {
        address::check_ports(node)?;
        let Listening { clients, peers, http } = Listening::take(node, &Default::default())?;
        let listeners = listen([clients, peers, http].into_iter().flatten().collect())?;
        let proof = Self { address: node.me().client.clone(), listeners };
        if node.listen.client.is_some() {
            proof.check_own_call().await?;
        }
        Ok(proof)
    }

    /// Opens the ports of a storage node, one for each disk.
    pub(super) async fn of_disks(
        address: &str,
        listen: Option<IpAddr>,
        disks: usize,
    ) -> Result<Self> {
        let local = address::listening_at(address, listen);
        let (local_host, first) = address::split(&local);
        let mut proof = Self::none(address);
        for port in (first..=u16::MAX).take(disks) {
            let local = format!("{local_host}:{port}");
            let bound = TcpListener::bind(&*resolvable(&local)).await;
            proof.listeners.push(bound.map_err(|error| address::cannot_listen(&local, &error))?);
        }
        if listen.is_some() {
            proof.check_own_call().await?;
        }
        Ok(proof)
    }

    /// Opens the first free one of an agent's `ports`. Like the agent, it listens at all addresses,
    /// unless its own is loopback.
    pub(super) async fn of_agent(address: &str, ports: impl Iterator<Item = u16>) -> Result<Self> {
        let hosts = match address::literal_ip(address) {
            Some(ip) if ip.is_loopback() => vec![ip],
            Some(IpAddr::V4(_)) => vec![[0; 4].into()],
            // The first one takes both families, but the machine may lack IPv6.
            _ => vec![[0_u16; 8].into(), [0; 4].into()],
        };
        for port in ports {
            let locals = Vec::from_iter(hosts.iter().map(|&ip| SocketAddr::new(ip, port)));
            if let Ok(listener) = TcpListener::bind(&locals[..]).await {
                let proof = Self { address: address.into(), listeners: vec![listener] };

                // An agent forwards its fixed ports to the published address, also for its own tasks.
                let is_local = TcpListener::bind((host(address), 0)).await.is_ok();
                if !is_local {
                    proof.check_own_call().await?;
                }
                return Ok(proof);
            }
        }
        Err(Failure::new(Exit::Address, "no port for tasks is free; nothing was changed"))
    }

    pub(super) fn ports(&self) -> Vec<u16> {
        let bound = self.listeners.iter().flat_map(TcpListener::local_addr);
        let mut ports = Vec::from_iter(bound.map(|bound| bound.port()));

        // A name with several addresses has a listener at each.
        ports.dedup();
        ports
    }

    /// Answers calls with this key until `work` is done.
    pub(super) async fn during<T>(&self, key: &Key, work: impl Future<Output = T>) -> Result<T> {
        answer_during(&self.listeners, &self.address, key, work).await.map_err(failed)
    }

    /// Checks that the machine reaches itself at an address on which it does not listen. Its commands
    /// and its node use that address too, and not every router sends such connections back.
    async fn check_own_call(&self) -> Result<()> {
        let key = Key::generate().map_err(failed)?;
        let called = self.during(&key, call(&self.address, &self.ports(), &key.public())).await?;
        called.map_err(|why| {
            let what = format!(
                "this machine must reach itself, but {why}; check the address; behind NAT, forward the \
                 port also for connections from inside, or add the address to `lo`; nothing was changed"
            );
            Failure::new(Exit::Address, what)
        })
    }
}
