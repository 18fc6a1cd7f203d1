//! The master's part of fixed ports: it sends the ready instances to all agents, and collects the ports
//! that they cannot open.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use synod_http::AnnouncedPort;
use synod_io::sync::lock;
use synod_lifecycle::Problem;
use synod_tasks_client::link::PortStates;
use synod_tasks_core::routes::{Table, Target};
use synod_tasks_core::{App, Cluster, Link, Registry};
use tokio::sync::watch;

use crate::probes::Probes;

/// Maximum agents whose `confirm_port` one report of the health probes.
const MAX_PROBED: usize = 256;

#[derive(Default)]
pub(crate) struct Forwarding {
    /// `None` until this node, as the master, has read the registry. An empty table would close all ports.
    pub(crate) routes: watch::Sender<Option<Arc<Table>>>,
    /// The latest report on each link.
    states: Mutex<HashMap<u64, PortStates>>,
}

/// The state of an app's port at the connected agents.
#[derive(Default)]
pub(crate) struct PortReport {
    /// Number of agents that have not reported the port yet.
    pub(crate) pending: usize,
    /// Each agent that does not serve the port, with the reason.
    pub(crate) failures: Vec<String>,
}

/// One instance behind a fixed port for each connected agent.
pub(crate) fn sample_targets(cluster: &Cluster) -> Vec<Target> {
    let connected =
        cluster.agents.iter().filter(|(_, view)| view.link.is_some() && !view.is_silent);
    let infos = connected.map(|(id, _)| &cluster.admission(id).info);
    let mut agents: BTreeSet<_> =
        infos.map(|info| (info.hostname.clone(), info.confirm_port())).collect();
    let targets = cluster.registry.routes().into_values().flat_map(|(_, targets)| targets);
    let firsts =
        targets.filter(|target| agents.remove(&(target.host.clone(), target.confirm_port)));
    firsts.take(MAX_PROBED).collect()
}

/// The `confirm_port` of each connected agent, at the host that is published for its tasks.
pub(crate) fn agent_ports(cluster: &Cluster) -> Vec<AnnouncedPort> {
    // Without fixed ports, only the clients of apps connect to an agent's machine.
    let has_routes = !cluster.registry.routes().is_empty();
    let announce = if has_routes { AnnouncedPort::for_nodes } else { AnnouncedPort::for_clients };

    let connected =
        cluster.agents.iter().filter(|(_, view)| view.link.is_some() && !view.is_silent);
    let ports = connected.filter_map(|(id, _)| {
        let info = &cluster.admission(id).info;
        let (host, port) = (info.hostname.trim_matches(['[', ']']), info.confirm_port()?);
        let address =
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        Some(announce(&format!("agent {host}"), address).also_for_clients())
    });
    ports.collect()
}

/// The agents whose tasks accept connections, but whose `confirm_port` does not. Their instances look
/// healthy, but other machines can begin to use them only while there is a master.
pub(crate) async fn blocked_confirm_ports(probes: &Probes, targets: &[Target]) -> Problem {
    let blocked = targets.iter().map(async |target| {
        let (host, port) = (&target.host, target.confirm_port?);
        let agent = Target::unconfirmed(host.clone(), port);
        let task = Target::unconfirmed(host.clone(), target.claim.port);
        let is_blocked =
            probes.reach(&agent).await.is_none() && probes.reach(&task).await.is_some();
        is_blocked.then(|| format!("{host}:{port}"))
    });
    let blocked: Vec<_> = join_all(blocked).await.into_iter().flatten().collect();
    let what = "fixed ports need a master to use the agents whose confirm_port is not reachable";
    let advice = "admit the other machines to that port, or set confirm_port in tasks.toml";
    Problem::warning("confirm_ports_blocked", what, advice).affecting(blocked.len() as u64, blocked)
}

impl Forwarding {
    pub(crate) fn follow(&self, registry: &Registry) {
        let routes = Some(Arc::new(registry.routes()));
        self.routes.send_if_modified(|sent| std::mem::replace(sent, routes) != *sent);
    }

    pub(crate) fn record(&self, link: Link, states: PortStates) {
        lock(&self.states).insert(link.0, states);
    }

    pub(crate) fn forget(&self, link: Link) {
        lock(&self.states).remove(&link.0);
    }

    pub(crate) fn report(&self, cluster: &Cluster, app: &App) -> PortReport {
        let mut report = PortReport::default();
        let Some(port) = app.options().port.filter(|_| app.instances > 0) else { return report };
        let states = lock(&self.states);
        for (id, agent) in cluster.agents.iter().filter(|(_, agent)| !agent.is_silent) {
            let Some(link) = agent.link else { continue };
            let info = &cluster.admission(id).info;
            let why = match states.get(&link.0).and_then(|states| states.get(&port)) {
                Some(Err(why)) => why,
                Some(Ok(())) => continue,
                None => {
                    report.pending += 1;
                    continue;
                }
            };
            report.failures.push(format!("port {port} on {}: {why}", info.hostname));
        }
        // Several agents may share a machine.
        report.failures.sort_unstable();
        report.failures.dedup();
        report
    }

    pub(crate) fn problem(&self, cluster: &Cluster) -> Problem {
        let failures = cluster.registry.apps.values().flat_map(|app| {
            let failures = self.report(cluster, app).failures.into_iter();
            failures.map(|failure| format!("{} ({failure})", app.spec.name))
        });
        let failures: Vec<_> = failures.collect();
        let advice = "free the port, or give the app another one; a port below 1024 needs an agent that is root";
        Problem::error("ports_closed", "agents cannot serve the ports of apps", advice)
            .affecting(failures.len() as u64, failures)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[tokio::test]
    async fn a_confirm_port_is_blocked_only_if_the_task_beside_it_is_reachable() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let refusing = TcpSocket::new_v4().unwrap();
        refusing.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let open = listener.local_addr().unwrap().port();
        let closed = refusing.local_addr().unwrap().port();

        let targets = [(open, open), (open, closed), (closed, closed)].map(|(task, agent)| {
            Target { confirm_port: Some(agent), ..Target::unconfirmed("127.0.0.1".into(), task) }
        });
        assert_eq!(blocked_confirm_ports(&Probes::default(), &targets).await.affected_count, 1);
    }
}
