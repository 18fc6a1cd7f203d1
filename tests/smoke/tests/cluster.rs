//! Three real nodes keep a write when their leader is killed.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::env;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

struct Cluster(TempDir);

impl Cluster {
    fn synod(&self, arguments: &str) -> Command {
        // Cargo puts the examples into a folder beside that of this test.
        let tests = env::current_exe().unwrap().with_file_name("");
        let mut command = Command::new(tests.join("../examples/smoke"));
        command.args(arguments.split(' ')).current_dir(&self.0);
        command.env_clear().env("HOME", self.0.path()).env("SYNOD_CLUSTER", "data/cluster.toml");
        command
    }

    fn run(&self, arguments: &str) -> String {
        let output = self.synod(arguments).output().expect("`cargo test` builds the example");
        assert!(output.status.success(), "{arguments}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // A failed test must leave no node behind, and reports its own failure.
        self.synod("down --dir data").output().ok();
    }
}

#[test]
fn a_write_survives_the_death_of_the_leader() {
    let cluster = Cluster(TempDir::new().unwrap());
    cluster.run("up --dir data --port 0 --detach");
    cluster.run("kv put greeting hello --timeout 60s");

    // An election may be under way, in which case any node will do.
    let status = cluster.synod("status --json").output().unwrap().stdout;
    let nodes = serde_json::Deserializer::from_slice(&status).into_iter::<Value>();
    let leader = nodes.map(Result::unwrap).max_by_key(|node| node["role"] == "leader").unwrap();
    let killed = Command::new("sh").args(["-c", &format!("kill -9 {}", leader["pid"])]).status();
    assert!(killed.unwrap().success());

    cluster.run("kv append greeting ! --timeout 60s");
    assert_eq!(cluster.run("kv get greeting --timeout 60s"), "hello!\n");
}
