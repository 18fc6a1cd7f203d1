//! Tests of commands that a new user guesses: help, mistyped commands, operator summaries.

use crate::addresses::Up;
use crate::cluster::{Ran, run, synod};

fn typed(words: &str) -> Ran {
    let dir = tempfile::tempdir().unwrap();
    run(synod(dir.path()).args(words.split(' ')))
}

#[test]
fn the_help_groups_all_commands_and_only_the_long_one_lists_exit_codes() {
    let (short, long) = (typed("-h").out, typed("--help").out);
    for help in [&short, &long] {
        assert!(help.starts_with("synod runs a replicated key-value store"), "{help}");
        assert!(
            help.contains("Start here:\n  up ") && help.contains("Operate a cluster:"),
            "{help}"
        );
        assert!(!help.contains("Other:"), "add the command to a group in help.rs: {help}");
    }
    assert!(!short.contains("Exit codes:") && long.contains("Exit codes:"));
}

#[test]
fn suggestions_stay_within_the_service() {
    for words in ["store lst", "store revoke", "store cas", "store sim"] {
        let ran = typed(words);
        assert!(ran.err.contains("the commands of 'store' are"), "{ran:?}");
        assert!(
            ["'kv", "'certs", "'users"].iter().all(|other| !ran.err.contains(other)),
            "{ran:?}"
        );
    }
}

#[test]
fn logs_and_timeout_are_accepted_and_removing_a_non_member_is_reported() {
    let up = Up::start("--nodes 1");
    assert_eq!(run(&mut up.command("logs")).code, Some(0));
    up.done("status");
    assert!(up.done("members remove 9").err.contains("node 9 is no member"));
    let ran = run(&mut up.command("members remove 9 --must-exist --timeout 1m"));
    assert!(ran.code == Some(1) && ran.err.contains("node 9 is no member"), "{ran:?}");
}

#[test]
fn a_backup_prints_counts_and_task_ids_stay_short_after_a_restore() {
    let up = Up::start("tasks --nodes 1 --secure");
    let saved = up.done("backup saved").out;
    assert!(saved.contains("tasks: instances 0") && saved.contains("users 1"), "{saved}");
    assert_eq!(run(&mut up.command("down")).code, Some(0));
    std::fs::remove_dir_all(up.dir.path().join("synod-data")).unwrap();
    for words in ["restore saved --dir synod-data --port 0", "up --detach"] {
        let ran = run(&mut up.command(words));
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }
    up.done("tasks run --name web --sandbox -- sleep 60");
    let tasks = up.done("tasks ps").out;
    assert!(tasks.contains("web.0.1 "), "{tasks}");
}
