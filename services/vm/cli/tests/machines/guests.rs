//! Guests that end in every way, and modules that cannot run.

use std::fs;
use std::io::{Read, Write};
use std::process::Stdio;

use rustix::process::Signal;

use crate::desk::{COUNTER, Desk, GUEST, signal};

#[test]
fn arguments_environment_streams_and_exit_code_are_the_guests() {
    let desk = Desk::new();
    let ran = desk.run("run --env WHO=world GUEST exit 42 --hello");
    assert_eq!((ran.code, &*ran.out, &*ran.err), (42, "--hello world\n", "bye\n"));
    desk.replays_alike();
    desk.expect("replay guest", 0, "--hello world\n");
    desk.expect("replay guest --until 1000", 1, "the log ends before call 1000");
    desk.expect("run GUEST sleep", 0, "");
}

#[test]
fn a_guest_that_traps_or_fills_its_memory_or_its_disk_does_so_on_every_replica() {
    let desk = Desk::new();
    desk.expect("run GUEST recurse", 134, "call stack exhausted, in ");
    desk.replays_alike();
    let ran = desk.expect("run --memory-mib 16 GUEST memory", 134, "refused more than 16 MiB");
    assert!((12..16).contains(&ran.out.trim().parse().unwrap()) && !ran.err.contains("diverges"));
    desk.replays_alike();
    fs::create_dir(desk.path("empty")).unwrap();
    desk.expect("run --disk-mib 4 --dir empty::/ GUEST disk", 0, "3\n");
    desk.expect("run --memory-mib 1 GUEST", 2, "needs 2 MiB of memory");
}

#[test]
fn what_a_guest_does_to_its_folder_is_written_back_and_can_be_seen_at_any_call() {
    let desk = Desk::new();
    fs::create_dir(desk.path("data")).unwrap();
    fs::write(desk.path("data/old"), "old").unwrap();
    fs::write(desk.path("data/doomed"), "bye").unwrap();
    desk.expect("run --dir data::/ GUEST files", 0, "");
    desk.replays_alike();
    desk.expect("replay guest --save end", 0, "exited with code 0");
    desk.expect("replay guest --until 1 --save start", 0, "the guest runs");
    let read = |path: &str| fs::read_to_string(desk.path(path)).ok();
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
    assert!(!desk.path("outside").exists() && desk.path("start/memory").exists());
}

#[test]
fn many_windows_of_standard_input_come_out_unchanged_though_the_primary_dies() {
    let desk = Desk::new();
    let mut cat = desk.command("run GUEST cat");
    let mut cat =
        cat.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let bytes: Vec<u8> = (0..1_000_000_u32).flat_map(u32::to_le_bytes).collect();
    let (mut stdin, mut stdout, mut echo) =
        (cat.stdin.take().unwrap(), cat.stdout.take().unwrap(), vec![0; 1 << 20]);
    std::thread::scope(|scope| {
        let bytes = &bytes;
        scope.spawn(move || stdin.write_all(bytes).unwrap());
        stdout.read_exact(&mut echo).unwrap();
        signal(&desk.wait_until("protected")["primary"], Signal::KILL);
        stdout.read_to_end(&mut echo).unwrap();
    });
    assert!(cat.wait().unwrap().success() && echo == bytes);
    desk.replays_alike();
}

#[test]
fn a_guest_learns_that_nobody_reads_its_output() {
    let desk = Desk::new();
    let mut yes = desk.command("run GUEST yes").stdout(Stdio::piped()).spawn().unwrap();
    yes.stdout.take().unwrap().read_exact(&mut [0; 100]).unwrap();
    assert!(yes.wait().unwrap().success());
}

#[test]
fn a_replay_of_another_module_names_the_first_call_that_differs() {
    let desk = Desk::new();
    desk.expect("run GUEST exit 0 hello", 0, "bye");
    let mut module = fs::read(GUEST).unwrap();
    let at = module.windows(4).position(|bytes| bytes == b"bye\n").unwrap();
    module[at] = b'B';
    fs::write(desk.path("other.wasm"), module).unwrap();
    let calls = desk.ps()["calls"].clone();
    desk.expect("replay guest --module other.wasm", 15, &format!("at call {calls} (fd_write)"));
}

#[test]
fn what_cannot_run_is_refused_with_the_reason_and_leaves_nothing() {
    let desk = Desk::new();
    let mut needy = fs::read(COUNTER).unwrap();
    let at = needy.windows(11).position(|bytes| bytes == b"sock_accept").unwrap();
    needy[at..at + 11].copy_from_slice(b"sock_listen");
    let modules: [(&[u8], &str); 5] = [
        (&needy, "imports wasi_snapshot_preview1::sock_listen;"),
        (&needy[..2_000], "cannot run here"),
        (b"\0asm\x01\0\0\0", "is no WASI command"),
        (b"\0asm\x0d\0\x01\0", "is a component"),
        (b"(module)", "is no WebAssembly module"),
    ];
    for (module, words) in modules {
        fs::write(desk.path("bad.wasm"), module).unwrap();
        desk.expect("run bad.wasm", 2, words);
    }
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    desk.expect(
        &format!("run -d -S tcplisten={} COUNTER", taken.local_addr().unwrap()),
        7,
        "cannot listen on",
    );
    desk.expect("run none.wasm", 2, "cannot read none.wasm");
    desk.expect("run --dir none COUNTER", 6, "cannot read none");
    fs::create_dir_all(desk.path("outer/inner")).unwrap();
    desk.expect("run --dir outer::/a --dir outer/inner::/b COUNTER", 2, "overlaps another");
    desk.expect("run --name ../up COUNTER", 2, "is no name");
    desk.expect("run --arbiter store COUNTER", 5, "no cluster is running");
    desk.expect("replay bad.wasm", 6, "is no log of a virtual machine");
    assert!(desk.ps().is_null());
}
