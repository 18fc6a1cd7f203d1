//! Completes a local cluster that another `synod up` already runs.
//!
//! A node must be a child of that process, so that it ends with the cluster. The empty file
//! `nodeN.start` asks for its start, and the answer is the node's pid in that file.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use synod_client::{Options, status_of, survey};
use synod_engine::SmallMap;
use tokio::time::sleep;

use crate::config::{AUTH, Cluster, Member, Node, Setting};
use crate::error::{Error, Kind, Result};
use crate::layout::{self, LocalOptions};
use crate::local::{self, Local};
use crate::lock::{Holder, node_process};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Checks that the cluster that `holder` runs in `dir` has everything that is asked for.
/// Fails if the cluster contradicts `options`, or must be restarted for them.
pub fn check(
    dir: &Path,
    holder: Holder,
    options: &LocalOptions,
    settings: &[Setting],
) -> Result<Cluster> {
    let cluster = layout::existing(dir, options)?;
    for member in &cluster.nodes {
        let node = Node::read(&layout::node_file(dir, member.id))?;
        let is_hosted = |name: &str| node.services.has(name) || name == AUTH && node.tls.is_some();
        let mut lacking =
            Vec::from_iter(options.services.iter().filter(|name| !is_hosted(name)).cloned());
        for Setting { service, key, value } in settings {
            if node.table(service).get(key) != Some(value) {
                lacking.push(format!("--{}", key.replace('_', "-")));
            }
        }
        if options.restart && !holder.restarts {
            lacking.push("--restart".into());
        }

        // A restart ends tasks and drops data that is only in memory, so the user decides on it.
        if !lacking.is_empty() {
            let what = format!(
                "the cluster in {0} is running without {1}; nothing was changed; stop it with \
                 `synod down --dir '{0}'`, and repeat this command",
                dir.display(),
                lacking.join(", ")
            );
            return Err(Error::new(Kind::Data, what));
        }
    }
    Ok(cluster)
}

/// Takes the nodes that are down and were removed out of `cluster`, and returns them. A node whose
/// file has `join = true` stays, because it may be meant to be added again.
/// Fails if the cluster's certificates cannot be read.
pub async fn take_removed(dir: &Path, cluster: &mut Cluster) -> Result<Vec<u64>> {
    let options = Options::default();
    let addresses = Vec::from_iter(cluster.nodes.iter().map(|node| node.client.clone()));
    let nodes = cluster.own_connector()?.scope(survey(addresses, &options)).await;
    // Without a leader, any node may be the one that the majority lacks.
    let Some(members) = crate::removed::members(&nodes) else { return Ok(Vec::new()) };

    let is_removed = |node: &mut Member| {
        !members.contains(&node.id)
            && node_process(dir, node.id).is_none()
            && Node::read(&layout::node_file(dir, node.id)).is_ok_and(|file| !file.join)
    };
    Ok(cluster.nodes.extract_if(.., is_removed).map(|node| node.id).collect())
}

/// Has the missing nodes started, and waits without a time limit until the cluster is ready.
/// Returns the pids of those nodes.
/// Fails if a node ends again at once.
pub async fn start_missing(dir: &Path, cluster: &Cluster) -> Result<BTreeMap<u64, u32>> {
    let connector = cluster.own_connector()?;
    let options = Options::default();
    let mut pids = SmallMap::new();
    let mut started = BTreeMap::new();
    for member in &cluster.nodes {
        // The request for a node that runs is never read, so no earlier check can be outdated.
        let request = Request::create(dir, member.id)?;
        let pid = connector.clone().scope(request.until_running(dir, member, &options)).await?;
        pids.insert(member.id, pid);
        if request.answer().is_some() {
            started.insert(member.id, pid);
        }
    }

    if let Some(first) = cluster.nodes.first() {
        let first = Node::read(&layout::node_file(dir, first.id))?;
        local::ready(cluster, pids, first.services, &connector).await;
    }
    Ok(started)
}

fn request_file(dir: &Path, node: u64) -> PathBuf {
    dir.join(format!("node{node}.start"))
}

/// The file of a request. It is removed when dropped.
struct Request(PathBuf);

impl Request {
    fn create(dir: &Path, node: u64) -> Result<Self> {
        let file = request_file(dir, node);
        fs::write(&file, "").map_err(|error| layout::cannot(&file, &error))?;
        Ok(Self(file))
    }

    fn answer(&self) -> Option<Pid> {
        Pid::from_raw(fs::read_to_string(&self.0).ok()?.parse().ok()?)
    }

    /// Waits until the node answers. Returns its pid.
    async fn until_running(&self, dir: &Path, member: &Member, options: &Options) -> Result<u32> {
        loop {
            if let Ok(report) = status_of(&member.client, options).await {
                return Ok(report.pid);
            }
            if self.answer().is_some_and(|pid| test_kill_process(pid) == Err(Errno::SRCH)) {
                let why = layout::last_line(&layout::log_file(dir, member.id)).unwrap_or_default();
                let why = why.trim_start_matches("error: ");
                return Err(Error::new(
                    Kind::Data,
                    format!("node {} does not start: {why}", member.id),
                ));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        fs::remove_file(&self.0).ok();
    }
}

impl Local {
    /// Waits until [`start_missing`] asks for a node that has ended, and returns that node.
    pub fn start_requested(&self, dir: &Path) -> impl Future<Output = u64> + use<> {
        let nodes = self.described.nodes.iter().map(|node| node.id);
        let ended = Vec::from_iter(nodes.filter(|node| self.nodes.pid(*node).is_none()));
        let dir = dir.to_owned();
        async move {
            while !ended.is_empty() {
                sleep(POLL_INTERVAL).await;
                for &node in &ended {
                    let is_requested =
                        fs::read(request_file(&dir, node)).is_ok_and(|answer| answer.is_empty());
                    // The user may have started the node by hand.
                    if is_requested && node_process(&dir, node).is_none() {
                        return node;
                    }
                }
            }
            std::future::pending().await
        }
    }

    /// Starts a node that was [requested](Self::start_requested). Returns its pid.
    pub fn start_again(&mut self, dir: &Path, node: u64) -> Result<u32> {
        // The request goes first, so that a start that fails is not repeated.
        let file = request_file(dir, node);
        fs::remove_file(&file).ok();
        self.nodes.spawn(node)?;
        let pid = self.nodes.pid(node).expect("the node was just started");
        // On a full disk, the other command still sees the node answer.
        fs::write(&file, pid.to_string()).ok();
        Ok(pid)
    }
}
