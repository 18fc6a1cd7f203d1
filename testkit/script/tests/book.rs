//! Scripts that pass, and scripts that fail with an error that helps, on Raft.

use std::fs;
use std::path::PathBuf;

use synod_engine::Without;
use synod_raft::{RULES, Raft};
use synod_script::{Played, ScriptError, compare, engine, play, play_on, rewrite};
use tempfile::TempDir;

/// Raft, from which tests take out rules.
type Log = Raft<Without>;

/// All rules are kept.
const ALL: fn() -> Without = Without::default;

const GOOD: &str = "\
# A script that says what happens.

nodes 1
----
ok

propose n1 a
show
----
n1 writes entries 2@1
n1 committed 2@1: a (#1)
n1: leader t1 of n1 vote n1 log (0@0)..2@1 commit 2 applied 2 [1 1]
";

/// A file with this text; it is gone with the folder.
fn file(text: &str) -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().expect("a folder for tests");
    let path = folder.path().join("script.txt");
    fs::write(&path, text).expect("a file for tests");
    (folder, path)
}

fn error(text: &str) -> ScriptError {
    let (_folder, path) = file(text);
    let error = compare::<Log>(&path, ALL()).expect_err("a script that fails");
    assert_eq!(fs::read_to_string(&path).ok().as_deref(), Some(text), "nothing was written");
    error
}

#[test]
fn a_script_with_the_right_output_passes_and_is_not_rewritten() {
    let (_folder, path) = file(GOOD);
    compare::<Log>(&path, ALL()).unwrap();
    rewrite::<Log>(&path, ALL()).unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), GOOD);
}

#[test]
fn a_script_with_other_output_reports_the_line_and_the_difference() {
    let error = error(&GOOD.replace("committed 2@1", "committed 3@1"));
    let ScriptError::Differs { line, diff, .. } = &error else { panic!("{error}") };
    assert_eq!(*line, 11);
    assert!(diff.starts_with("- n1 committed 3@1: a (#1)\n"), "{diff}");
    assert!(diff.contains("\n+ n1 committed 2@1: a (#1)\n"), "{diff}");
    assert!(error.to_string().contains("SYNOD_REWRITE=1"));
}

#[test]
fn commands_alone_are_completed() {
    let commands: String = GOOD
        .split("\n\n")
        .map(|block| format!("{}\n\n\n", block.split("----").next().unwrap().trim()))
        .collect();
    let (_folder, path) = file(&commands);
    rewrite::<Log>(&path, ALL()).unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), GOOD);
}

#[test]
fn an_invalid_line_is_reported_with_the_reason() {
    for (line, reason) in [
        ("wait 5", "wait takes a time, as in 500ms"),
        ("delay 5ms", "delay takes a link and a time, as in n1->n2 500ms"),
        ("delay n1->n2 5", "delay takes a time, as in 500ms"),
        ("engine zab", "this is for zab, and raft runs it"),
        ("crash n1 keeps", "crash takes one node"),
        ("chain n1", "chain takes nodes in a row"),
        ("star n7", "there is no n7"),
        ("join n1", "there is n1 already"),
        ("change n1", "change takes a node and changes, as in add n4"),
        ("change n1 add", "change takes a node and changes, as in add n4"),
        ("cut n1->n7", "there is no such link"),
        ("resume n5", "there is no n5"),
        ("jump n1", "there is no command \"jump\""),
        ("quiet", "quiet what?"),
        ("nodes 2", "there are nodes already"),
        ("crash 1", "\"1\" is no node; nodes are n1, n2, …"),
        ("crash n9", "there is no n9"),
        ("restart n1", "n1 is up"),
        ("tick n1 lunch", "which timer? n1 has set ["),
        ("deliver n1", "n1: a link is n1->n2"),
        ("deliver n2->n1", "no such message is in flight"),
        ("drop n1->n2 #0", "#0 is before the first message"),
        ("snapshot n1", "n1 has not asked for a snapshot"),
        ("settle down", "\"down\" is no node"),
        ("heal n1", "n1 is too much"),
        ("expect n1", "expect takes nodes and facts"),
        ("expect n1 king", "there is no fact \"king\""),
        ("expect n1 commit=x", "\"x\" is not a number"),
        ("given n1 log=1", "given takes a node, epoch=2 and log=1,1,2"),
        ("propose n1", "propose takes a node and commands"),
    ] {
        let error = error(&format!("nodes 2\n\n{line}\n"));
        let ScriptError::Command { line: 3, what, .. } = &error else { panic!("{line}: {error}") };
        assert!(what.starts_with(reason), "{line}: {what}");
    }
    let error = error("nodes 3 colour=7\n");
    assert!(error.to_string().ends_with("script.txt:1: there is no option \"colour\""), "{error}");
}

#[test]
fn expectations_must_hold_even_when_rewriting() {
    let text = GOOD.replace("show\n----", "expect n1 leader commit=3\n----");
    let (_folder, path) = file(&text);
    let error = rewrite::<Log>(&path, ALL()).expect_err("an expectation that fails");
    let ScriptError::Broken { line: 8, what, .. } = &error else { panic!("{error}") };
    assert!(what.starts_with("n1: expected commit=3, found commit=2"), "{what}");
    assert!(what.contains("n1 committed 2@1: a (#1)"), "what led to it: {what}");
    assert_eq!(fs::read_to_string(&path).unwrap(), text, "nothing was written");
}

#[test]
fn a_broken_invariant_fails_the_script_at_its_line() {
    const SPLIT: &str = "\
quiet tick n1 election
quiet tick n2 election
quiet deliver n1->n3
quiet deliver n2->n3
quiet deliver n3->*
quiet deliver n1->n3
quiet deliver n2->n3
";
    let (_folder, path) = file(&format!("nodes 3\n\n{SPLIT}"));
    rewrite::<Log>(&path, ALL()).unwrap();
    let rules = Without::named(RULES, &["one_vote_per_term"]).unwrap();
    let (_folder, path) = file(&format!("nodes 3\n\n{SPLIT}"));
    let error = compare::<Log>(&path, rules).expect_err("an invariant that fails");
    let ScriptError::Broken { line: 9, what, .. } = &error else { panic!("{error}") };
    assert!(what.starts_with("One Vote Per Term is violated"), "{what}");
}

#[test]
fn a_crash_loses_what_a_held_disk_had_not_synced() {
    let script = "\
nodes 1

hold n1
propose n1 a
expect n1 last=2 commit=1

sync n1
expect n1 commit=2 applies=a

propose n1 b
crash n1
expect n1 down

restart n1
expect n1 last=2

release n1
expect n1 leader epoch=2 commit=3 applies=a
";
    let (_folder, path) = file(script);
    rewrite::<Log>(&path, ALL()).unwrap();
}

/// Returns the last output lines of these commands, on three nodes led by n1.
fn output(commands: &str) -> String {
    let text = format!("nodes 3\nquiet tick n1 election\nquiet settle\n\n{commands}\n");
    let (_folder, path) = file(&text);
    rewrite::<Log>(&path, ALL()).expect("commands that make sense");
    let text = fs::read_to_string(&path).expect("what was written");
    text.rsplit("----\n").next().expect("a last part").to_owned()
}

/// Counts the heartbeats from n1 to this node, and those lost.
fn spoken(output: &str, to: &str) -> (usize, usize) {
    let lines = output.lines().filter(|line| line.starts_with(&format!("n1 -> {to} Heartbeat")));
    let lines: Vec<_> = lines.collect();
    (lines.len(), lines.iter().filter(|line| line.ends_with("(lost)")).count())
}

#[test]
fn messages_on_a_cut_link_are_lost_silently() {
    let cut = output("cut n1->*\ntick n1 heartbeat");
    assert_eq!((spoken(&cut, "n2"), spoken(&cut, "n3")), ((1, 1), (1, 1)), "{cut}");
    let healed = output("cut n1->n3\nquiet heal\ntick n1 heartbeat");
    assert_eq!((spoken(&healed, "n2"), spoken(&healed, "n3")), ((1, 0), (1, 0)), "{healed}");
}

#[test]
fn chain_and_star_close_the_links_between_unconnected_nodes() {
    let beats = "quiet settle\ntick n1 heartbeat";
    let chain = output(&format!("quiet chain n1 n2 n3\n{beats}"));
    assert_eq!((spoken(&chain, "n2"), spoken(&chain, "n3")), ((1, 0), (1, 1)), "{chain}");
    let star = output(&format!("quiet star n3\n{beats}"));
    assert_eq!((spoken(&star, "n2"), spoken(&star, "n3")), ((1, 1), (1, 0)), "{star}");
}

#[test]
fn a_message_that_is_duplicated_arrives_twice() {
    let twice = output("quiet tick n1 heartbeat\nquiet duplicate n1->n2\nsettle");
    let answers = |from: &str| twice.lines().filter(|line| line.starts_with(from)).count();
    assert_eq!((answers("n2 -> n1"), answers("n3 -> n1")), (2, 1), "{twice}");
}

#[test]
fn a_resumed_node_handles_all_queued_input_at_once() {
    let beat = "quiet tick n1 heartbeat\nquiet settle";
    let write = "quiet propose n1 a\nquiet settle\n\nexpect n2 last=1";
    let output = output(&format!("pause n2\n{beat}\n{write}\nresume n2"));
    assert!(output.contains("n2 -> n1 HeartbeatReply"), "{output}");
    assert!(output.contains("n2 -> n1 AppendReply t1 matches 2"), "{output}");
}

#[test]
fn while_time_passes_timers_fire_and_messages_arrive() {
    assert_eq!(output("quiet wait 60000ms\nexpect n1 leader epoch=1"), "ok\n");
    let elected = output("quiet crash n1\nquiet wait 5000ms\nexpect n2 n3 epoch=2");
    assert!(elected.contains(" leader in epoch 2"), "{elected}");
}

#[test]
fn a_message_that_is_delayed_arrives_when_its_time_has_come_and_not_before() {
    let beat = "quiet tick n1 heartbeat\nquiet delay n1->n2 20ms\nquiet settle";
    assert_eq!(output(&format!("{beat}\nexpect n2 leader=n1\nsettle")), "ok\n");
    let came = output(&format!("{beat}\nwait 20ms"));
    assert!(came.starts_with("n2 -> n1 HeartbeatReply"), "{came}");
}

#[test]
fn a_crash_may_keep_some_unsynced_records() {
    for (crash, last) in [("crash n1", 1), ("crash n1 keeps 1", 2), ("crash n1 keeps 9", 3)] {
        let script = "nodes 1\nhold n1\npropose n1 a\npropose n1 b\n";
        let (_folder, path) =
            file(&format!("{script}{crash}\nrestart n1\nexpect n1 last={last}\n"));
        rewrite::<Log>(&path, ALL()).unwrap();
    }
}

#[test]
fn narration_is_printed_at_the_end_of_its_block() {
    let (_folder, path) = file("engine raft\nnarrate\n\nnodes 1\npropose n1 a\n");
    assert_eq!(engine(&path).unwrap().as_deref(), Some("raft"));
    let Played { text, ended } = play::<Log>(&path, ALL(), false).unwrap();
    ended.unwrap();
    let narration = "n1 committed 2@1 (a) because a majority (n1) had stored it.\n";
    assert!(text.ends_with(narration), "{text}");
    let plain = GOOD.replace("show\n", "");
    let (_folder, path) = file(&plain);
    assert_eq!(engine(&path).unwrap(), None);
    assert!(play::<Log>(&path, ALL(), true).unwrap().text.ends_with(narration));
}

#[test]
fn output_before_a_failure_is_kept() {
    let (_folder, path) = file("nodes 1\n\npropose n1 a\n\nexpect n1 down\n\npropose n1 b\n");
    let Played { text, ended } = play::<Log>(&path, ALL(), false).unwrap();
    assert!(matches!(ended, Err(ScriptError::Broken { line: 5, .. })), "{ended:?}");
    assert!(text.contains("committed 2@1: a") && !text.contains("propose n1 b"), "{text}");
}

#[test]
fn without_a_rule_a_script_plays_on_to_the_violation() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/scenarios/figure_8.txt");
    let rules = Without::named(RULES, &["own_term_commit"]).unwrap();
    let stopped = play::<Log>(path, rules, false).unwrap().ended.unwrap_err().to_string();
    assert!(stopped.contains("expected commit=0"), "{stopped}");
    let Played { text, ended } = play_on::<Log>(path, rules, false).unwrap();
    assert!(text.contains("goes differently: n1: expected commit=0"), "{text}");
    assert!(ended.unwrap_err().to_string().contains("Leader Completeness is violated"));
    // An expectation that fails without a later violation is still the failure.
    let (_folder, path) = file("nodes 1\nexpect n1 down\n");
    let ended = play_on::<Log>(&path, rules, false).unwrap().ended;
    assert!(matches!(ended, Err(ScriptError::Broken { line: 2, .. })), "{ended:?}");
}

#[test]
fn a_script_has_the_commands_of_the_lab() {
    let commands = "quiet crash n1\nquiet run until any leader\nquiet step 3\nquiet run 1s";
    assert_ne!(output(&format!("{commands}\nexpect all epoch>=2 commit=2")), "");
    let vote = output("quiet crash n1\nquiet fire n2 election\ndeliver *->* prevote");
    assert!(vote.ends_with("n3 -> n2 PreVoteReply t2 yes\n"), "{vote}");
}
