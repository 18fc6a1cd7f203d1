//! Services that refuse everything, or store nothing, get no verdict.

use synod_check::recorded::{Consistency, Kind, Recording};
use synod_check::{DEFAULT_MAX_STEPS, Verdict};

/// A history in Jepsen's format. Each call is its function, its argument, its end and its result.
fn jepsen(calls: &[[&str; 4]]) -> String {
    let events = calls.iter().enumerate().map(|(process, [function, value, end, found])| {
        let event = |kind, value| {
            format!("{{:process {process}, :type :{kind}, :f :{function}, :value {value}}}\n")
        };
        event("invoke", value) + &event(end, found)
    });
    events.collect()
}

fn judge(text: &str, consistency: Option<Consistency>) -> Verdict {
    let kind = text.contains(":dequeue").then_some(Kind::Queue);
    let recording = Recording::read(text.as_bytes(), None, kind).expect(text);
    let consistency = consistency.unwrap_or_else(|| recording.usual());
    recording.judge(consistency, DEFAULT_MAX_STEPS, &mut |_| ()).verdict
}

#[track_caller]
fn assert_undecided(verdict: &Verdict, reason: &str) {
    assert!(verdict.to_string().starts_with("undecided"), "{verdict}");
    assert!(verdict.to_string().contains(reason), "{verdict}");
}

#[test]
fn a_history_passes_only_if_it_shows_a_write() {
    for (write, value, read, question, nothing, something) in [
        ("write", "1", "read", "nil", "nil", "1"),
        ("append", "1", "read", "nil", "[]", "[1]"),
        ("append", "\"a\"", "get", "nil", "\"\"", "\"a\""),
        ("add", "1", "read", "nil", "#{}", "#{1}"),
        ("enqueue", "1", "dequeue", "nil", "nil", "1"),
        ("txn", "[[:w :x 1]]", "txn", "[[:r :x nil]]", "[[:r :x nil]]", "[[:r :x 1]]"),
    ] {
        let verdict = |write_end, read_end, found| {
            let calls = [[write, value, write_end, value], [read, question, read_end, found]];
            judge(&jepsen(&calls), None)
        };
        assert_undecided(&verdict("info", "ok", nothing), "no write was acknowledged");
        assert_eq!(verdict("info", "ok", something), Verdict::Ok, "{write}");
        assert_eq!(verdict("ok", "ok", something), Verdict::Ok, "{write}");
        assert!(matches!(verdict("ok", "ok", nothing), Verdict::Illegal(_)), "{write}");
    }
}

#[test]
fn refusals_unknown_outcomes_and_missing_keys_get_no_verdict_at_any_level() {
    let refused = jepsen(&[["write", "1", "fail", "1"], ["read", "nil", "ok", "nil"]]);
    let unknown = jepsen(&[["write", "1", "info", "1"], ["read", "nil", "info", "nil"]]);
    let absent = r#"{"client":1,"invoked":1,"input":{"delete":{"key":"a"}},"returned":{"at":2,"output":"absent"}}"#;
    for level in ["linearizable", "sequential"] {
        for text in [&refused, &unknown, absent] {
            assert_undecided(&judge(text, level.parse().ok()), "no write was acknowledged");
        }
    }
}

#[test]
fn a_kind_of_operation_that_often_fails_must_also_succeed() {
    let write = ["write", "1", "ok", "1"];
    for [function, value] in [["read", "nil"], ["cas", "[1 2]"]] {
        let history = |failures| {
            jepsen(&[vec![write], vec![[function, value, "fail", value]; failures]].concat())
        };
        assert_eq!(judge(&history(3), None), Verdict::Ok, "a few failures are ordinary");
        let reason = format!("none of its 50 :{function} operations succeeded");
        assert_undecided(&judge(&history(50), None), &reason);
    }
}

#[test]
fn a_multicast_that_delivers_nothing_gets_no_verdict() {
    let text = r#"{"history":"synod","version":1,"model":"multicast"}
                  {"process":1,"does":{"send":{"message":"a"}}}
                  {"process":1,"does":"crash"}"#;
    assert_undecided(&judge(text, None), "no message was delivered");
}
