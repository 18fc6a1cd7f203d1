//! Programs in Rust are built before they are tested. These have no dependencies, so they build
//! in a moment. `.ci/course` builds the course's own project.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;

use synod_lab_tester::Verdict::{Nondeterministic, Passed};

use crate::lab::Lab;

const MANIFEST: &str = "[package]\nname = \"mine\"\nedition = \"2024\"\n[workspace]\n";
const TEST: &str = "test unique-ids --seeds 1 --node-count 1 --bin @mine/src/bin/node.rs";

/// A node that gives out ids, and reports a set of the type `SET` as its state.
const NODE: &str = r##"
fn main() {
    let send = |dest: &str, body: &str| println!(r#"{{"src":"n0","dest":"{dest}","body":{{{body}}}}}"#);
    for line in std::io::stdin().lines().map(Result::unwrap) {
        let field = |name: &str| {
            let value = line.split(&format!("\"{name}\":")).nth(1).unwrap();
            value.split([',', '}']).next().unwrap()
        };
        let reply = |body: &str| {
            send(field("src").trim_matches('"'), &format!(r#"{body},"in_reply_to":{}"#, field("msg_id")));
        };
        match field("type").trim_matches('"') {
            "init" => {
                reply(r#""type":"init_ok","virtual_time":true"#);
                continue;
            }
            "generate" => reply(&format!(r#""type":"generate_ok","id":[{},{}]"#, field("src"), field("msg_id"))),
            _ => {
                let set: std::collections::SET<u8> = (0..50).collect();
                send("lab", &format!(r#""type":"state","state":{{"set":{:?}}}"#, Vec::from_iter(set)));
            }
        }
        send("lab", r#""type":"done""#);
    }
}
"##;

fn project() -> Option<Lab> {
    let lab = Lab::new()?;
    fs::create_dir_all(lab.path("mine/src/bin")).unwrap();
    fs::write(lab.path("mine/Cargo.toml"), MANIFEST).unwrap();
    fs::write(lab.path("mine/src/bin/unfinished.rs"), "fn main() { let count: u8 = \"\"; }")
        .unwrap();
    Some(lab)
}

#[test]
#[ignore = "ci: needs Python"]
fn a_hash_set_is_shown_as_the_first_difference_and_the_fix_is_built() {
    let Some(lab) = project() else { return };
    let write =
        |set| fs::write(lab.path("mine/src/bin/node.rs"), NODE.replace("SET", set)).unwrap();

    write("HashSet");
    let parts = ["hash map", "in the 1st run, n0 prints", "in the 2nd run", "\"set\":["];
    lab.expect(TEST, Nondeterministic, &parts);

    write("BTreeSet");
    lab.expect(TEST, Passed, &[]);
}

#[test]
#[ignore = "ci: needs Python"]
fn a_program_that_cannot_be_built_is_refused_with_the_reason() {
    let Some(lab) = project() else { return };
    let check = "check 1 --bin @mine/src/bin/unfinished.rs";
    lab.expect_refusal(check, "unfinished.rs does not compile: mismatched types");

    fs::write(lab.path("mine/Cargo.toml"), "[package").unwrap();
    lab.expect_refusal(check, "cargo cannot build");
    lab.expect_refusal("check 1 --bin @absent.rs", "cannot read");
}
