//! `synod gossip`: members as processes on free ports of loopback.

use std::fs::{self, File};
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal};
use synod_io::process::KillOnDrop;
use tempfile::TempDir;

use crate::cluster::{Ran, run, synod, three_ports};
use crate::signals;

/// A background command whose output goes to the files `out` and `err`.
struct Running {
    child: KillOnDrop,
    dir: TempDir,
    /// The value of `--name`.
    name: Option<String>,
}

impl Running {
    fn start(words: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let [out, err] = ["out", "err"].map(|name| File::create(dir.path().join(name)).unwrap());
        let child = synod(dir.path())
            .arg("gossip")
            .args(words.split(' '))
            .stdout(out)
            .stderr(err)
            .spawn()
            .unwrap();
        let name = words.split(' ').skip_while(|word| *word != "--name").nth(1).map(Into::into);
        Self { child: KillOnDrop(child), dir, name }
    }

    fn first() -> Self {
        Self::start("join --port 0 --name a")
    }

    /// Another member, with this one as its seed.
    fn invite(&self, name_and_flags: &str) -> Self {
        Self::start(&format!("join {} --port 0 --name {name_and_flags}", self.address()))
    }

    fn wait_for<T>(&self, file: &str, find: impl Fn(&str) -> Option<T>) -> T {
        let begin = Instant::now();
        loop {
            let text = fs::read_to_string(self.dir.path().join(file)).unwrap();
            if let Some(found) = find(&text) {
                return found;
            }
            assert!(begin.elapsed() < Duration::from_secs(60), "waited in vain:\n{text}");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// The member's own address. Its first line may be about a seed that answered quickly.
    fn address(&self) -> SocketAddr {
        let name = self.name.as_ref().unwrap();
        self.wait_for("out", |text| {
            let rest = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
            rest.split_once(' ')?.0.parse().ok()
        })
    }

    /// Waits until the last line about `name` ends with `state`.
    fn sees(&self, name: &str, state: &str) {
        let is_about = |line: &&str| line.split(' ').next() == Some(name);
        self.wait_for("out", |text| text.lines().rfind(is_about)?.ends_with(state).then_some(()));
    }

    fn warns(&self, words: &str) {
        self.wait_for("err", |text| text.find(words));
    }

    fn ask(&self, words: &str) -> Ran {
        let port = self.address().port().to_string();
        run(synod(self.dir.path())
            .env("SYNOD_GOSSIP_PORT", port)
            .arg("gossip")
            .args(words.split(' ')))
    }

    fn signal(&self, signal: Signal) {
        signals::send(Pid::from_child(&self.child), signal).unwrap();
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn facts_spread_and_a_stopped_member_announces_that_it_leaves() {
    let a = Running::first();
    let watch = Running::start(&format!("watch --port {}", a.address().port()));
    let mut b = a.invite("b --set role=db");
    watch.sees("b", "alive role=db");
    assert_eq!(a.ask("set role two\nlines\x1b").code, Some(0));
    b.sees("a", r#"alive role="two\nlines\u{1b}""#);
    assert_eq!(a.ask("get role --of a").out, "two\nlines\x1b\n");
    assert_eq!(a.ask("unset role").code, Some(0));
    b.sees("a", "alive");
    // A stalled member briefly counts as dead, and its facts are left out.
    assert_eq!(
        a.wait_for("out", |_| Some(a.ask("get role").out).filter(|it| !it.is_empty())),
        "b db\n"
    );
    assert_eq!(a.ask("members --json").out.lines().count(), 2);
    b.signal(Signal::TERM);
    assert!(b.child.wait().unwrap().success());
    watch.sees("b", "left role=db");
    assert!(a.ask("members").out.contains("left"));
    assert_eq!(a.ask("get role").code, Some(1));
}

/// Kills a member and lets it return, `N` times. Returns the times until all others saw it dead.
fn kill_and_return<const N: usize>() -> [Duration; N] {
    let a = Running::first();
    let b = a.invite("b");
    [(); N].map(|()| {
        let c = a.invite("c");
        [&a, &b].iter().for_each(|other| other.sees("c", "alive"));
        drop(c);
        let killed = Instant::now();
        [&a, &b].iter().for_each(|other| other.sees("c", "dead"));
        killed.elapsed()
    })
}

#[test]
fn a_killed_member_is_dead_everywhere_and_may_return() {
    kill_and_return::<2>();
}

/// The median must stay below 4.8 s, the timeout of an unconfirmed suspicion. The detector's own
/// tests check the 2 s in virtual time.
#[test]
#[ignore = "timed: measures real time"]
fn a_death_is_detected_in_under_two_seconds() {
    let mut times = kill_and_return::<5>();
    times.sort();
    println!("dead everywhere after {times:?}");
    assert!(times[0] < Duration::from_secs(2), "{times:?}");
    assert!(times[2] < Duration::from_millis(4_500), "{times:?}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_frozen_member_comes_back_by_itself_and_catches_up() {
    let a = Running::first();
    let b = a.invite("b");
    a.sees("b", "alive");
    b.signal(Signal::STOP);
    a.sees("b", "dead");
    a.ask("set k v");
    b.signal(Signal::CONT);
    a.sees("b", "alive");
    b.sees("a", "alive k=v");
}

#[test]
#[ignore = "ci: starts real processes"]
fn an_oversized_datagram_or_fact_is_reported_and_nothing_is_lost() {
    let a = Running::first();
    a.ask("set k v");
    // A datagram from a socket that is already closed has no known owner.
    let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
    sender.send_to(&[7; 9000], a.address()).unwrap();
    a.warns("it has 9000 bytes, and at most 1200 are allowed");
    let refused = a.ask(&format!("set k {}", "x".repeat(769)));
    assert!(refused.code == Some(2) && refused.err.contains("at most 768"), "{}", refused.err);
    a.invite("b").sees("a", "alive k=v");
}

/// A name with an empty label fails without a query to a name server.
#[test]
#[ignore = "ci: starts real processes"]
fn a_seed_that_does_not_resolve_stops_a_member_only_if_there_is_no_other() {
    let a = Running::first();
    let unresolvable = format!("no..host:{}", a.address().port());
    let b = a.invite(&format!("b {unresolvable}"));
    b.warns("does not resolve");
    a.sees("b", "alive");
    let alone = a.ask(&format!("join --port 0 {unresolvable}"));
    assert!(alone.code == Some(2) && alone.err.contains("does not resolve"), "{}", alone.err);
}

#[test]
#[ignore = "ci: starts real processes"]
fn mistakes_in_joining_are_named() {
    let a = Running::first();
    for (words, code, expected) in [
        ("join", 7, "its own --port"),
        ("join host:port", 2, "HOST:PORT"),
        ("join --port 0 --period-ms 0", 2, "period"),
        ("join --port 0 --set =v", 2, "a key must have"),
        (&format!("join --port 0 --name a {}", a.address()), 2, "has this name already"),
    ] {
        let ran = a.ask(words);
        assert!(ran.code == Some(code) && ran.err.contains(expected), "{words}: {}", ran.err);
    }
    a.invite("b --group other").warns("no seed has answered");
    a.warns("it belongs to another group");
    assert_eq!(a.ask("members --json").out.lines().count(), 1);
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_member_that_advertises_a_wrong_address_warns() {
    let elsewhere = UdpSocket::bind("127.0.0.1:0").unwrap();
    let a = Running::first();
    let b = a.invite(&format!("b --advertise {}", elsewhere.local_addr().unwrap()));
    b.warns("Check --advertise");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_handler_gets_every_change_as_data_and_a_dead_member_can_be_forgotten() {
    let dir = tempfile::tempdir().unwrap();
    let handler = dir.path().join("handler");
    let script = "#!/bin/sh\n{ printf '%s %s ' \"$SYNOD_GOSSIP_EVENT\" \"$SYNOD_GOSSIP_NAME\"; cat; } >>events\n";
    fs::write(&handler, script).unwrap();
    fs::set_permissions(&handler, fs::Permissions::from_mode(0o755)).unwrap();
    let a = Running::start(&format!("join --port 0 --name a --handler {}", handler.display()));
    File::options().create(true).append(true).open(a.dir.path().join("events")).unwrap();
    let has_event = |words: &str| a.wait_for("events", |text| text.find(words));

    let name = "$(>x);`>x`";
    let b = a.invite(name);
    has_event(&format!(r#"joined {name} {{"event":"joined","name":"{name}""#));
    assert_eq!(b.ask("set role ';>x;'").code, Some(0));
    has_event(r#""facts":{"role":"';>x;'"}"#);
    assert_eq!(a.ask("forget a").code, Some(3));

    drop(b);
    has_event(&format!("died {name}"));
    assert_eq!(a.ask(&format!("forget {name}")).code, Some(0));
    has_event(&format!("left {name}"));
    assert_eq!(a.ask("members --json").out.lines().count(), 1);
    assert!(!a.dir.path().join("x").exists());
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_member_joins_with_the_facts_of_its_run() {
    let dir = tempfile::tempdir().unwrap();
    let handler = dir.path().join("handler");
    let script = "#!/bin/sh\n[ $SYNOD_GOSSIP_NAME = a ] || cat >>events\n";
    fs::write(&handler, script).unwrap();
    fs::set_permissions(&handler, fs::Permissions::from_mode(0o755)).unwrap();
    // The long period keeps a busy machine from causing a death, whose return waits for facts.
    let join = "join --period-ms 1000";
    let a = Running::start(&format!("{join} --port 0 --name a --handler {}", handler.display()));
    File::options().create(true).append(true).open(a.dir.path().join("events")).unwrap();

    // The kernel could give a port of its own choice to another socket between two runs.
    let port = three_ports();
    let mut seen = 0;
    for (flags, facts) in [
        (" --set role=web --set zone=1", r#"{"role":"web","zone":"1"}"#),
        (" --set role=db", r#"{"role":"db"}"#),
        ("", "{}"),
    ] {
        let mut b =
            Running::start(&format!("{join} {} --port {port} --name b{flags}", a.address()));
        // The member handles signals by the time that it prints its address.
        b.address();
        let has = |event| a.wait_for("events", |text| text[seen..].find(event));
        has(r#""event":"joined""#);
        b.signal(Signal::TERM);
        b.child.wait().unwrap();
        has(r#""event":"left""#);

        let events = fs::read_to_string(a.dir.path().join("events")).unwrap();
        let ending = format!(r#""facts":{facts}}}"#);
        assert!(events[seen..].lines().all(|line| line.ends_with(&ending)), "{events}");
        seen = events.len();
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_member_whose_output_nobody_reads_leaves_after_the_limit() {
    let a = Running::first();
    // The facts make a single line larger than the buffer of a pipe.
    let facts = (0..100).map(|key| format!("--set={key}={}", "x".repeat(700)));
    let mut b = synod(a.dir.path());
    b.args(["gossip", "join", "--port=0", "--name=b", "--stall-timeout=2s"]).args(facts);
    b.arg(a.address().to_string()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut b = b.spawn().unwrap();
    let _unread = b.stdout.take();
    let ran = Ran::of(b.wait_with_output().unwrap());
    assert!(ran.code == Some(11) && ran.err.contains("took nothing for 2s"), "{ran:?}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_hung_handler_is_killed_and_a_missing_one_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let handler = dir.path().join("handler");
    let words = format!("join --port 0 --handler {} --handler-timeout 50ms", handler.display());
    assert_eq!(Running::start(&words).child.wait().unwrap().code(), Some(2));

    fs::write(&handler, "#!/bin/sh\nsleep 100\n").unwrap();
    fs::set_permissions(&handler, fs::Permissions::from_mode(0o755)).unwrap();
    Running::start(&words).warns("it was killed after 50ms");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_restarted_member_finds_its_remembered_peers_without_a_seed() {
    let dir = tempfile::tempdir().unwrap();
    let peers = dir.path().join("peers");
    let words = format!("join --port 0 --name a --peers-file {}", peers.display());
    let a = Running::start(&words);
    let b = a.invite("b");
    a.wait_for(peers.to_str().unwrap(), |text| text.find(&b.address().to_string()));

    drop(a);
    Running::start(&words).sees("b", "alive");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_key_closes_the_group_and_its_control_port_and_rotates_while_it_runs() {
    let dir = tempfile::tempdir().unwrap();
    let key = |words: &str| run(synod(dir.path()).arg("key").args(words.split(' ')));
    let flag = |name: &str| format!("--key-file {}", dir.path().join(name).display());
    assert_eq!(
        ["create key", "create key", "create other"].map(|words| key(words).code),
        [0, 2, 0].map(Some)
    );
    let a = Running::start(&format!("join --port 0 --name a {}", flag("key")));
    let b = a.invite(&format!("b {}", flag("key")));
    a.invite(&format!("x {}", flag("other"))).warns("uses another key");
    a.invite("y").warns("uses a key, and this process has none");

    assert!(a.ask("set role db").err.contains("give the same --key-file"));
    assert!(a.ask(&format!("members {}", flag("other"))).err.contains("uses another key"));
    for step in 1..=3 {
        assert!(key("rotate key").out.contains(&format!("Step {step} of 3")));
        let shown = key("show key").out.trim().replace('\n', ", ");
        [&a, &b].iter().for_each(|member| member.warns(&format!("changed: {shown}\n")));
        assert_eq!(a.ask(&format!("set step {step} {}", flag("key"))).code, Some(0));
        b.sees("a", &format!("alive step={step}"));
    }
    assert_eq!(a.ask(&format!("members --json {}", flag("key"))).out.lines().count(), 2);
}
