//! Tests of commands that a new user guesses: help, mistyped commands, operator summaries.

use crate::addresses::Up;
use crate::cluster::{Ran, run, synod, three_ports};

fn typed(words: &str) -> Ran {
    let dir = tempfile::tempdir().unwrap();
    run(synod(dir.path()).args(words.split(' ')))
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_help_groups_all_commands_and_only_the_long_one_lists_exit_codes() {
    let (short, long) = (typed("-h").out, typed("--help").out);
    for help in [&short, &long] {
        let first_screen = help.lines().take(22).skip_while(|line| *line != "Learn:");
        let words = Vec::from_iter(first_screen.filter_map(|line| line.split_whitespace().next()));
        assert_eq!(
            words.join(" "),
            "Learn: demo lab Try: up kv status ui down Run: init join doctor Use"
        );
        assert!(!help.contains("Other:"), "add the command to a group in help.rs: {help}");
    }
    assert!(!short.contains("Exit codes:") && long.contains("Exit codes:"));
}

#[test]
#[ignore = "ci: starts real processes"]
fn suggestions_stay_within_the_service() {
    for words in ["store lst", "store revoke", "store sim"] {
        let ran = typed(words);
        assert!(ran.err.contains("the commands of 'store' are"), "{ran:?}");
        assert!(
            ["'kv", "'certs", "'users"].iter().all(|other| !ran.err.contains(other)),
            "{ran:?}"
        );
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn logs_and_timeout_are_accepted_and_removing_a_non_member_is_reported() {
    let up = Up::start("--nodes 1");
    assert_eq!(run(&mut up.command("logs")).code, Some(0));
    up.done("status");
    assert!(up.done("members remove 9").err.contains("node 9 is no member"));
    let ran = run(&mut up.command("members remove 9 --must-exist --timeout 1m"));
    assert!(ran.code == Some(1) && ran.err.contains("node 9 is no member"), "{ran:?}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_backup_prints_counts_and_task_ids_stay_short_after_a_restore() {
    let up = Up::start("tasks --nodes 1 --secure");
    let saved = up.done("backup saved").out;
    assert!(saved.contains("tasks: instances 0") && saved.contains("users 1"), "{saved}");
    assert_eq!(run(&mut up.command("down")).code, Some(0));
    std::fs::remove_dir_all(up.dir.path().join("synod-data")).unwrap();
    for words in ["restore saved --dir synod-data --port 0", "up --detach"] {
        run(&mut up.command(words)).expect_code(0);
    }
    up.done("tasks run --name web --sandbox -- sleep 60");
    let tasks = up.done("tasks ps").out;
    assert!(tasks.contains("web.0.1 "), "{tasks}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_wrong_guess_exits_with_2_and_its_tip_is_in_the_json_too() {
    let ran = typed("kv put -http-addr=127.0.0.1:1 k v");
    assert!(ran.code == Some(2) && ran.out.is_empty() && ran.err.contains("--cluster"), "{ran:?}");
    let error: serde_json::Value = serde_json::from_str(&typed("health --json").out).unwrap();
    assert_eq!(error["tips"][0], "did you mean `synod doctor --json`?");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_service_that_is_not_hosted_has_one_message_and_keeps_its_exit_code() {
    let up = Up::start("--nodes 1");
    for (words, service, code) in [
        ("fs ls /", "fs", 5),
        ("store get k", "store", 3),
        ("cache get k", "cache", 3),
        ("redis get k", "redis", 3),
        ("zookeeper ls /", "zookeeper", 3),
        ("tasks ps", "tasks", 2),
        ("job list --run-on cluster", "jobs", 3),
    ] {
        let ran = run(&mut up.command(words));
        let parts = [format!("does not host {service};"), format!(" up {service} --detach`")];
        assert!(
            ran.code == Some(code) && parts.iter().all(|part| ran.err.contains(part)),
            "{ran:?}"
        );
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn keys_are_listed_alike_and_surprises_get_a_note() {
    let up = Up::start("store cache --nodes 1");
    up.done("store status --wait");
    up.done("cache status --wait");
    std::fs::write(up.dir.path().join("notes"), "text").unwrap();
    for service in ["kv", "store", "cache"] {
        let done = |words: &str| up.done(&format!("{service} {words}"));
        done("put a[1]/x one");
        assert!(done("put b @notes").err.contains("`- < notes`"));
        assert_eq!(done("keys --prefix a[1]").out, "a[1]/x\n");
        assert_eq!(done("get --prefix b").out, "b\t@notes\n");
    }
    assert!(up.done("kv ls a").err.contains("--prefix"));
    assert_eq!(up.done("kv ls b").err, "");
    assert!(up.done("cache keys a").err.contains("--prefix"));
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_job_that_needs_a_reduce_task_is_refused_without_one() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("lines"), "b 1\na 2\n").unwrap();
    let job = |words: &str| {
        let mut command = synod(dir.path());
        run(command.env("SYNOD_JOBS", dir.path().join("jobs")).arg("job").args(words.split(' ')))
    };
    for words in ["sort --field 2", "sort", "count --output out"] {
        let ran = job(&format!("{words} --reduces 0 lines"));
        assert!(ran.code == Some(2) && ran.err.contains("needs a reduce task"), "{ran:?}");
    }
    assert!(job("list").err.contains("--run-on cluster"));
}

#[test]
#[ignore = "ci: starts real processes"]
fn elect_takes_its_program_after_two_dashes_and_explains_a_changed_group() {
    let dir = tempfile::tempdir().unwrap();
    let peers = format!("1=127.0.0.1:{}", three_ports());
    let elect = |words: &str| {
        run(synod(dir.path())
            .args(["elect", "--id", "1", "--peers", &peers])
            .args(words.split(' ')))
    };
    let ran = elect("-- echo --exec");
    assert!(ran.out == "--exec\n" && ran.err.contains("--stay"), "{ran:?}");
    let ran = elect("--name other");
    assert!(ran.code == Some(6) && ran.err.contains("a group with another --name"), "{ran:?}");
}
