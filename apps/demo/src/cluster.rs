//! The nodes of a demo's cluster. They reach each other through proxies, so links can be cut.

use std::rc::Rc;

use serde_json::Value;
use synod_cli::exit::Result;
use synod_cli::program::shell_quote;
use synod_cluster::config::{Member, Services};
use synod_cluster::{Links, Testbed, layout};
use synod_engines::EngineName;
use synod_network::{LinkState, Network};
use synod_tls::{PlainAccess, Source};

use crate::client::Client;
use crate::demo::{Demo, cannot};
use crate::sandbox::CLUSTER_DIR;

/// Timeouts of the log. They are longer than the defaults, so that a busy machine does not cause
/// elections that the story has not asked for.
const TIMEOUTS: &str = "log.election_timeout_min_ms=1500 log.election_timeout_max_ms=2500";
const ZAB_TIMEOUTS: &str = "log.sync_limit_ms=1500 log.init_limit_ms=3000";

/// The size, engine and services of a cluster.
pub(crate) struct Plan<'a> {
    pub(crate) nodes: u64,
    pub(crate) engine: EngineName,
    /// The services beside the key-value store.
    pub(crate) services: &'a [&'a str],
    /// Settings of all nodes, as `KEY=VALUE` with spaces between them.
    pub(crate) settings: &'a str,
    /// The services' own settings: the name and the text of files in each node's directory.
    pub(crate) files: &'a [(&'a str, &'a str)],
}

impl Default for Plan<'_> {
    fn default() -> Self {
        Self { nodes: 3, engine: EngineName::Raft, services: &[], settings: "", files: &[] }
    }
}

/// A cluster. The demo's commands use it unless they name another.
pub(crate) struct Cluster<'a> {
    demo: &'a Demo,
    testbed: Testbed,
    network: Rc<Network>,
    flags: String,
}

/// The state of a node in the replicated log of the key-value store, from `synod status`.
#[derive(Clone, Debug)]
pub(crate) struct Status {
    pub(crate) node: u64,
    pub(crate) role: String,
    pub(crate) leader: Option<u64>,
    pub(crate) term: u64,
    /// The index of the last entry.
    pub(crate) last: u64,
    pub(crate) commit: u64,
    /// The whole report.
    pub(crate) report: Value,
}

impl<'a> Cluster<'a> {
    /// Starts the nodes, and waits until all their services are ready.
    pub(crate) fn start(demo: &'a Demo, plan: &Plan<'_>) -> Result<Self> {
        let cluster = Self::prepare(demo, plan)?;
        for node in cluster.ids() {
            cluster.start_node(node)?;
        }
        cluster.wait_until_ready()?;
        Ok(cluster)
    }

    /// Writes the files of the nodes, and starts none of them.
    fn prepare(demo: &'a Demo, plan: &Plan<'_>) -> Result<Self> {
        let dir = demo.path(CLUSTER_DIR);
        std::fs::create_dir(&dir).map_err(cannot("make the cluster's folder"))?;
        let mut testbed = Testbed::new(&dir, synod_io::random::u64(), plan.engine, Links::Proxied);
        testbed.found(plan.nodes, "")?;

        // Through the proxies, other users of the machine could otherwise act as nodes.
        let network = Network::start_admitting(|caller| {
            PlainAccess::current().admit(|| Source::of(caller)).is_ok()
        });
        let network = Rc::new(network.map_err(cannot("start the proxies"))?);
        demo.retain(network.clone());

        let services = Vec::from_iter(plan.services.iter().map(ToString::to_string));
        for node in testbed.nodes() {
            testbed
                .configure(node, |config| config.services = Services::default().with(&services))?;
            // A story may start any majority first.
            testbed.request_founding(node)?;
            testbed.start_proxy(node, |node, at, to| network.forward(node, at, to))?;
            for (name, text) in plan.files {
                demo.write(layout::node_dir(&dir, node).join(name), text)?;
            }
        }

        let timeouts = if plan.engine == EngineName::Zab { ZAB_TIMEOUTS } else { TIMEOUTS };
        let settings = format!("log.heartbeat_ms=150 {timeouts} {}", plan.settings);
        let flags =
            settings.split_whitespace().map(|setting| format!(" --set {setting}")).collect();
        let cluster = Self { demo, testbed, network, flags };
        cluster.suggest("status");
        Ok(cluster)
    }

    pub(crate) fn ids(&self) -> Vec<u64> {
        self.testbed.nodes().collect()
    }

    pub(crate) fn others(&self, node: u64) -> Vec<u64> {
        self.ids().into_iter().filter(|other| *other != node).collect()
    }

    /// The addresses of a node.
    pub(crate) fn member(&self, node: u64) -> &Member {
        self.testbed.member(node)
    }

    /// A client that begins at these nodes.
    pub(crate) fn client(&self, nodes: &[u64]) -> Result<Client> {
        Client::connect(self.client_addresses(nodes))
    }

    pub(crate) fn client_addresses(&self, nodes: &[u64]) -> Vec<String> {
        nodes.iter().map(|node| self.member(*node).client.clone()).collect()
    }

    /// A flag that makes a command begin at these nodes. It may still follow them to another.
    pub(crate) fn via(&self, nodes: &[u64]) -> String {
        format!("--cluster {}", self.client_addresses(nodes).join(","))
    }

    /// Adds a command on this cluster for `--keep` to print.
    pub(crate) fn suggest(&self, words: &str) {
        let file = shell_quote(&self.testbed.cluster_file());
        self.demo.suggest(format!("{words} --cluster {file}"));
    }

    /// Starts a node, with the data that it had.
    pub(crate) fn start_node(&self, node: u64) -> Result<()> {
        // The path is relative, because the line is split at spaces.
        let file = layout::node_file(CLUSTER_DIR.as_ref(), node);
        let line = format!("node --config {}{}", file.display(), self.flags);
        self.testbed.register(node, self.demo.serve(node, &line)?.child);
        Ok(())
    }

    pub(crate) fn kill(&self, node: u64) {
        self.testbed.kill(node);
    }

    /// Drops all messages between this node and the others. Clients still reach it.
    pub(crate) fn cut_off(&self, node: u64) {
        let others = Vec::from_iter(self.others(node).into_iter().map(|other| other as usize));
        self.network.isolate(node as usize, &others, LinkState::Vanishes);
    }

    /// Holds back the messages from the first to the second node of each pair, until the network heals.
    pub(crate) fn delay(&self, links: &[(u64, u64)]) {
        let links = links.iter().map(|(from, to)| (*from as usize, *to as usize));
        self.network.cut(links, LinkState::Hangs);
    }

    pub(crate) fn network(&self) -> &Network {
        &self.network
    }

    /// The state of those of `nodes` that answer.
    pub(crate) fn status(&self, nodes: &[u64]) -> Result<Vec<Status>> {
        let output = self.demo.try_run(&format!("status --json {}", self.via(nodes)))?;
        let parse = |report: Value| {
            Some(Status {
                node: report["node"].as_u64().filter(|node| nodes.contains(node))?,
                role: report["role"].as_str()?.to_owned(),
                leader: report["leader"].as_u64(),
                term: report["term"].as_u64()?,
                last: report["last"].as_u64()?,
                commit: report["commit"].as_u64()?,
                report,
            })
        };
        let mut found = Vec::from_iter(output.json_lines().into_iter().filter_map(parse));
        found.sort_by_key(|status| status.node);
        Ok(found)
    }

    /// The state of one node that runs.
    pub(crate) fn status_of(&self, node: u64) -> Result<Status> {
        self.demo.wait_for("a node to answer", || Ok(self.status(&[node])?.pop()))
    }

    /// Waits until all of `nodes` follow one of them, and have committed its whole log. Returns the
    /// state of that leader.
    pub(crate) fn leader_among(&self, nodes: &[u64]) -> Result<Status> {
        self.demo.wait_for("the nodes to agree on a leader", || {
            Ok(agreed_leader(&self.status(nodes)?, nodes.len()))
        })
    }

    /// Waits until all of `nodes` follow one of them in the log of `service`, and returns its id.
    #[cfg(feature = "services")]
    pub(crate) fn leader_of(&self, service: &str, nodes: &[u64]) -> Result<u64> {
        self.demo.wait_for("the nodes to agree on the leader of a service", || {
            let all = self.status(nodes)?;
            let leaders = Vec::from_iter(all.iter().filter_map(|status| {
                let services = status.report["services"].as_array()?;
                services.iter().find(|entry| entry["service"] == service)?["leader"].as_u64()
            }));
            Ok(nodes.iter().copied().find(|node| leaders == vec![*node; nodes.len()]))
        })
    }

    /// Waits until every running node is ready, and follows a leader in each service.
    fn wait_until_ready(&self) -> Result<()> {
        let nodes = self.testbed.running();
        let is_ready = |status: &Status| {
            let mut services = status.report["services"].as_array().into_iter().flatten();
            status.report["ready"] == true && services.all(|service| service["leader"].is_u64())
        };
        self.demo.wait_for("the cluster to be ready", || {
            let all = self.status(&nodes)?;
            Ok(agreed_leader(&all, nodes.len()).filter(|_| all.iter().all(is_ready)).map(drop))
        })
    }
}

fn agreed_leader(all: &[Status], expected: usize) -> Option<Status> {
    let leader = all.iter().find(|status| status.role == "leader")?;
    let follows = |status: &Status| {
        status.leader == Some(leader.node) && status.commit == leader.last && status.commit > 0
    };
    (all.len() == expected && all.iter().all(follows)).then(|| leader.clone())
}
