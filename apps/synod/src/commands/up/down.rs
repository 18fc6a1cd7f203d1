//! `synod down`: stops the cluster that a `synod up` runs, in a terminal or detached.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::{counted, print_json};
use synod_cluster::config::Cluster;
use synod_cluster::discovery::local_dir;
use synod_cluster::layout::{CLUSTER_FILE, node_dir};
use synod_cluster::lock::{holder, node_process};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::commands::DECLARED;

/// Maximum wait for `synod up` to exit. Longer than the time that it gives its nodes to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Args, Debug)]
pub(crate) struct DownArgs {
    /// The cluster's data directory [default: that of the running `synod up`]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Print JSON, for programs
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(args: DownArgs) -> Result<Exit> {
    stop_and_report(&args).await.map_err(|failure| failure.in_json(args.json))
}

async fn stop_and_report(args: &DownArgs) -> Result<Exit> {
    let dir = if args.dir.is_some() { args.dir.clone() } else { local_dir()? };
    let cluster = match &args.dir {
        // An explicitly named directory must contain a cluster.
        Some(dir) => Some(Cluster::read(&dir.join(CLUSTER_FILE))?),
        None => dir.as_ref().and_then(|dir| Cluster::read(&dir.join(CLUSTER_FILE)).ok()),
    };
    let mut stopped = None;
    let mut nodes = 0;
    let mut ended_tasks = 0;
    if let Some(dir) = &dir {
        let ids = || cluster.iter().flat_map(|cluster| &cluster.nodes).map(|node| node.id);
        nodes = ids().filter_map(|node| node_process(dir, node)).count();
        stopped = stop(dir).await?;
        // A node that was started by hand is no child of `synod up`.
        for node in ids() {
            terminate(&node_dir(dir, node), &|| node_process(dir, node)).await?;
        }
        if let Some(cluster) = &cluster {
            ended_tasks = end_tasks(dir, cluster).await;
        }
    }

    let id = cluster.as_ref().map(|cluster| format!("{:016x}", cluster.cluster));
    if args.json {
        let pid = stopped.map(Pid::as_raw_pid);
        let has_stopped = pid.is_some() || nodes > 0;
        print_json(&json!({ "stopped": has_stopped, "cluster": id, "dir": dir, "pid": pid }));
        return Ok(Exit::Done);
    }
    let location =
        dir.as_deref().map_or_else(|| "here".into(), |dir| format!("in {}", dir.display()));
    let count = counted(nodes, "node");
    match stopped {
        Some(pid) => outln!(
            "stopped cluster {} {location}: {count}, and the `synod up` that ran them, pid {pid}",
            id.unwrap_or_default()
        ),
        None if nodes > 0 => outln!("stopped {count} {location}, which were started by hand"),
        None if ended_tasks > 0 => {
            outln!(
                "no `synod up` runs a cluster {location}; ended {ended_tasks} tasks that it had left"
            );
        }
        None => outln!("no `synod up` runs a cluster {location}; nothing was stopped"),
    }
    Ok(Exit::Done)
}

/// Ends the tasks that outlived their nodes, and returns their number. A node leaves its tasks running if it is killed
/// or gets SIGTERM.
pub(super) async fn end_tasks(dir: &Path, cluster: &Cluster) -> usize {
    let end_tasks =
        |dir: &Path| DECLARED.iter().map(|service| (service.end_programs)(dir)).sum::<usize>();
    let dirs = cluster.nodes.iter().map(|node| node_dir(dir, node.id));
    let ending: JoinSet<_> = dirs.fold(JoinSet::new(), |mut ending, dir| {
        ending.spawn_blocking(move || end_tasks(&dir));
        ending
    });
    ending.join_all().await.into_iter().sum()
}

/// Stops the `synod up` that runs the cluster in `dir`, and waits for it. Returns that process, if
/// there was one.
pub(super) async fn stop(dir: &Path) -> Result<Option<Pid>> {
    terminate(dir, &|| holder(dir).map(|holder| holder.pid)).await
}

/// Stops the process that `find` names as the user of `dir`, and waits for it.
async fn terminate(dir: &Path, find: &dyn Fn() -> Option<Pid>) -> Result<Option<Pid>> {
    let Some(pid) = find() else { return Ok(None) };
    match kill_process(pid, Signal::TERM) {
        // The process may have exited meanwhile.
        Ok(()) | Err(rustix::io::Errno::SRCH) => {}
        Err(error) => {
            let what =
                format!("process {pid}, which runs {}, cannot be stopped: {error}", dir.display());
            return Err(Failure::new(Exit::NotDone, what));
        }
    }
    let deadline = Instant::now() + STOP_TIMEOUT;
    while find() == Some(pid) {
        if Instant::now() > deadline {
            let what = format!(
                "process {pid}, which runs {}, has not stopped after {} s; `kill -9 {pid}` ends it \
                 and its nodes without losing data",
                dir.display(),
                STOP_TIMEOUT.as_secs()
            );
            return Err(Failure::new(Exit::Unknown, what));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(Some(pid))
}
