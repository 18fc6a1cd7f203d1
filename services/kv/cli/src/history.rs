//! `synod kv history`: the size and the limit of the store's history.

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::print_json;
use synod_client::KvClient;
use synod_client::mvcc::{Configure, Output, Read, Write};
use synod_error::{ErrorMessage, message};
use synod_io::size;
use synod_kv_core::limits::{HISTORY_LIMIT_RANGE, MAX_HISTORY_BYTES};

pub(super) fn parse_limit(text: &str) -> std::result::Result<u64, ErrorMessage> {
    let (min, max) = HISTORY_LIMIT_RANGE.into_inner();
    match size::parse(text)? {
        bytes if HISTORY_LIMIT_RANGE.contains(&bytes) => Ok(bytes),
        _ => Err(message!("the limit must be from {} to {}", size::format(min), size::format(max))),
    }
}

pub(super) async fn run(kv: &KvClient, limit: Option<u64>, json: bool) -> Result<Exit> {
    if let Some(limit) = limit {
        kv.execute(Write::Configure(Configure::MaxHistoryBytes(limit))).await?;
    }
    let (settings, stats) = (kv.evaluate(Read::Settings), kv.evaluate(Read::Stats));
    let (Output::Settings(settings), Output::Stats(stats)) =
        (settings.await?.output, stats.await?.output)
    else {
        return Err(Failure::new(Exit::Fatal, "the server answered another request"));
    };
    let limit = settings.max_history_bytes.unwrap_or(MAX_HISTORY_BYTES as u64);
    let (bytes, oldest) = (stats.history_bytes, stats.compact_revision.unwrap_or(0).max(1));
    if json {
        print_json(&json!({ "bytes": bytes, "limit_bytes": limit, "oldest_revision": oldest }));
    } else {
        let (bytes, limit) = (size::format(bytes), size::format(limit));
        outln!("{bytes} of at most {limit}; the oldest readable revision is {oldest}");
    }
    Ok(Exit::Done)
}
