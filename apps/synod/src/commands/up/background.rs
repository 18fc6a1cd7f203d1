//! `synod up --detach`: starts another `synod up`, relays its events until the cluster is ready,
//! and leaves it running.

use std::time::Duration;

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::output::tell;
use synod_cli::{LogFormat, say};
use synod_cluster::config::Cluster;
use synod_cluster::hold::{Holder, holder};
use synod_cluster::{Background, layout};
use tokio::time::{sleep, timeout};

use super::told::{self, Pids};
use super::{UpArgs, down, program};

/// Maximum wait for the cluster to become ready.
const PATIENCE: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(20);

pub(super) async fn start(args: &UpArgs, log_format: LogFormat) -> Result<Exit> {
    let dir = &args.dir;
    if let Some(Holder { pid, .. }) = holder(dir) {
        if args.json {
            tell(&json!({ "event": "running", "pid": pid.as_raw_pid(), "dir": dir }));
        } else {
            say!("the cluster in {} runs already, pid {pid}; nothing was changed", dir.display());
        }
        return Ok(Exit::Done);
    }
    // The files are created here, so that this process reports any errors in them.
    let (cluster, hold) = layout::prepare(dir, &args.wish())?;
    drop(hold);
    args.mind_port(&cluster);
    let mut stop = Stop::listen()?;
    let started = program(log_format)?;
    let started = Background::start(dir, &started, args.restart);
    let mut other = started.map_err(|error| {
        let what = format!("the cluster in {} cannot be started: {error}", dir.display());
        Failure::new(Exit::Data, what)
    })?;
    tokio::select! {
        ready = timeout(PATIENCE, until_ready(&mut other, args, &cluster)) => ready.unwrap_or_else(|_| {
            let what = format!(
                "the cluster in {} runs, and is not ready after {} s: its logs say why; `synod down` stops it",
                dir.display(),
                PATIENCE.as_secs()
            );
            Err(Failure::new(Exit::Unknown, what))
        }),
        () = stop.asked() => {
            down::stop(dir).await?;
            Ok(Exit::Done)
        }
    }
}

/// Prints events until the cluster is ready.
async fn until_ready(other: &mut Background, args: &UpArgs, cluster: &Cluster) -> Result<Exit> {
    let (dir, mut pids, mut why) = (&args.dir, Pids::new(), String::new());
    loop {
        // Checked before reading, so that the final events of an exited process are not missed.
        let ended = other.ended();
        let ended = ended.map_err(|error| Failure::new(Exit::Fatal, error))?;
        while let Some(event) = other.next_event() {
            let name = event["event"].as_str();
            if args.json && name.is_some() {
                tell(&event);
            }
            match name {
                Some("started") => {
                    pids = told::pids(&event);
                    if !args.json {
                        told::show_cluster(cluster, &pids, dir);
                    }
                }
                Some("ready") => {
                    if !args.json {
                        let leader = event["leader"].as_u64().unwrap_or_default();
                        told::show_how_to_use(leader, cluster, &pids, dir);
                        told::show_how_to_stop(dir);
                    }
                    return Ok(Exit::Done);
                }
                Some("ended") if !args.json => told::show_ended(&event),
                Some(_) => {}
                None => why = event["error"].as_str().unwrap_or_default().to_owned(),
            }
        }
        if let Some(status) = ended {
            return Err(Failure::new(Exit::of_node(status.code()), why));
        }
        sleep(LOOK_EVERY).await;
    }
}
