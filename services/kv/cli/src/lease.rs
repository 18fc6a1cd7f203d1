//! `synod kv lease`: grants, renews, revokes and shows leases.

use std::time::Duration;

use crate::script::parse_lease;
use clap::Subcommand;
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::listing::EscapeArgs;
use synod_cli::output::{bytes_as_json, print_json};
use synod_cli::{note, outln};
use synod_client::mvcc::LeaseId;
use synod_client::{KvClient, RequestError};
use synod_error::ErrorMessage;
use synod_io::duration;
use tokio::time::sleep;

/// Pause after a failed renewal.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

#[derive(Subcommand, Debug)]
pub(crate) enum LeaseCommand {
    /// Create a lease and print its id
    Grant {
        /// The time to live, in whole seconds and at least 2s. Other values are rounded up
        #[arg(value_parser = parse_ttl)]
        ttl: Duration,
    },
    /// Renew a lease until Ctrl-C; exit code 1 if it has ended
    KeepAlive {
        #[arg(value_parser = parse_lease)]
        id: LeaseId,
        /// Renew once and exit
        #[arg(long)]
        once: bool,
    },
    /// End a lease and delete its keys; exit code 1 if it has ended
    Revoke {
        #[arg(value_parser = parse_lease)]
        id: LeaseId,
    },
    /// Print the remaining time and the keys of a lease; exit code 1 if it has ended
    Show {
        #[arg(value_parser = parse_lease)]
        id: LeaseId,
        /// Omit the keys
        #[arg(long)]
        no_keys: bool,
        #[command(flatten)]
        escape: EscapeArgs,
    },
    /// Print the ids of all leases
    #[command(visible_alias = "ls")]
    List,
}

/// Parses a duration. A number without a unit means seconds, as it does for `etcdctl`.
pub(super) fn parse_ttl(text: &str) -> std::result::Result<Duration, ErrorMessage> {
    let unit = if text.bytes().all(|byte| byte.is_ascii_digit()) { "s" } else { "" };
    Ok(duration::parse_nonzero(&format!("{text}{unit}"))?)
}

/// Formats a lease id as `etcdctl` does.
pub(super) fn format_id(id: LeaseId) -> String {
    format!("{id:016x}")
}

pub(super) async fn run(kv: &KvClient, command: LeaseCommand, json: bool) -> Result<Exit> {
    match command {
        LeaseCommand::Grant { ttl } => {
            let granted = kv.grant(ttl).await?;
            let lease = format_id(granted.id);
            if json {
                print_json(&json!({ "lease": lease, "ttl_s": granted.ttl.as_secs() }));
            } else {
                outln!("{lease}");
            }
        }
        LeaseCommand::KeepAlive { id, once } => {
            let mut stop = Stop::listen()?;
            tokio::select! {
                renewed = keep_alive(kv, id, once, json) => renewed?,
                () = stop.requested() => if once {
                    return Err(Failure::new(Exit::Unknown, "interrupted before the renewal was confirmed"));
                },
            }
        }
        LeaseCommand::Revoke { id } => {
            return Ok(super::show_revision(kv.revoke(id).await?, json));
        }
        LeaseCommand::Show { id, no_keys, escape } => {
            let (lease, info) = (format_id(id), kv.lease_info(id, !no_keys).await?);
            let (ttl_s, remaining_s) = (info.ttl_s, info.remaining_s);
            if json {
                let keys: Vec<_> = info.keys.iter().map(|key| bytes_as_json(key)).collect();
                let keys = (!no_keys).then_some(keys);
                print_json(
                    &json!({ "lease": lease, "ttl_s": ttl_s, "remaining_s": remaining_s, "keys": keys }),
                );
            } else {
                outln!("lease {lease}: {remaining_s} s left of {ttl_s} s");
                info.keys.iter().for_each(|key| escape.print(&[key]));
            }
        }
        LeaseCommand::List => {
            for lease in kv.leases().await?.into_iter().map(format_id) {
                if json {
                    print_json(&json!({ "lease": lease }));
                } else {
                    outln!("{lease}");
                }
            }
        }
    }
    Ok(Exit::Done)
}

/// Renews the lease until it ends. An outage does not end this loop, because a new leader restarts
/// the time to live.
async fn keep_alive(kv: &KvClient, id: LeaseId, once: bool, json: bool) -> Result<()> {
    let (lease, ttl) = (format_id(id), kv.renew(id).await?);
    if json {
        print_json(&json!({ "lease": lease, "ttl_s": ttl.as_secs() }));
    } else {
        outln!("lease {lease} renewed for {} s", ttl.as_secs());
    }
    if once {
        return Ok(());
    }
    let kv = kv.without_deadline();
    loop {
        sleep(ttl / 4).await;
        while let Err(error) = kv.renew(id).await {
            if matches!(error, RequestError::Store(_)) || error.is_denial() {
                return Err(error.into());
            }
            note!("warning: the lease was not renewed, trying again: {error}");
            sleep(RETRY_PAUSE).await;
        }
    }
}
