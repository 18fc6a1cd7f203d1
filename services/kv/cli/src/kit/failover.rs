//! Repeatedly kills the leader of a running local cluster, and measures the time until a write
//! issued after the kill is acknowledged.
//!
//! The cluster's supervisor must restart the killed nodes. No acknowledged write is lost.

use std::time::Duration;

use synod_client::{KvClient, NodeReport, Options, status_of};
use synod_consensus::Role;
use synod_io::process::{Signal, signal};
use synod_kit::bench::{Error, Result, Stop, stopped};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::Servers;

/// Timeout for all nodes to become ready, and for a write after the kill.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Debug)]
pub struct Plan {
    pub prefix: String,
    /// Number of times to kill the leader.
    pub rounds: u32,
    /// Number of clients, each writing continuously.
    pub clients: u32,
    /// Pause between all nodes being ready and the kill.
    pub calm: Duration,
}

/// A leader that was killed.
#[derive(Clone, Copy, Debug)]
pub struct Killed {
    pub node: u64,
    /// Time from the kill until a write was acknowledged.
    pub time: Duration,
}

/// Whether all servers are of this machine, so that they can be killed from here.
pub(super) fn are_local(servers: &Servers) -> bool {
    servers.nodes.iter().all(|node| is_local(&node.client))
}

/// Kills the leader repeatedly, until all rounds are done or `stop` is set. Reports each round to
/// `killed`.
/// Fails if the nodes are not ready in time, or no write succeeds. Earlier reports remain valid.
pub async fn measure(
    plan: &Plan,
    servers: &Servers,
    stop: &Stop,
    killed: impl FnMut(Killed),
) -> Result<()> {
    let (acknowledged, watched) = watch::channel(None);
    let (mut clients, mut writers) = (Vec::new(), JoinSet::new());
    for client in 0..plan.clients {
        let kv = servers.connect().await?;
        let key = format!("{}{client}", plan.prefix);
        writers.spawn(write(kv.clone(), key, acknowledged.clone()));
        clients.push(kv);
    }
    let ended = tokio::select! {
        ended = rounds(plan, servers, watched, killed) => ended,
        () = stopped(stop) => Ok(()),
    };
    writers.shutdown().await;
    // After closing, no abandoned write can take effect.
    for kv in clients {
        kv.close().await;
    }
    ended
}

async fn rounds(
    plan: &Plan,
    target: &Servers,
    watched: watch::Receiver<Option<Instant>>,
    mut report: impl FnMut(Killed),
) -> Result<()> {
    let mut killed = None;
    for _ in 0..plan.rounds {
        let leader = ready(target, killed).await?;
        sleep(plan.calm).await;
        let time = kill(&leader, watched.clone()).await?;
        let node = leader.log.node.0;
        report(Killed { node, time });
        killed = Some(node);
    }
    // Leave the cluster healthy for the next command.
    ready(target, killed).await.map(drop)
}

/// Writes continuously, and publishes the invocation time of the last acknowledged write.
async fn write(kv: KvClient, key: String, acknowledged: watch::Sender<Option<Instant>>) {
    loop {
        let sent = Instant::now();
        match kv.put(key.clone(), "x").await {
            Ok(_) => drop(acknowledged.send_replace(Some(sent))),
            // The write timed out. The measuring task has its own timeout.
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Kills `leader` and returns the time until a later write is acknowledged.
async fn kill(
    leader: &NodeReport,
    mut acknowledged: watch::Receiver<Option<Instant>>,
) -> Result<Duration> {
    let killed = Instant::now();
    signal(leader.pid, Signal::KILL)
        .map_err(|error| Error::Usage(format!("the leader cannot be killed: {error}")))?;
    let is_later = |sent: &Option<Instant>| sent.is_some_and(|sent| sent > killed);
    match timeout(TIMEOUT, acknowledged.wait_for(is_later)).await {
        Ok(_) => Ok(killed.elapsed()),
        Err(_) => Err(Error::NotDone("no write succeeded after the leader was killed".into())),
    }
}

/// Waits until all nodes are ready, including the last one killed, and returns the leader.
async fn ready(target: &Servers, killed: Option<u64>) -> Result<NodeReport> {
    let options = Options { open_timeout_ms: 500, ..target.options.clone() };
    let all = async {
        loop {
            let (mut leader, mut is_ready) = (None, true);
            for node in &target.nodes {
                match status_of(&node.client, &options).await {
                    Ok(report) => {
                        is_ready &= report.is_ready;
                        leader = leader.or((report.log.role == Role::Leader).then_some(report));
                    }
                    Err(_) => is_ready = false,
                }
            }
            match leader {
                Some(leader) if is_ready => return leader,
                Some(_) | None => sleep(POLL_INTERVAL).await,
            }
        }
    };
    timeout(TIMEOUT, all).await.map_err(|_| {
        let what = match killed {
            None => "not all nodes are ready; nothing was killed; see `synod status`".into(),
            Some(node) => format!(
                "not all nodes are ready {} s after node {node} was killed; a supervisor must restart \
                 them, as `synod up --restart` does",
                TIMEOUT.as_secs()
            ),
        };
        Error::NotDone(what)
    })
}

fn is_local(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let ip = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_of_this_machine_are_local() {
        assert!(["127.0.0.1:7101", "[::1]:7101", "localhost:1"].into_iter().all(is_local));
        assert!(
            !["10.0.0.1:7101", "example.org:1", "localhost.example:1"].into_iter().any(is_local)
        );
    }
}
