//! `synod vm up`, as a service unit runs it, on one host and on three.

#![cfg(target_os = "linux")]

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use synod_io::process::KillOnDrop;

use crate::address::network::{Namespace, Switch};
use crate::sandbox::{Output, Sandbox, exit_code, wait_for};
use crate::store::{Store, sandbox};

struct Host {
    unit: Option<KillOnDrop>,
    network: Namespace,
    files: Sandbox,
}

impl Host {
    fn expect(&self, line: &str, code: i32, words: &str) -> Output {
        self.network.within(|| self.files.expect(line, code, words))
    }

    fn ps(&self) -> Value {
        self.network.within(|| self.files.ps())
    }
}

struct Site {
    hosts: Vec<Host>,
    switch: Switch,
    up: String,
}

impl Site {
    /// Starts the units of a guest, and has it answer one request.
    fn start(count: usize, flags: &str) -> Option<Self> {
        let Some(switch) = Switch::new() else {
            synod_skip::skipped("needs root, unshare and ip");
            return None;
        };
        let plug =
            |number| Host { unit: None, network: switch.plug(number, "eth0"), files: sandbox() };
        let hosts: Vec<_> = (1..=count).map(plug).collect();
        let (key, arbiter) = (hosts[0].files.path("key"), hosts[0].files.path("data"));
        fs::write(&key, "0123456789abcdef".repeat(2)).unwrap();
        fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).unwrap();
        let group = format!(
            "--hosts 10.77.0.1:7500,10.77.0.2:7500,10.77.0.3:7500 --key-file {} --arbiter {}",
            key.display(),
            arbiter.display()
        );
        let group = if count == 1 { "" } else { &group };
        let up = format!(
            "up --name store --timeout-ms 3000 {flags} {group} --tcplisten 0.0.0.0:7400 store.wasm"
        );
        let mut site = Self { hosts, switch, up };
        site.start_units();
        site.connect().ask("count");
        Some(site)
    }

    fn start_unit(&mut self, index: usize) {
        let Host { unit, network, files } = &mut self.hosts[index];
        *unit = Some(network.within(|| files.background(&self.up)));
    }

    fn start_units(&mut self) {
        (0..self.hosts.len()).for_each(|index| self.start_unit(index));
    }

    fn running(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().filter(|host| host.unit.is_some())
    }

    /// Waits until all hosts whose units run take part in a protected guest.
    fn connect(&self) -> Store {
        let spares = self.running().count().saturating_sub(2);
        let is_settled = |machine: Value| {
            machine["state"] == "protected" && machine["spares"].as_array().unwrap().len() == spares
        };
        for host in self.running() {
            wait_for("protection", || is_settled(host.ps()).then_some(()));
        }
        let connect =
            |host: &Host| host.network.within(|| TcpStream::connect("127.0.0.1:7400").ok());
        Store::on(wait_for("the relay", || self.running().find_map(connect)))
    }

    fn expect_exit(&mut self, code: i32) {
        for mut unit in self.hosts.iter_mut().filter_map(|host| host.unit.take()) {
            assert_eq!(exit_code(&mut unit), code);
        }
    }

    fn logs_of_failures(&self) -> Vec<Vec<u8>> {
        let logs =
            self.hosts.iter().map(|host| host.files.path("state/synod/vm/store/first-failure.log"));
        logs.filter_map(|log| fs::read(log).ok()).collect()
    }
}

#[test]
#[ignore = "long: needs root"]
fn units_continue_a_guest_that_was_stopped_or_cut_short_and_replace_one_that_has_succeeded() {
    for count in [1, 3] {
        let Some(mut site) = Site::start(count, "") else { return };
        site.hosts[count - 1].expect("stop store", 0, "was stopped");
        site.expect_exit(0);
        site.hosts.iter().for_each(|host| drop(host.expect("stop store", 0, "was stopped")));
        site.start_units();
        assert_eq!(site.connect().ask("count"), "2");

        for host in &site.hosts {
            kill_process(Pid::from_child(&host.unit.as_ref().unwrap().0), Signal::TERM).unwrap();
        }
        site.expect_exit(0);
        site.start_units();
        assert_eq!(site.connect().ask("count"), "3");

        site.connect().send("exit");
        site.expect_exit(0);
        site.start_units();
        assert_eq!(site.connect().ask("count"), "1");

        // Only one host keeps the state of a killed guest.
        site.hosts[0].expect("kill store", 0, "was stopped");
        site.expect_exit(0);
        site.start_units();
        assert_eq!(site.connect().ask("count"), if count == 1 { "2" } else { "1" });
    }
}

#[test]
#[ignore = "long: needs root"]
fn after_a_failure_all_units_fail_and_then_wait_for_the_owner() {
    for count in [1, 3] {
        let Some(mut site) = Site::start(count, "") else { return };
        for (request, code, answer) in [("trap", 134, "2"), ("exit 3", 3, "3")] {
            site.connect().send(request);
            site.expect_exit(code);
            site.start_units();
            site.hosts.iter().for_each(|host| host.files.wait_for_message("and waits for you"));
            site.hosts[0].expect("start --force store", 3, "waits for you");
            site.hosts[count - 1].expect("start --before-failure store", 0, "store");
            assert_eq!(site.connect().ask("count"), answer);
        }
        assert!(site.logs_of_failures().len() >= count.min(2));

        site.connect().send("trap");
        site.expect_exit(134);
        site.start_units();
        for host in &site.hosts {
            host.files.wait_for_message("and waits for you");
            host.expect("rm store", 0, "its log is removed");
        }
        assert_eq!(site.connect().ask("count"), "1");
    }
}

#[test]
#[ignore = "long: needs root"]
fn units_that_start_afresh_keep_the_log_of_the_first_trap() {
    for count in [1, 3] {
        let Some(mut site) = Site::start(count, "--afresh") else { return };
        let mut first = None;
        for _ in 0..3 {
            site.connect().send("trap");
            site.expect_exit(134);
            site.start_units();
            assert_eq!(site.connect().ask("count"), "1");
            let logs = site.logs_of_failures();
            let first = first.get_or_insert(logs.clone());
            assert!(!first.is_empty() && first.iter().all(|log| logs.contains(log)));
        }
    }
}

/// Has the guest trap while its first primary's host is off. Returns the index of that host.
fn trap_without_one_host(site: &mut Site) -> usize {
    let primary = |machine: Value| machine["primary"]["host"].as_str().map(str::to_owned);
    let first = primary(site.hosts[0].ps()).unwrap();
    let absent = first.rsplit('.').next().unwrap().parse::<usize>().unwrap() - 1;
    site.hosts[absent].unit = None;
    wait_for("a takeover", || {
        primary(site.hosts[(absent + 1) % 3].ps()).filter(|host| *host != first)
    });
    site.connect().send("trap");
    site.expect_exit(134);
    absent
}

#[test]
#[ignore = "long: needs root"]
fn neither_an_absent_host_nor_a_failed_attempt_keeps_the_others_from_starting_afresh() {
    let Some(mut site) = Site::start(3, "--afresh") else { return };
    let absent = trap_without_one_host(&mut site);
    let (arbiter, away) = (site.hosts[0].files.path("data"), site.hosts[0].files.path("away"));
    let old_records: Vec<_> =
        fs::read_dir(&arbiter).unwrap().map(|file| file.unwrap().path()).collect();
    fs::rename(&arbiter, &away).unwrap();
    (0..3).filter(|index| *index != absent).for_each(|index| site.start_unit(index));
    site.running().next().unwrap().files.wait_for_message("the arbiter does not answer");
    fs::rename(&away, &arbiter).unwrap();
    assert_eq!(site.connect().ask("count"), "1");
    assert!(!old_records.iter().any(|record| record.exists()));

    site.start_unit(absent);
    site.hosts[absent].files.wait_for_message("was given up on another machine");
    assert_eq!(site.connect().ask("count"), "2");
}

#[test]
#[ignore = "long: needs root"]
fn rm_on_a_host_that_has_missed_the_trap_makes_way_for_a_new_guest() {
    let Some(mut site) = Site::start(3, "") else { return };
    let absent = trap_without_one_host(&mut site);
    (0..3)
        .filter(|index| *index != absent)
        .for_each(|index| drop(site.hosts[index].expect("rm store", 0, "")));
    site.start_units();
    site.hosts[absent].files.wait_for_message("waits for more machines");
    site.hosts[absent].expect("rm store", 0, "its log is removed");
    assert_eq!(site.connect().ask("count"), "1");
}

#[test]
#[ignore = "long: needs root, and takes more than a minute"]
fn the_relay_drops_a_client_whose_host_has_vanished() {
    let Some(site) = Site::start(1, "") else { return };
    let (host, laptop) = (&site.hosts[0], site.switch.plug(20, "eth0"));
    let mut vanishing = Store::on(laptop.within(|| TcpStream::connect("10.77.0.1:7400").unwrap()));
    vanishing.ask("count");
    site.switch.unplug(20);

    let deadline = Instant::now() + Duration::from_secs(180);
    while host.ps()["connections"] != 0 {
        assert!(Instant::now() < deadline, "the client keeps its place");
        std::thread::sleep(Duration::from_secs(1));
    }
    assert_eq!(site.connect().ask("count"), "3");
}
