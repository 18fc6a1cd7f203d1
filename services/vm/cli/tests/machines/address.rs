//! A guest with its own address, on machines that are network namespaces.

#![cfg(target_os = "linux")]

mod clients;
pub(crate) mod network;
mod site;

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use crate::resets::{UPLOAD, finish_one_and_reset_one};
use crate::sandbox::{Sandbox, wait_for};
use clients::{Busy, SUMS, Sums, TOKENS, connect};
use network::Switch;
use site::{SERVER, Site};

/// Powers off the primary's machine and brings it back, `rounds` times. Returns the pause of each round.
fn power_cycle(site: &mut Site, rounds: usize) -> Vec<Duration> {
    let mut asked = 0;
    site.pair(asked);
    let busy = [Busy::asking(&site.client), Busy::streaming(&site.client)];
    let pause = || busy.iter().map(Busy::pause).max().unwrap();
    let mut idle = Sums::new(connect(&site.client, SUMS));
    idle.exchange(1_000);
    let (mut pauses, mut victims) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        pause();
        let [primary, backup] = site.pair(asked);
        site.power_off(primary);
        asked = backup;
        // The machine stays off until the other two protect the guest, so that all three take turns.
        site.pair(asked);
        pauses.push(pause());
        victims.push(primary);
        site.power_on(primary);
    }
    idle.exchange(1_000);
    idle.half_close();
    idle.finish();
    let [asked, streamed] = busy.map(Busy::finish);
    println!(
        "powered off {victims:?}; checked {asked} bytes of answers and {streamed} streamed bytes"
    );
    pauses
}

#[test]
#[ignore = "long: needs root and namespaces"]
fn connections_survive_when_each_machine_in_turn_is_powered_off() {
    if let Some(mut site) = Site::start("--timeout-ms 5000", None) {
        power_cycle(&mut site, 3);
    }
}

#[test]
#[ignore = "long: needs root and namespaces"]
fn a_restart_resets_old_connections_and_serves_new_ones() {
    let Some(mut site) = Site::start("", None) else { return };
    site.pair(0);
    let mut old = connect(&site.client, TOKENS);
    site.restart();
    site.pair(0);
    Sums::new(connect(&site.client, SUMS)).exchange(1_000);
    let answer = old.write_all(b"a").and_then(|()| old.read(&mut [0]));
    assert_eq!(answer.unwrap_err().kind(), ErrorKind::ConnectionReset);
}

#[test]
#[ignore = "long: needs root and namespaces"]
fn the_backup_takes_over_when_the_primary_loses_the_link_of_the_address() {
    let Some(mut site) = Site::start_on_second_links(SERVER, 2) else { return };
    let [primary, backup] = site.pair(0);
    let mut client = Sums::new(connect(&site.client, SUMS));
    client.exchange(1_000);

    site.switch.set_second(primary + 1, "down");
    client.exchange(1_000);
    site.wait_until("backup has no link on its interface");
    assert!(site.run(0, "move server").unwrap_err().to_string().contains("its backup has no link"));

    // A spare with a link replaces the backup without one.
    site.join_on_second_link(2);
    assert_eq!(site.pair(0), [backup, 2]);
    client.exchange(1_000);
}

#[test]
#[ignore = "long: needs root and namespaces"]
fn a_replica_whose_only_cable_is_pulled_loses_although_it_reaches_the_arbiter() {
    let Some(site) = Site::start("--timeout-ms 2000", None) else { return };
    let [primary, backup] = site.pair(0);
    let mut client = Sums::new(connect(&site.client, SUMS));
    site.switch.unplug(backup + 1);
    client.exchange(1_000);

    assert_eq!(site.pair(primary), [primary, 3 - primary - backup]);
    site.switch.unplug(primary + 1);
    client.exchange(1_000);
}

#[test]
#[ignore = "long: needs root and namespaces"]
fn an_interface_that_is_created_again_carries_the_address() {
    let Some(site) = Site::start_on_second_links(SERVER, 2) else { return };
    let [_, backup] = site.pair(0);
    let mut client = Sums::new(connect(&site.client, SUMS));
    site.machine(backup).shell("ip link delete guest0");
    site.wait_until("backup has no interface for the address");
    site.switch.plug_second(backup + 1, site.machine(backup));
    site.pair(0);
    site.run(0, "move server").expect("the move succeeds");
    client.exchange(1_000);

    // Without a backup that could take over, the primary waits for its interface.
    let [primary, backup] = site.pair(0);
    site.switch.set_second(backup + 1, "down");
    site.wait_until("backup has no link");
    site.machine(primary).shell("ip link delete guest0");
    site.wait_until("primary has no interface for the address");
    site.switch.plug_second(primary + 1, site.machine(primary));
    client.exchange(1_000);
}

#[test]
#[ignore = "long: needs root and namespaces"]
fn a_reset_is_an_error_for_the_guest() {
    let Some(site) = Site::start_on_second_links(UPLOAD, 2) else { return };
    site.pair(0);
    finish_one_and_reset_one(|| connect(&site.client, SUMS));
}

/// `TEST_ARBITER` is the path of the program `synod`, which runs the arbiter and the replicas.
#[test]
#[ignore = "long: takes minutes, as root"]
fn twenty_power_failures_with_the_default_timeout() {
    let synod = std::env::var_os("TEST_ARBITER").expect("TEST_ARBITER names the program synod");
    for flags in ["--timeout-ms 300", "--timeout-ms 300 --snapshots"] {
        let Some(mut site) = Site::start(flags, Some(synod.clone().into())) else { return };
        let mut pauses = power_cycle(&mut site, 20);
        pauses.sort();
        println!(
            "{flags}: pauses from {:.2?} to {:.2?}, median {:.2?}",
            pauses[0], pauses[19], pauses[10]
        );
    }
}

/// Blocked, half-closed and routed clients go through two moves, so the last primary began as a spare.
fn move_with_unusual_clients(flags: &str) {
    let Some(site) = Site::start(&format!("--gateway 10.77.0.254 {flags}"), None) else { return };
    site.pair(0);
    let far = site.switch.plug_behind_router();
    let routed = Busy::streaming(&far);
    site.client.shell(
        "echo 4096 32768 32768 | tee /proc/sys/net/ipv4/tcp_rmem > /proc/sys/net/ipv4/tcp_wmem",
    );
    let [mut blocked, mut half_closed] = [(); 2].map(|()| Sums::new(connect(&site.client, SUMS)));
    let buffered_bytes = blocked.fill();
    assert!(
        buffered_bytes < 1 << 20,
        "a client that does not read could send {buffered_bytes} bytes"
    );
    half_closed.send(400_000);
    half_closed.half_close();
    for _ in 0..2 {
        let [_, backup] = site.pair(0);
        site.run(backup, "move server").expect("the move succeeds");
        assert_eq!(site.pair(backup)[0], backup);
        routed.pause();
    }
    blocked.half_close();
    blocked.finish();
    half_closed.finish();
    routed.finish();

    let refused = site.client.within(|| TcpStream::connect("10.77.0.50:7002"));
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::ConnectionRefused);
    // The guest exits with unsent data, which must still arrive.
    let (mut last, mut zeros) = (connect(&site.client, TOKENS), Vec::new());
    last.write_all(b"q").unwrap();
    assert_eq!(last.read_to_end(&mut zeros).unwrap(), 200_000);
}

#[test]
#[ignore = "long: needs root and namespaces"]
fn a_move_keeps_blocked_half_closed_and_routed_connections() {
    move_with_unusual_clients("");
}

#[test]
#[ignore = "long: needs root and namespaces"]
fn a_snapshot_carries_the_connections() {
    if Command::new("wasm-opt").arg("--version").output().is_err() {
        return synod_skip::skipped("needs wasm-opt");
    }
    move_with_unusual_clients("--snapshots");
}

#[test]
#[ignore = "long: needs root and namespaces"]
fn a_primary_that_wakes_after_it_was_replaced_does_no_harm() {
    let Some(site) = Site::start("--timeout-ms 5000", None) else { return };
    site.pair(0);
    let old = Busy::streaming(&site.client);
    old.pause();
    let [primary, backup] = site.pair(0);
    site.machine(primary).signal(Signal::STOP);
    wait_for("a takeover", || (site.pair(backup)[0] != primary).then_some(()));
    // The old primary must find frames of a connection that it does not know.
    site.switch.flood();
    let new = Busy::asking(&site.client);
    new.pause();
    site.machine(primary).signal(Signal::CONT);
    wait_for("the old primary to halt", || site.messages(primary).contains("halts").then_some(()));
    for client in [old, new] {
        client.pause();
        client.finish();
    }
}

/// The guest closes first, so its kernel enters TIME-WAIT.
#[test]
#[ignore = "long: needs root and namespaces"]
fn ports_can_be_used_again_at_once() {
    let Some(site) = Site::start("", None) else { return };
    site.pair(0);
    site.client.shell("echo 40000 40000 > /proc/sys/net/ipv4/ip_local_port_range");
    for _ in 0..20 {
        let mut client =
            wait_for("the port", || site.client.within(|| TcpStream::connect(TOKENS).ok()));
        client.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        client.write_all(b"?c").unwrap();
        assert_eq!(client.read_to_end(&mut Vec::new()).unwrap(), 16);
    }
}

#[test]
#[ignore = "long: needs root and namespaces"]
fn a_client_that_does_not_read_cannot_hold_up_a_stop() {
    let Some(site) = Site::start("", None) else { return };
    site.pair(0);
    let mut blocked = Sums::new(connect(&site.client, SUMS));
    blocked.fill();
    site.run(0, "kill server").expect("the guest stops");
    assert!(site.run(0, "ps server").unwrap().contains("was stopped"));
}

#[test]
#[ignore = "long: needs root and namespaces"]
fn a_joining_machine_names_a_missing_interface() {
    let Some(site) = Site::start("", None) else { return };
    let message = site.run(2, &format!("join {}", site.ticket)).unwrap_err().to_string();
    assert!(message.contains("cannot use the interface eth0"), "{message}");
}

#[test]
fn unsupported_settings_are_refused_by_name() {
    let sandbox = Sandbox::new();
    for (flags, words) in [
        ("--address fd00::5/64 --interface none0", "IPv6 is not supported"),
        ("--address 10.77.0.50 --interface none0", "IP/PREFIX"),
        ("--address 10.77.0.255/24 --interface none0", "no host"),
        ("--address 10.77.0.50/24", "--interface"),
        ("--gateway 10.77.0.1", "--address"),
        ("--address 10.77.0.50/24 --interface none0", "needs a listener"),
        ("--address 10.77.0.50/24 --interface none0 --tcplisten 127.0.0.1:80", "10.77.0.50:PORT"),
        ("--address 10.77.0.50/24 --interface none0 --tcplisten [::]:80", "IPv6 is not supported"),
        ("--address 10.77.0.50/24 --interface none0 --gateway 10.78.0.1", "--gateway 10.78.0.1"),
    ] {
        sandbox.expect(&format!("run {flags} {SERVER}"), 2, words);
    }
}

#[test]
#[ignore = "long: needs root and namespaces"]
fn a_missing_capability_device_or_interface_is_named_before_anything_starts() {
    let Some(switch) = Switch::new().filter(|_| std::path::Path::new("/dev/net/tun").exists())
    else {
        return synod_skip::skipped("needs root, /dev/net/tun, unshare and ip");
    };
    // BusyBox has a `setpriv` without this option.
    let probe = Command::new("setpriv").args(["--bounding-set", "-net_raw", "true"]).output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        return synod_skip::skipped("needs setpriv of util-linux");
    }
    let (sandbox, machine) = (Sandbox::new(), switch.plug(1, "eth0"));
    let hide_tun = "unshare --mount sh -c 'mount -t tmpfs none /dev/net && exec \"$@\"' sh";
    for (wrapper, interface, words) in [
        ("setpriv --bounding-set -net_raw", "eth0", "lacks: CAP_NET_RAW;"),
        (
            "setpriv --bounding-set -net_admin,-sys_admin",
            "eth0",
            "lacks: CAP_NET_ADMIN, CAP_SYS_ADMIN;",
        ),
        (hide_tun, "eth0", "needs the TUN device /dev/net/tun"),
        ("", "eth7", "cannot use the interface eth7"),
        ("", "lo", "lo is not one"),
    ] {
        let line = format!(
            "run --address 10.77.0.50/24 --interface {interface} --tcplisten 0.0.0.0:80 {SERVER}"
        );
        let (run, mut wrapped) = (sandbox.command(&line), Command::new("sh"));
        wrapped
            .args(["-c", &format!("{wrapper} \"$@\""), "sh"])
            .arg(run.get_program())
            .args(run.get_args());
        wrapped.envs(run.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let output = machine.within(|| wrapped.output().unwrap());
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && message.contains(words), "{message}");
        assert!(!sandbox.path("state/synod/vm/server").exists());
    }
}
