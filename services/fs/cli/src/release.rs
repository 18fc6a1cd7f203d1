//! `release`: deletes the chunks that servers keep because the master has no record of them.

use std::time::{Duration, Instant};

use indicatif::HumanBytes;
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::confirm;
use synod_engine::SmallMap;
use synod_fs_client::disks::Kept;
use synod_fs_client::{Client, NodeId};
use tokio::time::sleep;

use crate::About;
use crate::show::done;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time that the servers get for the deletion.
const TIMEOUT: Duration = Duration::from_mins(2);

pub(crate) fn list(unaccounted: &SmallMap<NodeId, Kept>) {
    for (NodeId(id), kept) in unaccounted {
        outln!("unaccounted chunks on node {id}: {} ({})", kept.chunks, HumanBytes(kept.bytes));
    }
}

pub(crate) async fn run(client: &Client, accept_data_loss: bool, json: bool) -> Result<()> {
    let shown = client.unaccounted().await.about("release")?;
    let chunks: u64 = shown.values().map(|kept| kept.chunks).sum();
    if !json {
        list(&shown);
    }
    if chunks > 0 && !accept_data_loss {
        let why = "the unaccounted chunks may be the last copies of files that a newer data \
                   directory knows; --accept-data-loss deletes them; nothing was changed";
        return Err(Failure::new(Exit::NotDone, why));
    }

    let started_at = Instant::now();
    let mut left = shown.clone();
    while left.keys().any(|id| shown.contains_key(id)) {
        if started_at.elapsed() > TIMEOUT {
            let why = "some chunks are left; see `synod fs health`, and the logs of their servers";
            return Err(Failure::new(Exit::Unknown, why));
        }
        sleep(POLL_INTERVAL).await;
        left = client.release_unaccounted(&shown).await.about("release")?;
    }

    if !json {
        confirm(format_args!("chunks released: {chunks}"));
    }
    done(json, &json!({ "released": shown }));
    Ok(())
}
