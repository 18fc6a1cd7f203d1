//! The ways in which a serving node ends.

use std::sync::Arc;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cluster::config::Node;
use synod_cluster::lifecycle::{announce_restart, hand_over_services};
use synod_cluster::notify;
use synod_http::HttpServer;
use synod_runtime::{AnyNode, StopReason};
use tokio::sync::Notify;

use super::{Ending, damage, volumes};

pub(crate) enum StopCause {
    Signal(&'static str),
    Removed,
    Remounted,
}

pub(crate) async fn cause(
    config: &Node,
    signal: impl Future<Output = Result<&'static str>>,
    removed: Option<Arc<Notify>>,
) -> Result<StopCause> {
    // Without a removal to wait for, the default never fires.
    let removed = removed.unwrap_or_default();
    tokio::select! {
        signal = signal => signal.map(StopCause::Signal),
        () = removed.notified() => Ok(StopCause::Removed),
        () = volumes::until_remounted(config) => Ok(StopCause::Remounted),
    }
}

/// The part of a graceful stop during which the node still serves.
pub(crate) async fn announce(config: &Node, http: &HttpServer, cause: StopCause) -> Ending {
    let ending = match cause {
        StopCause::Signal(signal) => {
            notify::stopping();
            tracing::info!(node = config.id, signal, "stopping");
            Ending::Stopped
        }
        // A removed node has nothing to hand over, and will not be back.
        StopCause::Removed => {
            notify::stopping();
            return Ending::Stopped;
        }
        // The process stays, and systemd would kill one that has announced its end.
        StopCause::Remounted => Ending::Restart,
    };
    http.prepare_stop().await;
    announce_restart(config, http).await;
    hand_over_services(http).await;
    ending
}

/// Waits until the node stops by itself.
pub(crate) async fn by_itself(config: &Node, node: &AnyNode) -> Result<Ending> {
    match node.stopped().await {
        StopReason::Damaged(what) if node.has_lost_folder() => Ok(Ending::LostFolder(what)),
        reason => exit(config, reason),
    }
}

pub(crate) fn after_shutdown(config: &Node, reason: StopReason, planned: Ending) -> Result<Ending> {
    match (reason, planned) {
        // Further volumes may change during the stop. The next start would find real damage again.
        (StopReason::Damaged(what), Ending::Restart) => Ok(Ending::LostFolder(what)),
        (reason, planned) => exit(config, reason).map(|_| planned),
    }
}

fn exit(config: &Node, reason: StopReason) -> Result<Ending> {
    match reason {
        StopReason::Shutdown => {
            tracing::info!(node = config.id, "stopped");
            Ok(Ending::Stopped)
        }
        StopReason::Damaged(what) => damage::after_stop(config, &what),
        StopReason::Fatal(what) => {
            let what = format!("{what}; the node stopped; nothing that was acknowledged is lost");
            Err(Failure::new(Exit::Fatal, what))
        }
    }
}
