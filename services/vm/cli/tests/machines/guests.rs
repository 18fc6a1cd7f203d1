//! Guests that end in every way, and modules that cannot run.

use std::fs;
use std::io::{Read, Write};
use std::process::Stdio;

use rustix::process::Signal;

use crate::sandbox::{COUNTER, GUEST, Sandbox, signal};

#[test]
fn arguments_environment_streams_and_exit_code_are_the_guests() {
    let sandbox = Sandbox::new();
    let result = sandbox.run("run --env WHO=world GUEST exit 42 --hello");
    assert_eq!((result.code, &*result.out, &*result.err), (42, "--hello world\n", "bye\n"));
    sandbox.assert_replay_matches();
    sandbox.expect("replay guest", 0, "--hello world\n");
    sandbox.expect("replay guest --until 1000", 1, "the log ends before call 1000");
    sandbox.expect("run GUEST sleep", 0, "");
}

#[test]
fn a_guest_that_traps_or_fills_its_memory_or_its_disk_does_so_on_every_replica() {
    let sandbox = Sandbox::new();
    sandbox.expect("run GUEST recurse", 134, "call stack exhausted, in ");
    sandbox.assert_replay_matches();
    let result =
        sandbox.expect("run --memory-mib 16 GUEST memory", 134, "refused more than 16 MiB");
    assert!(
        (12..16).contains(&result.out.trim().parse().unwrap()) && !result.err.contains("diverges")
    );
    sandbox.assert_replay_matches();
    fs::create_dir(sandbox.path("empty")).unwrap();
    sandbox.expect("run --disk-mib 4 --dir empty::/ GUEST disk", 0, "3\n");
    sandbox.expect("run --memory-mib 1 GUEST", 2, "needs 2 MiB of memory");
}

#[test]
fn folder_changes_are_written_back_and_can_be_replayed_to_any_call() {
    let sandbox = Sandbox::new();
    fs::create_dir(sandbox.path("data")).unwrap();
    fs::write(sandbox.path("data/old"), "old").unwrap();
    fs::write(sandbox.path("data/doomed"), "bye").unwrap();
    sandbox.expect("run --dir data::/ GUEST files", 0, "");
    sandbox.assert_replay_matches();
    sandbox.expect("replay guest --save end", 0, "exited with code 0");
    sandbox.expect("replay guest --until 1 --save start", 0, "the guest runs");
    let read = |path: &str| fs::read_to_string(sandbox.path(path)).ok();
    for root in ["data", "end/dir-1"] {
        let files = ["old", "dir/made", "twin", "link", "doomed"]
            .map(|name| read(&format!("{root}/{name}")));
        let made = Some("\0\0en");
        assert_eq!(
            files.each_ref().map(Option::as_deref),
            [Some("old and new"), made, made, made, None]
        );
    }
    assert_eq!(read("start/dir-1/old").unwrap() + &read("start/dir-1/doomed").unwrap(), "oldbye");
    assert!(!sandbox.path("outside").exists() && sandbox.path("start/memory").exists());
}

#[test]
fn many_windows_of_standard_input_come_out_unchanged_though_the_primary_dies() {
    let sandbox = Sandbox::new();
    let mut cat = sandbox.command("run GUEST cat");
    let mut cat =
        cat.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let bytes: Vec<u8> = (0..1_000_000_u32).flat_map(u32::to_le_bytes).collect();
    let (mut stdin, mut stdout, mut echo) =
        (cat.stdin.take().unwrap(), cat.stdout.take().unwrap(), vec![0; 1 << 20]);
    std::thread::scope(|scope| {
        let bytes = &bytes;
        scope.spawn(move || stdin.write_all(bytes).unwrap());
        stdout.read_exact(&mut echo).unwrap();
        signal(&sandbox.wait_until("protected")["primary"], Signal::KILL);
        stdout.read_to_end(&mut echo).unwrap();
    });
    assert!(cat.wait().unwrap().success() && echo == bytes);
    sandbox.assert_replay_matches();
}

#[test]
fn a_guest_gets_a_broken_pipe_when_its_output_is_closed() {
    let sandbox = Sandbox::new();
    let mut yes = sandbox.command("run GUEST yes").stdout(Stdio::piped()).spawn().unwrap();
    yes.stdout.take().unwrap().read_exact(&mut [0; 100]).unwrap();
    assert!(yes.wait().unwrap().success());
}

#[test]
fn a_replay_of_another_module_names_the_first_call_that_differs() {
    let sandbox = Sandbox::new();
    sandbox.expect("run GUEST exit 0 hello", 0, "bye");
    let mut module = fs::read(GUEST).unwrap();
    let at = module.windows(4).position(|bytes| bytes == b"bye\n").unwrap();
    module[at] = b'B';
    fs::write(sandbox.path("other.wasm"), module).unwrap();
    let calls = sandbox.ps()["calls"].clone();
    sandbox.expect("replay guest --module other.wasm", 15, &format!("at call {calls} (fd_write)"));
}

#[test]
fn invalid_modules_and_options_are_refused_and_leave_no_files() {
    let sandbox = Sandbox::new();
    let mut unlinkable = fs::read(COUNTER).unwrap();
    let at = unlinkable.windows(11).position(|bytes| bytes == b"sock_accept").unwrap();
    unlinkable[at..at + 11].copy_from_slice(b"sock_listen");
    let modules: [(&[u8], &str); 5] = [
        (&unlinkable, "imports wasi_snapshot_preview1::sock_listen;"),
        (&unlinkable[..2_000], "cannot run here"),
        (b"\0asm\x01\0\0\0", "is not a WASI command"),
        (b"\0asm\x0d\0\x01\0", "is a component"),
        (b"(module)", "is not a WebAssembly module"),
    ];
    for (module, words) in modules {
        fs::write(sandbox.path("bad.wasm"), module).unwrap();
        sandbox.expect("run bad.wasm", 2, words);
    }
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    sandbox.expect(
        &format!("run -d -S tcplisten={} COUNTER", taken.local_addr().unwrap()),
        7,
        "cannot listen on",
    );
    sandbox.expect("run none.wasm", 2, "cannot read none.wasm");
    sandbox.expect("run --dir none COUNTER", 6, "cannot read none");
    fs::create_dir_all(sandbox.path("outer/inner")).unwrap();
    sandbox.expect("run --dir outer::/a --dir outer/inner::/b COUNTER", 2, "overlaps another");
    sandbox.expect("run --dir outer::/ --dir . COUNTER", 2, "--dir . would hide --dir outer::/");
    sandbox.expect("run --name ../up COUNTER", 2, "is not a valid name");
    sandbox.expect("run --arbiter store COUNTER", 5, "no cluster is running");
    sandbox.expect("replay bad.wasm", 6, "is not a log of a virtual machine");
    assert!(sandbox.ps().is_null());
}
