//! `EXEC`: all commands or none, if the watched keys are unchanged.

use synod_redis_keyspace::command::Command;
use synod_redis_keyspace::{Flags, Reply};
use synod_redis_scripts::{Scripts, Target};

use super::admission::Bounds;
use super::run::{Need, Run};
use crate::message::Commands;

/// Limit on a transaction's replies, new data and effects together.
const TRANSACTION_BYTES: usize = 256 << 20;

/// Runs a transaction if its `count` watches are unchanged. Fails as [`Run::bounded`] does.
pub(super) fn run_watched(
    run: &mut Run<'_>,
    commands: &Commands,
    count: u64,
    bounds: Bounds,
    scripts: &mut Scripts,
    reply: &mut Reply<'_>,
) -> Result<(), Need> {
    let Some(watches) = run.take_unchanged_watches(count) else {
        reply.null_array();
        return Ok(());
    };
    let ran =
        run.bounded(bounds, reply, |run, reply| run_transaction(run, commands, scripts, reply));
    if ran.is_err() {
        // The next attempt needs new watches, because the undone writes have triggered these.
        watches.iter().for_each(|(database, watch)| run.watch(*database, &[watch.key()]));
    }
    ran
}

fn run_transaction(
    run: &mut Run<'_>,
    commands: &Commands,
    scripts: &mut Scripts,
    reply: &mut Reply<'_>,
) {
    let (mut count, mut grows, mut disk_refusal) = (0, false, None);
    commands.visit(|args, _| {
        if let Some(command) = Command::find(args[0]) {
            grows |= command.flags.contains(Flags::DENYOOM);
            disk_refusal = disk_refusal.or(run.disk_refusal(command));
        }
        count += 1;
        true
    });
    // The replies of a pipeline's earlier commands stay.
    let start = reply.position();
    let discard = |why: &str, reply: &mut Reply<'_>| {
        reply.rewind(start);
        reply.error(&format!("EXECABORT Transaction discarded because of: {why}"));
    };
    if let Some(error) = disk_refusal {
        return discard(error, reply);
    } else if grows && !run.admit() {
        return discard(run.refusal(), reply);
    }

    let (checkpoint, used_bytes) = (run.checkpoint(), run.state.used_bytes());
    let mut failure = None;
    reply.array(count);
    commands.visit(|args, _| {
        let is_whole = run.within_transaction(args, scripts, reply);
        let growth = run.state.used_bytes().saturating_sub(used_bytes) as usize;
        if !is_whole {
            failure = Some("a script has exceeded a limit");
        } else if reply.position() - start + growth + run.records.len() - checkpoint.records
            > TRANSACTION_BYTES
        {
            failure = Some("its replies, new data and effects exceed 256 MiB");
        }
        failure.is_none()
    });
    if let Some(why) = failure {
        run.undo(&checkpoint);
        discard(why, reply);
    }
}
