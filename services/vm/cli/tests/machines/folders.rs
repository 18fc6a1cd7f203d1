//! The host's folder while the guest runs: syncs, times, modes, and failures.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

use rustix::process::Signal;

use crate::sandbox::{Sandbox, signal, wait_for};
use crate::store::{STORE, Store, sandbox};

fn start(sandbox: &Sandbox) -> Store {
    sandbox.expect(&format!("run -d {STORE}"), 0, "store");
    Store::connect(&sandbox.wait_until("protected"))
}

fn read(sandbox: &Sandbox, path: &str) -> Option<String> {
    fs::read_to_string(sandbox.path("data").join(path)).ok()
}

#[test]
fn synced_changes_reach_the_host_with_times_and_modes_also_after_a_failover() {
    let sandbox = sandbox();
    let metadata = |path: &str| fs::metadata(sandbox.path("data").join(path)).unwrap();
    fs::create_dir(sandbox.path("data/old")).unwrap();
    for (path, mode) in [("script", 0o751), ("secret", 0o600), ("old/key", 0o400), ("old", 0o750)] {
        let path = sandbox.path("data").join(path);
        if !path.exists() {
            fs::write(&path, "host").unwrap();
        }
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }
    let mut store = start(&sandbox);
    store.ask("write /a 0 one, touch /a 1000");
    assert_eq!(read(&sandbox, "a"), None);
    store.ask("sync /a");
    assert_eq!((read(&sandbox, "a").unwrap(), metadata("a").mtime()), ("one".into(), 1000));

    let machine = sandbox.ps();
    signal(&machine["primary"], Signal::KILL);
    store.ask("rename /old /new, touch /new 2000, remove /a, sync /");
    assert_eq!((read(&sandbox, "a"), read(&sandbox, "old/key")), (None, None));
    assert_eq!((metadata("new").mode() & 0o777, metadata("new").mtime()), (0o750, 2000));
    assert_eq!(metadata("new/key").mode() & 0o777, 0o400);
    store.ask("write-sync /draft 0 two, rename /draft /secret");
    assert_eq!(read(&sandbox, "secret").unwrap(), "two");
    assert_eq!(metadata("secret").mode() & 0o777, 0o600);

    store.ask("rename /script /moved, touch /moved 3000");
    sandbox.expect("kill store", 0, "was stopped");
    assert_eq!((metadata("moved").mode() & 0o777, metadata("moved").mtime()), (0o751, 3000));
    sandbox.assert_replay_matches();
}

#[test]
fn a_sync_waits_for_the_backup() {
    let sandbox = sandbox();
    let mut store = start(&sandbox);
    let machine = sandbox.ps();
    signal(&machine["backup"], Signal::STOP);
    store.send("write-sync /a 0 one");
    let entries = |machine: &serde_json::Value| machine["primary"]["entries"].as_u64().unwrap();
    wait_for("the sync", || (entries(&sandbox.ps()) > entries(&machine)).then_some(()));
    let early = read(&sandbox, "a");
    signal(&machine["backup"], Signal::CONT);
    store.receive();
    // The guest stops waiting for the host if this test stalls.
    assert_eq!((early, wait_for("the file", || read(&sandbox, "a"))), (None, "one".into()));
}

#[test]
fn a_large_file_is_patched_in_place_unless_the_host_has_changed_it() {
    let sandbox = sandbox();
    let (path, mut expected) = (sandbox.path("data/large"), vec![b'.'; 3 << 20]);
    fs::write(&path, &expected).unwrap();
    let inode = fs::metadata(&path).unwrap().ino();
    let mut store = start(&sandbox);
    for offset in [5, 2_000_000] {
        store.ask(&format!("write-sync /large {offset} x"));
        expected[offset] = b'x';
        assert!(
            fs::read(&path).unwrap() == expected && fs::metadata(&path).unwrap().ino() == inode
        );
    }
    fs::write(&path, "edited").unwrap();
    store.ask("write-sync /large 0 .");
    assert!(fs::read(&path).unwrap() == expected);
    assert_eq!(read(&sandbox, "large.conflict-1").unwrap(), "edited");
    wait_for("a notice", || sandbox.run("logs store").out.contains("conflict-1").then_some(()));
    assert_eq!(fs::read_dir(sandbox.path("data")).unwrap().count(), 2);
}

#[test]
fn a_write_never_follows_a_link_and_is_retried_while_the_guest_runs_on() {
    let sandbox = sandbox();
    let mut store = start(&sandbox);
    store.ask("mkdir /d, sync /");
    fs::rename(sandbox.path("data/d"), sandbox.path("outside")).unwrap();
    symlink("../outside", sandbox.path("data/d")).unwrap();
    store.ask("write-sync /d/a 0 one, write-sync /d/a 0 two");
    wait_for("a warning", || sandbox.run("logs store").out.contains("leads out").then_some(()));
    fs::remove_file(sandbox.path("data/d")).unwrap();
    wait_for("the retry", || read(&sandbox, "d/a").filter(|text| text == "two"));
    assert_eq!(fs::read_dir(sandbox.path("outside")).unwrap().count(), 0);
}

#[test]
fn a_new_relay_writes_what_its_predecessor_did_not() {
    let sandbox = sandbox();
    let mut store = start(&sandbox);
    fs::remove_dir(sandbox.path("data")).unwrap();
    store.ask("write-sync /a 0 one");
    signal(&sandbox.ps(), Signal::KILL);
    sandbox.wait_until("no relay");
    fs::create_dir(sandbox.path("data")).unwrap();
    sandbox.expect("relay -d store", 0, "store");
    wait_for("the file", || read(&sandbox, "a"));
    Store::connect(&sandbox.ps()).ask("write /b 0 two");
    sandbox.expect("kill store", 0, "was stopped");
    assert_eq!(read(&sandbox, "b").unwrap(), "two");
}
