//! Tests of the tips, and of the table of guesses against the commands that exist.

use std::ffi::OsString;

use clap::Command;

use super::line::Line;
use super::table::{self, Advice};
use crate::{arguments, help};

/// The error for a command line. Empty if the line parses.
fn message(typed: &str) -> String {
    let cli = help::command();
    let args = ["synod"].into_iter().chain(typed.split(' ')).map(OsString::from);
    let args = arguments::reorder(args, &cli);
    let error = crate::parse(cli, &args).err();
    error.map(|error| super::improve(error, &args).to_string()).unwrap_or_default()
}

#[test]
fn a_guess_is_answered_with_the_right_command() {
    for (typed, expected) in [
        ("stop", "`synod down`"),
        ("health", "did you mean `synod doctor`?"),
        ("get k", "`synod kv get`, "),
        ("lease grant 10", "`synod kv lease grant 10`?"),
        ("snapshot save b.db", "`synod backup b.db`?"),
        ("backup save b.db", "`synod backup b.db`?"),
        ("node drain 1 --json", "`synod members drain 1 --json`?"),
        ("hdfs dfs -ls /", "`synod fs ls /`?"),
        ("redis-cli GET k", "`synod redis get k`?"),
        ("redis hset h a b", "redis-cli"),
        ("cache set k v --durable", "`synod redis`"),
        ("cache --durable status", "`synod redis`"),
        ("cache hset h a b", "redis-cli"),
        ("stauts", "`synod status`?"),
        ("frobnicate", "the commands of 'synod' are: up, "),
        ("tasks run sleep 1", "`synod tasks run -- sleep 1`"),
        ("tasks run web -- sleep 1", "`synod tasks run --name web -- sleep 1`?"),
        ("etcd snapshot save b.db", "`synod backup b.db`?"),
        ("queue failed", "`synod queue list --dead`?"),
        ("fs put hamlet.txt", "the destination comes last"),
        ("fs cat hamlet.txt", "did you mean /hamlet.txt?"),
        ("fs ls s3://photos/a", "did you mean /buckets/photos/a?"),
    ] {
        let message = message(typed);
        assert!(message.contains(expected), "{typed}: {message}");
    }
}

#[test]
fn a_guessed_flag_is_answered_with_one_that_the_command_has() {
    for (typed, expected) in [
        ("kv get k -o json", "use `--json`"),
        ("tasks ps --json-objects", "use `--json`"),
        ("--json-objects store keyspace ls", "use `--json`"),
        ("--endpoints a:1 kv get k", "use `--cluster"),
        ("kv put -http-addr=a:1 k v", "use `--cluster"),
        ("kv get -recurse k", "use `--prefix`"),
        ("tasks logs -follow web", "write `--follow` with two dashes"),
        ("up -p 7000", "`--port`?"),
        ("completions bash -o json", "the flags of 'completions' are: --log-format"),
        ("swarm raft --minutes 90s", "`--minutes` counts minutes"),
    ] {
        let message = message(typed);
        assert!(message.contains(expected), "{typed}: {message}");
    }
}

#[test]
fn a_hidden_command_is_never_suggested() {
    let mut hidden = 0;
    crate::conventions::walk(|path, command| {
        if command.is_hide_set() {
            hidden += 1;
            let name = command.get_name();
            for typed in [&path[..path.len() - 1], &path.to_uppercase(), &format!("{name}x")] {
                let message = message(typed);
                let mut tips = message.lines().filter(|line| line.contains("tip:"));
                assert!(!tips.any(|tip| tip.contains(name)), "{typed}: {message}");
            }
        }
    });
    assert!(hidden > 0);
}

/// Checks that `words` name a visible command, and only flags that it has.
fn assert_exists(cli: &Command, words: &str) {
    let all = Vec::from_iter(words.split(' '));
    let line = Line::until(cli, &all, None);
    assert!(!line.command().is_hide_set(), "{words}");
    for word in line.loose.iter().map(|at| all[*at]) {
        match word.strip_prefix("--") {
            Some("help" | "version") => {}
            Some(name) => assert!(line.flags().any(|flag| flag == name), "{words}: {word}"),
            None => assert!(!line.command().is_subcommand_required_set(), "{words}: {word}"),
        }
    }
}

#[test]
fn the_table_names_only_commands_that_exist() {
    let cli = help::command();
    for row in table::rows() {
        for path in row.paths.iter().filter(|path| !["*", "synod"].contains(path)) {
            let command = path.split(' ').try_fold(&cli, Command::find_subcommand);
            assert!(command.is_some(), "{row:?}");
        }
        match row.advice {
            Advice::Command(command) => assert_exists(&cli, command),
            Advice::Text(text) => {
                let commands =
                    table::code_spans(text).filter_map(|span| span.strip_prefix("synod "));
                commands.for_each(|command| assert_exists(&cli, command));
            }
        }
    }
}
