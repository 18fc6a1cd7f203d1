//! `synod up --detach`: starts another `synod up`, relays its events until the cluster is ready,
//! and leaves it running. If one runs already, has it start its missing nodes.

use std::path::Path;
use std::time::Duration;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::{LogFormat, outln};
use synod_cluster::config::Cluster;
use synod_cluster::event::Event;
use synod_cluster::lock::{self, Holder};
use synod_cluster::{Background, layout, running};
use tokio::time::{sleep, timeout};

use super::output::{self, Pids, print_event};
use super::{UpArgs, down, program};

/// Maximum wait for the cluster to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) async fn start(args: &UpArgs, log_format: LogFormat) -> Result<Exit> {
    let dir = &args.dir;
    // The files are created here, so that this process reports any errors in them.
    let (cluster, lock) = layout::prepare_with(dir, &args.options(), &args.settings)?;
    drop(lock);
    let mut stop = Stop::listen()?;
    let started = program(log_format)?;
    let started = Background::start(dir, &started, args.restart);
    let mut detached = started.map_err(|error| {
        let what = format!("the cluster in {} cannot be started: {error}", dir.display());
        Failure::new(Exit::Data, what)
    })?;
    tokio::select! {
        ready = timeout(READY_TIMEOUT, until_ready(&mut detached, args, &cluster)) => {
            ready.unwrap_or_else(|_| Err(not_ready(dir)))
        }
        () = stop.requested() => {
            down::stop(dir).await?;
            Err(Failure::new(Exit::NotDone, "interrupted before the cluster was ready"))
        }
    }
}

/// Starts the missing nodes of a cluster that `holder` runs.
pub(super) async fn complete(args: &UpArgs, holder: Holder) -> Result<Exit> {
    let dir = &args.dir;
    let mut cluster = running::check(dir, holder, &args.options(), &args.settings)?;
    for node in running::take_removed(dir, &mut cluster).await? {
        output::show_removed(node, args.json);
    }
    let mut stop = Stop::listen()?;
    let started = tokio::select! {
        started = timeout(READY_TIMEOUT, running::start_missing(dir, &cluster)) => {
            started.map_err(|_| not_ready(dir))??
        }
        () = stop.requested() => return Err(not_ready(dir)),
    };

    let pid = holder.pid;
    let unchanged = format!("is already running, pid {pid}; nothing was changed");
    if started.is_empty() && !args.detach {
        let what = format!(
            "{} is in use: its cluster {unchanged}; stop it with `synod down`, or choose another \
             directory with --dir",
            dir.display()
        );
        return Err(Failure::new(Exit::Data, what));
    }
    started.iter().for_each(|(node, pid)| output::show_restarted(*node, *pid, args.json));
    if args.json {
        print_event(&Event::Running { pid: pid.as_raw_pid(), dir: dir.clone() });
    } else if started.is_empty() {
        outln!("the cluster in {} {unchanged}", dir.display());
    }
    Ok(Exit::Done)
}

/// Waits until `holder` no longer runs the cluster in `dir`.
pub(super) async fn until_released(dir: &Path, holder: Holder) {
    while lock::holder(dir) == Some(holder) {
        sleep(POLL_INTERVAL).await;
    }
}

fn not_ready(dir: &Path) -> Failure {
    let what = format!(
        "the cluster in {} is running, but not ready yet: see its logs; `synod down` stops it",
        dir.display()
    );
    Failure::new(Exit::Unknown, what)
}

/// Prints events until the cluster is ready.
async fn until_ready(detached: &mut Background, args: &UpArgs, cluster: &Cluster) -> Result<Exit> {
    let (dir, mut pids, mut why) = (&args.dir, Pids::new(), String::new());
    loop {
        // Checked before reading, so that the final events of an exited process are not missed.
        let ended = detached.ended();
        let ended = ended.map_err(|error| Failure::new(Exit::Fatal, error))?;
        while let Some(event) = detached.next_event() {
            match event {
                Err(failure) => why = failure,
                Ok(event) if args.json => {
                    print_event(&event);
                    if let Event::Ready { .. } = event {
                        return Ok(Exit::Done);
                    }
                }
                Ok(Event::Started { nodes, .. }) => {
                    pids = nodes.iter().filter_map(|node| Some((node.node, node.pid?))).collect();
                    output::show_cluster(cluster, dir);
                }
                Ok(Event::Ready { leader, unrestored }) => {
                    let how_to_stop = output::how_to_stop(dir);
                    output::show_how_to_use(leader, &unrestored, cluster, &pids, dir, &how_to_stop)
                        .await;
                    return Ok(Exit::Done);
                }
                Ok(Event::Ended(node)) => output::show_ended(&node),
                Ok(_) => {}
            }
        }
        if let Some(status) = ended {
            return Err(match Exit::of_node(status.code()) {
                Exit::Done => {
                    Failure::new(Exit::NotDone, "the cluster was stopped before it was ready")
                }
                exit => Failure::new(exit, why),
            });
        }
        sleep(POLL_INTERVAL).await;
    }
}
