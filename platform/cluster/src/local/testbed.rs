//! The launcher of clusters for tests, torture and demos, which start and kill single nodes.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::Mutex;

use synod_engines::EngineName;
use synod_io::process::Signal;
use synod_io::sync::lock;
use synod_runtime::Founding;

use super::Process;
use crate::config::{Cluster, Member, Node, resolve};
use crate::error::{Error, Kind, Result};
use crate::layout::{self, CLUSTER_FILE, cannot};
use crate::ports;

/// The distance from a node's client port to the port on which it listens behind a proxy.
/// The peer port and the HTTP port lie between them.
const HIDDEN_PORT_OFFSET: u16 = 3;

/// The way by which the nodes of a [`Testbed`] reach each other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Links {
    /// Each node listens at its peer address.
    Direct,
    /// A [proxy](Testbed::start_proxy) listens at each peer address, so that links can be cut.
    Proxied,
}

/// The files and processes of a cluster, in the [layout] of `synod up`. Unlike
/// [`Local`](super::Local), it starts a node only on request. Dropping it kills the nodes.
#[derive(Debug)]
pub struct Testbed {
    /// The contents of `cluster.toml`. The nodes have the ids 1, 2 and so on.
    pub described: Cluster,
    dir: PathBuf,
    links: Links,
    /// The nodes that were started, and were neither killed nor awaited since.
    processes: Mutex<BTreeMap<u64, Process>>,
}

/// The files.
impl Testbed {
    /// A cluster without nodes in the existing directory `dir`. Call [`found`](Self::found) next.
    pub fn new(dir: &Path, id: u64, engine: EngineName, links: Links) -> Self {
        let described =
            Cluster { cluster: id, founding: None, engine, tls: None, nodes: Vec::new() };
        Self { described, dir: dir.to_owned(), links, processes: Mutex::default() }
    }

    /// Takes over the files that another process wrote into `dir`, and claims the nodes' ports.
    pub fn open(dir: &Path, links: Links) -> Result<Self> {
        let described = Cluster::read(&dir.join(CLUSTER_FILE))?;
        for member in &described.nodes {
            for address in [&member.client, &member.peer].into_iter().chain(&member.http) {
                ports::keep([resolve(address)?.port()]);
            }
            if links == Links::Proxied {
                ports::keep([hidden_address(member)?.port()]);
            }
        }
        Ok(Self { described, dir: dir.to_owned(), links, processes: Mutex::default() })
    }

    /// Writes the files of `count` founding nodes on free ports.
    ///
    /// Each file gets the TOML text `settings` unchecked, so that tests can make a node refuse it.
    pub fn found(&mut self, count: u64, settings: &str) -> Result<()> {
        assert!(self.described.nodes.is_empty(), "the cluster is founded already");
        for _ in 0..count {
            self.add_member()?;
        }
        self.described.nodes.iter().try_for_each(|member| self.write_files(member, settings))
    }

    /// Tells a node to found the cluster, as `synod node --found` does.
    pub fn request_founding(&self, node: u64) -> Result<()> {
        let dir = layout::node_dir(&self.dir, node);
        Founding::request(&dir).map_err(|error| cannot(&dir, &error))
    }

    /// Writes the file of one more node, which will wait for `synod members add`. Returns its id.
    pub fn add_joiner(&mut self, settings: &str) -> Result<u64> {
        let node = self.add_member()?;
        self.write_files(self.member(node), &format!("join = true\n{settings}"))?;
        Ok(node)
    }

    fn add_member(&mut self) -> Result<u64> {
        let hidden = usize::from(self.links == Links::Proxied);
        let ports = ports::free(usize::from(HIDDEN_PORT_OFFSET) + hidden)?;
        let [client, peer, http] = [0, 1, 2].map(|index| format!("127.0.0.1:{}", ports[index]));

        let id = self.described.nodes.len() as u64 + 1;
        self.described.nodes.push(Member { id, client, peer, http: Some(http) });
        Ok(id)
    }

    /// Writes a node's file, and `cluster.toml`.
    fn write_files(&self, member: &Member, settings: &str) -> Result<()> {
        let Cluster { cluster, engine, nodes, .. } = &self.described;
        let id = member.id;
        let mut text = format!("id = {id}\ndir = \"node{id}\"\nengine = \"{}\"\n", engine.name());
        text += &format!("cluster = \"{cluster:016x}\"\n{settings}\n");
        if self.links == Links::Proxied {
            text += &format!("[listen]\npeer = \"{}\"\n", hidden_address(member)?);
        }
        for node in nodes {
            text += &format!("[[node]]\n{}", toml::to_string(node).expect("a member is a table"));
        }

        write(&self.file(id), &text)?;
        write(&self.cluster_file(), &self.described.to_toml())
    }

    /// Changes a node's file, and gives free ports to the services that the node hosts afterwards.
    pub fn configure(&self, node: u64, change: impl FnOnce(&mut Node)) -> Result<()> {
        let file = self.file(node);
        let mut config = Node::read(&file)?;
        // Reading has made the path absolute. The cluster's directory must stay movable.
        if let Ok(relative) = config.dir.strip_prefix(&self.dir) {
            config.dir = relative.to_owned();
        }

        change(&mut config);
        layout::assign_ports(&mut config)?;
        write(&file, &config.to_toml())
    }

    /// Starts a node's proxy with `forward`, which gets the id, the peer address and the address at
    /// which the node listens.
    pub fn start_proxy<T>(
        &self,
        node: u64,
        forward: impl FnOnce(usize, SocketAddr, SocketAddr) -> io::Result<T>,
    ) -> Result<T> {
        assert_eq!(self.links, Links::Proxied, "the node listens at its peer address");
        let member = self.member(node);
        forward(node as usize, resolve(&member.peer)?, hidden_address(member)?).map_err(|error| {
            let what =
                format!("the proxy of node {node} cannot listen on {}: {error}", member.peer);
            Error::new(Kind::Address, what)
        })
    }

    pub fn nodes(&self) -> impl Iterator<Item = u64> {
        self.described.nodes.iter().map(|member| member.id)
    }

    /// The addresses of a node.
    pub fn member(&self, node: u64) -> &Member {
        let member = self.described.nodes.iter().find(|member| member.id == node);
        member.expect("the node belongs to this cluster")
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn cluster_file(&self) -> PathBuf {
        self.dir.join(CLUSTER_FILE)
    }

    /// The path of a node's configuration.
    pub fn file(&self, node: u64) -> PathBuf {
        layout::node_file(&self.dir, node)
    }

    pub fn log(&self, node: u64) -> PathBuf {
        layout::log_file(&self.dir, node)
    }
}

/// The processes.
impl Testbed {
    /// Starts a node by appending `node --config FILE` and `flags` to `command`. The cluster is a
    /// throwaway, so empty nodes found it, unless `command` sets or removes [`Founding::VARIABLE`].
    pub fn spawn(&self, node: u64, command: &mut Command, flags: &[&str]) -> io::Result<()> {
        if !command.get_envs().any(|(name, _)| name == Founding::VARIABLE) {
            command.env(Founding::VARIABLE, "true");
        }
        command.args(["node", "--config"]).arg(self.file(node)).args(flags);
        self.register(node, Process::spawn(command)?);
        Ok(())
    }

    /// Takes over the process of a node that the caller has started.
    pub fn register(&self, node: u64, process: Process) {
        let before = lock(&self.processes).insert(node, process);
        assert!(before.is_none(), "node {node} runs already");
    }

    /// The nodes that were started, and were neither killed nor awaited since.
    pub fn running(&self) -> Vec<u64> {
        lock(&self.processes).keys().copied().collect()
    }

    /// The process of one of the [running](Self::running) nodes.
    pub fn process(&self, node: u64) -> Option<Process> {
        lock(&self.processes).get(&node).cloned()
    }

    pub fn pid(&self, node: u64) -> Option<u32> {
        self.process(node).map(|process| process.pid())
    }

    /// Sends a signal to a node, if it runs.
    pub fn signal(&self, node: u64, signal: Signal) {
        if let Some(process) = self.process(node) {
            process.signal(signal);
        }
    }

    /// Keeps [`Process::unexpected_exit`] from reporting this node until its next start.
    pub fn expect_exit(&self, node: u64) {
        if let Some(process) = self.process(node) {
            process.expect_exit();
        }
    }

    /// Sends SIGKILL to a running node, and blocks until it has exited.
    pub fn kill(&self, node: u64) {
        let process = lock(&self.processes).remove(&node);
        process.expect("the node runs").kill();
    }

    /// Waits for a node to exit. Returns `None` if it does not run. Safe to cancel.
    pub async fn ended(&self, node: u64) -> Option<ExitStatus> {
        let status = self.process(node)?.wait().await;
        lock(&self.processes).remove(&node);
        status
    }

    /// Sends a signal that ends a node, and waits as [`ended`](Self::ended) does.
    pub async fn end(&self, node: u64, signal: Signal) -> Option<ExitStatus> {
        self.expect_exit(node);
        self.signal(node, signal);
        self.ended(node).await
    }
}

/// The address at which a node listens behind its proxy.
fn hidden_address(member: &Member) -> Result<SocketAddr> {
    let client = resolve(&member.client)?;
    Ok(SocketAddr::new(client.ip(), client.port().saturating_add(HIDDEN_PORT_OFFSET)))
}

fn write(file: &Path, text: &str) -> Result<()> {
    std::fs::write(file, text).map_err(|error| cannot(file, &error))
}
