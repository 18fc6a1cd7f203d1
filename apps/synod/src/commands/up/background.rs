//! `synod up --detach`: starts another `synod up`, relays its events until the cluster is ready,
//! and leaves it running.

use std::time::Duration;

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::output::print_json;
use synod_cli::{LogFormat, outln};
use synod_cluster::config::Cluster;
use synod_cluster::lock::{Holder, holder};
use synod_cluster::{Background, layout};
use tokio::time::{sleep, timeout};

use super::output::{self, Pids};
use super::{UpArgs, down, program};

/// Maximum wait for the cluster to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) async fn start(args: &UpArgs, log_format: LogFormat) -> Result<Exit> {
    let dir = &args.dir;
    if let Some(Holder { pid, .. }) = holder(dir) {
        if args.json {
            print_json(&json!({ "event": "running", "pid": pid.as_raw_pid(), "dir": dir }));
        } else {
            outln!(
                "the cluster in {} is already running, pid {pid}; nothing was changed",
                dir.display()
            );
        }
        return Ok(Exit::Done);
    }
    // The files are created here, so that this process reports any errors in them.
    let (cluster, lock) = layout::prepare_with(dir, &args.options(), &args.flags.settings())?;
    drop(lock);
    args.warn_of_ignored_port(&cluster);
    let mut stop = Stop::listen()?;
    let started = program(log_format)?;
    let started = Background::start(dir, &started, args.restart);
    let mut detached = started.map_err(|error| {
        let what = format!("the cluster in {} cannot be started: {error}", dir.display());
        Failure::new(Exit::Data, what)
    })?;
    tokio::select! {
        ready = timeout(READY_TIMEOUT, until_ready(&mut detached, args, &cluster)) => ready.unwrap_or_else(|_| {
            let what = format!(
                "the cluster in {} is running, but not ready after {} s: see its logs; `synod down` stops it",
                dir.display(),
                READY_TIMEOUT.as_secs()
            );
            Err(Failure::new(Exit::Unknown, what))
        }),
        () = stop.requested() => {
            down::stop(dir).await?;
            Ok(Exit::Done)
        }
    }
}

/// Prints events until the cluster is ready.
async fn until_ready(detached: &mut Background, args: &UpArgs, cluster: &Cluster) -> Result<Exit> {
    let (dir, mut pids, mut why) = (&args.dir, Pids::new(), String::new());
    loop {
        // Checked before reading, so that the final events of an exited process are not missed.
        let ended = detached.ended();
        let ended = ended.map_err(|error| Failure::new(Exit::Fatal, error))?;
        while let Some(event) = detached.next_event() {
            let name = event["event"].as_str();
            if args.json && name.is_some() {
                print_json(&event);
            }
            match name {
                Some("started") => {
                    pids = output::pids(&event);
                    if !args.json {
                        output::show_cluster(cluster, dir);
                    }
                }
                Some("ready") => {
                    if !args.json {
                        let leader = event["leader"].as_u64().unwrap_or_default();
                        output::show_how_to_use(leader, cluster, &pids, dir);
                        output::show_how_to_stop(dir);
                    }
                    return Ok(Exit::Done);
                }
                Some("ended") if !args.json => output::show_ended(&event),
                Some(_) => {}
                None => why = event["error"].as_str().unwrap_or_default().to_owned(),
            }
        }
        if let Some(status) = ended {
            return Err(Failure::new(Exit::of_node(status.code()), why));
        }
        sleep(POLL_INTERVAL).await;
    }
}
