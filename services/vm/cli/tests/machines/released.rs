//! Logs of format 1, which an earlier release wrote while it ran `released/guest.c` with the input "abc".

use std::fs;

use serde_json::Value;

use crate::sandbox::Sandbox;

/// The hashes are those that the earlier release printed for its own replays.
#[test]
fn logs_of_format_1_replay_to_the_same_hashes_and_files() {
    let logs: [&[u8]; 2] =
        [include_bytes!("released/plain.log"), include_bytes!("released/snapshot.log")];
    for log in logs {
        let sandbox = Sandbox::new();
        fs::write(sandbox.path("log"), log).unwrap();
        let replay = |flags: &str| -> Value {
            let output = sandbox.expect(&format!("replay --json ./log {flags}"), 0, "");
            serde_json::from_str(&output.out).unwrap()
        };
        let read = |path: &str| fs::read(sandbox.path(path)).ok();

        assert_eq!(replay("--until 20 --save then")["hash"], "73691851529f169f");
        assert_eq!(read("then/dir-1/made").unwrap(), b"ab");

        let end = replay("--save end");
        assert_eq!(end["hash"], "9cc0d4a5c8ff91b9");
        assert_eq!(end["memory_hash"], "a08d3c4228042066");
        assert_eq!(end["ending"], "exited with code 0");
        assert_eq!(end["position"]["outputs"], 8);
        assert_eq!(read("end/dir-1/made").unwrap(), b"abc");
        assert_eq!(read("end/dir-1/sub/kept").unwrap(), b"kept\n");
        assert_eq!(read("end/dir-1/large").unwrap().len(), 600_000);
        assert_eq!(read("end/dir-1/doomed"), None);
    }
}
