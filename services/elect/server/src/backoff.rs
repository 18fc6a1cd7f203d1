//! Keeps a node out of the election for a while if its command keeps exiting.
//!
//! Where the highest id wins, a node that a service manager restarts would win every time. Its
//! failing command would then keep the other nodes from working. With a replicated log, the node
//! rejoins at once for its vote, but must not pass for healthy and preempt the leader.

use std::time::Duration;

use crate::command::Ended;
use crate::config::Config;
use crate::notes::Note;

/// The delay after the first early exit, in leader timeouts. The others need up to two of them to
/// elect a leader. Each further early exit doubles the delay.
const MIN_TIMEOUTS: u32 = 4;

/// The longest delay, in leader timeouts. A command that ran for this long did not exit early.
const MAX_TIMEOUTS: u32 = 64;

/// The time that the node must still wait before it joins the election.
pub(crate) fn remaining(config: &Config) -> Duration {
    let note = Note::early_exits(&config.dir);
    // An unusable directory is reported when the node joins.
    let exits = note.read().ok().flatten().filter(|_| applies(config)).unwrap_or(0);
    (config.timeout() * timeouts_after(exits)).saturating_sub(note.age())
}

/// Records how a command ended after it `ran` for some time.
pub(crate) fn record(config: &Config, ended: Ended, ran: Duration) {
    let note = Note::early_exits(&config.dir);
    let before = note.read().ok().flatten().unwrap_or(0);
    let exits = if is_early(config, ran) {
        before.saturating_add(u64::from(ended.is_by_itself()))
    } else {
        0
    };
    if applies(config) && exits != before {
        write(&note, exits);
    }
}

/// Records the consecutive `failures` of a node with a log that exits because its command has.
pub(crate) fn save_failures(config: &Config, failures: u64) {
    if config.algorithm.has_log() && config.peers.len() > 1 {
        write(&Note::early_exits(&config.dir), failures);
    }
}

/// The failures that the last run saved, if a supervisor has probably restarted it. They are
/// returned only once, so an operator's restart of this run clears them.
pub(crate) fn take_failures(config: &Config) -> u64 {
    let note = Note::early_exits(&config.dir);
    let failures = note.read().ok().flatten().unwrap_or(0);
    if !config.algorithm.has_log() || failures == 0 {
        return 0;
    }
    let is_recent = is_early(config, note.age());
    write(&note, 0);
    if is_recent { failures } else { 0 }
}

fn write(note: &Note, number: u64) {
    if let Err(error) = note.write(number) {
        tracing::warn!("{} cannot be written: {error}", note.path().display());
    }
}

/// Whether a command that `ran` for this long ended soon after its start.
pub(crate) fn is_early(config: &Config, ran: Duration) -> bool {
    ran < config.timeout() * MAX_TIMEOUTS
}

/// The time for which a running node leaves the work to others after consecutive `failures`.
pub(crate) fn recovery(config: &Config, failures: u64) -> Duration {
    let has_alternative = config.algorithm.has_log() || applies(config);
    config.timeout() * if has_alternative { timeouts_after(failures) } else { 1 }
}

fn applies(config: &Config) -> bool {
    // The lowest node leads only if no other does, so its absence would help no node.
    !config.algorithm.has_log() && config.peers.iter().any(|(id, _)| *id < config.id)
}

fn timeouts_after(exits: u64) -> u32 {
    match exits {
        0 => 0,
        _ => (MIN_TIMEOUTS << (exits - 1).min(16)).min(MAX_TIMEOUTS),
    }
}

#[cfg(test)]
mod tests {
    use std::process::ExitStatus;

    use super::*;
    use crate::config::Algorithm;

    #[test]
    fn the_delay_doubles_with_each_early_exit_and_ends_after_a_long_run() {
        assert_eq!([0, 1, 2, 5, 6, u64::MAX].map(timeouts_after), [0, 4, 8, 64, 64, 64]);

        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::new(2, [(1, "a:1"), (2, "b:1")], "unused".into());
        config.dir = dir.path().into();
        config.algorithm = Algorithm::Bully;
        config.timeout_ms = 60_000;
        let exited = Ended::ByItself(ExitStatus::default());
        record(&config, Ended::Stopped(ExitStatus::default()), Duration::ZERO);
        assert_eq!(remaining(&config), Duration::ZERO);
        record(&config, exited, Duration::ZERO);
        record(&config, exited, Duration::ZERO);
        assert!(remaining(&config) > config.timeout() * 7);
        record(&config, exited, config.timeout() * MAX_TIMEOUTS);
        assert_eq!(remaining(&config), Duration::ZERO);
    }
}
