//! `synod chat`: processes that talk over a bad network, and see the same.

use std::fs::File;
use std::io::{Read, Write};
use std::net::UdpSocket;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use synod_io::process::KillOnDrop;
use tempfile::TempDir;

use crate::cluster::{Ran, run, synod, three_ports, until};
use crate::signals;

/// A delay of 0.2 s and three tenths of all datagrams lost.
const BAD: [&str; 2] = ["0.2", "0.3"];
const GOOD: [&str; 2] = ["0", "0"];

/// Three processes of one chat.
struct Talk {
    dir: TempDir,
    port: u16,
    running: Vec<Option<(Child, ChildStdin)>>,
}

impl Talk {
    /// Starts three processes that know each other. `more` is appended to their configuration.
    async fn start(order: &str, weather: [&str; 2], more: &str) -> Self {
        let (dir, port) = (tempfile::tempdir().unwrap(), three_ports());
        let mut talk = Self { dir, port, running: Vec::new() };
        let hosts = [0, 1, 2].map(|next| format!("\"127.0.0.1:{}\"", port + next)).join(", ");
        // A long timeout keeps a process that stalls on a busy machine in the group.
        let plan =
            format!("ordering = \"{order}\"\nhosts = [{hosts}]\nsilence_ms = 3000\n{more}\n");
        talk.write("config.toml", &plan);
        for process in 0..3 {
            let child = talk.spawn(process, weather, "config.toml");
            talk.running.push(Some(child));
        }
        talk.meet().await;
        talk
    }

    /// Waits until each knows of all.
    async fn meet(&mut self) {
        until("all are here", async || {
            (0..3).for_each(|process| self.types(process, "/who"));
            tokio::time::sleep(Duration::from_millis(100)).await;
            let all = "{\"event\":\"who\",\"here\":[0,1,2]}";
            (0..3).all(|it| self.printed(it).lines().next_back() == Some(all)).then_some(())
        })
        .await;
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.dir.path().join(name), text).unwrap();
    }

    fn command(&self, process: usize, weather: [&str; 2], config: &str) -> Command {
        let mut command = synod(self.dir.path());
        command.args(["chat", &process.to_string()]).args(weather).args(["--config", config]);
        command
    }

    fn spawn(&self, process: usize, weather: [&str; 2], config: &str) -> (Child, ChildStdin) {
        self.spawn_with(process, weather, config, &[])
    }

    fn spawn_with(
        &self,
        process: usize,
        weather: [&str; 2],
        config: &str,
        more: &[&str],
    ) -> (Child, ChildStdin) {
        let out = File::create(self.dir.path().join(process.to_string())).unwrap();
        let err = File::create(self.dir.path().join(format!("{process}.err"))).unwrap();
        let mut command = self.command(process, weather, config);
        command.arg("--json").args(more).stdin(Stdio::piped()).stdout(out).stderr(err);
        let mut child = command.spawn().unwrap();
        let input = child.stdin.take().unwrap();
        (child, input)
    }

    fn types(&mut self, process: usize, text: &str) {
        let (_, input) = self.running[process].as_mut().unwrap();
        writeln!(input, "{text}").unwrap();
    }

    fn printed(&self, process: usize) -> String {
        std::fs::read_to_string(self.dir.path().join(process.to_string())).unwrap()
    }

    /// The standard error of a process.
    fn noted(&self, process: usize) -> String {
        std::fs::read_to_string(self.dir.path().join(format!("{process}.err"))).unwrap()
    }

    /// The messages delivered to a process, in order.
    fn shown(&self, process: usize) -> Vec<String> {
        let printed = self.printed(process);
        let events =
            printed.lines().filter_map(|it| serde_json::from_str::<serde_json::Value>(it).ok());
        let messages = events.filter(|event| event["event"] == "said");
        messages.map(|it| format!("{} {}", it["by"], it["text"].as_str().unwrap())).collect()
    }

    async fn shows(&self, process: usize, what: &str) {
        let shown = async || self.shown(process).iter().any(|it| it == what).then_some(());
        until(&format!("{process} is shown {what:?}"), shown).await;
    }

    /// kill -9.
    fn kill(&mut self, process: usize) {
        let (mut child, _) = self.running[process].take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    fn signal(&self, process: usize, signal: Signal) {
        let (child, _) = self.running[process].as_ref().unwrap();
        signals::send(Pid::from_child(child), signal).unwrap();
    }

    /// Closes the input of a process and returns its report.
    async fn ends(&mut self, process: usize) -> serde_json::Value {
        self.ends_with(process, 0).await
    }

    async fn ends_with(&mut self, process: usize, code: i32) -> serde_json::Value {
        let (mut child, input) = self.running[process].take().unwrap();
        drop(input);
        let status = until("it ends", async || child.try_wait().unwrap()).await;
        assert_eq!(status.code(), Some(code), "{}", self.printed(process));
        serde_json::from_str(self.printed(process).lines().next_back().unwrap()).unwrap()
    }
}

impl Drop for Talk {
    fn drop(&mut self) {
        for process in 0..self.running.len() {
            if std::thread::panicking() {
                eprintln!("== {process}\n{}{}", self.printed(process), self.noted(process));
            }
            if self.running[process].is_some() {
                self.kill(process);
            }
        }
    }
}

#[tokio::test]
async fn three_see_one_order_over_a_bad_network_and_go_on_when_the_sequencer_is_killed() {
    let mut talk = Talk::start("total", BAD, "").await;
    for round in 0..3 {
        (0..3).for_each(|process| talk.types(process, &format!("line {round}")));
    }
    until("all are shown everything", async || {
        (0..3).all(|process| talk.shown(process).len() == 9).then_some(())
    })
    .await;
    assert!([1, 2].map(|process| talk.shown(process) == talk.shown(0)) == [true; 2]);
    talk.kill(0);
    talk.types(1, "who is left?");
    talk.types(2, "we are");
    for process in [1, 2] {
        talk.shows(process, "1 who is left?").await;
        talk.shows(process, "2 we are").await;
    }
    assert_eq!(talk.shown(1), talk.shown(2));
    for process in [1, 2] {
        let report = talk.ends(process).await;
        assert_eq!((&report["held"], &report["sent"]), (&true.into(), &4.into()), "{report}");
        assert!(report["dropped"].as_u64() > Some(0), "{report}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn nobody_sees_an_answer_before_its_question() {
    let mut talk = Talk::start("casual", BAD, "").await;
    talk.types(0, "question");
    talk.shows(1, "0 question").await;
    talk.types(1, "answer");
    talk.shows(2, "1 answer").await;
    talk.types(2, "thanks");
    for process in 0..3 {
        talk.shows(process, "2 thanks").await;
        assert_eq!(talk.shown(process), ["0 question", "1 answer", "2 thanks"]);
    }
    let report = talk.ends(0).await;
    assert_eq!((&report["held"], &report["order"]), (&true.into(), &"causal".into()));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn only_a_late_member_is_shown_earlier_lines() {
    let mut talk = Talk::start("total", GOOD, "").await;
    talk.kill(2);
    talk.types(1, "early");
    talk.shows(0, "1 early").await;
    talk.running[2] = Some(talk.spawn(2, GOOD, "config.toml"));
    until("it is shown the past", async || talk.printed(2).contains("earlier").then_some(())).await;
    talk.meet().await;
    talk.types(2, "late");
    for process in 0..3 {
        talk.shows(process, "2 late").await;
        assert_eq!(talk.printed(process).matches("\"early\"").count(), 1);
    }
    assert_eq!(talk.ends(2).await["held"], true);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_paused_process_reports_how_many_lines_it_missed() {
    let mut talk = Talk::start("total", GOOD, "").await;
    talk.signal(2, Signal::STOP);
    until("it is dropped", async || talk.printed(0).contains("\"went\":[2]").then_some(())).await;
    (0..130).for_each(|line| talk.types(0, &format!("line {line}")));
    talk.shows(1, "0 line 129").await;
    talk.signal(2, Signal::CONT);
    let gap = serde_json::json!({ "event": "missed", "by": 0, "lines": 30 });
    let is_gap =
        |line: &str| serde_json::from_str(line).is_ok_and(|event: serde_json::Value| event == gap);
    until("it is told of the gap", async || talk.printed(2).lines().any(is_gap).then_some(()))
        .await;
    let report = talk.ends_with(2, 9).await;
    assert!(
        report["held"] == false && report["missed"] == 30 && report["earlier"] == 100,
        "{report}"
    );
    assert_eq!(talk.ends(0).await["held"], true);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_process_whose_output_nobody_reads_ends_and_the_others_continue() {
    for flags in [&["--stall-timeout", "1s"][..], &[]] {
        let mut talk = Talk::start("total", GOOD, "").await;
        talk.ends(2).await;
        let (mut unread, output) = std::io::pipe().unwrap();
        let mut command = talk.command(2, GOOD, "config.toml");
        let err = File::create(talk.dir.path().join("2.err")).unwrap();
        command.args(flags).stdin(Stdio::piped()).stdout(output).stderr(err);
        let mut child = command.spawn().unwrap();
        let input = child.stdin.take().unwrap();
        talk.running[2] = Some((child, input));
        talk.types(2, "hello");
        talk.shows(0, "2 hello").await;
        unread.read_exact(&mut [0]).unwrap();

        // The lines are more than a pipe holds.
        (0..200).for_each(|_| talk.types(0, &"x".repeat(1_000)));
        talk.types(0, "last");
        talk.shows(1, "0 last").await;
        if flags.is_empty() {
            // A process that has not filled its pipe yet could leave without losing a line.
            let has_warned = async || talk.noted(2).contains("has taken nothing").then_some(());
            until("it names its reader", has_warned).await;
            talk.signal(2, Signal::TERM);
        }
        let (child, _) = talk.running[2].as_mut().unwrap();
        assert_eq!(until("it ends", async || child.try_wait().unwrap()).await.code(), Some(11));
        talk.running[2] = None;
        talk.types(1, "later");
        talk.shows(0, "1 later").await;
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn piped_lines_reach_the_running_processes() {
    let mut talk = Talk::start("total", GOOD, "").await;
    talk.ends(2).await;
    talk.write("lines", "notice\n");
    let lines = File::open(talk.dir.path().join("lines")).unwrap();
    run(talk.command(2, GOOD, "config.toml").stdin(lines)).expect_code(0);
    talk.shows(0, "2 notice").await;
    talk.shows(1, "2 notice").await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn one_multicast_reaches_all_and_unknown_senders_are_ignored() {
    let port = three_ports();
    let more = format!("multicast = \"239.255.77.72:{port}\"");
    let mut talk = Talk::start("total", ["0.2", "0"], &more).await;
    let unknown_sender = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut replayed = vec![0; 2_000];
    // An echo server replaces the third process.
    talk.kill(2);
    let echo = UdpSocket::bind(("127.0.0.1", talk.port + 2)).unwrap();
    echo.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
    let end = Instant::now() + Duration::from_secs(1);
    while Instant::now() < end {
        for to in [talk.port, talk.port + 1] {
            unknown_sender.send_to(b"hello?", ("127.0.0.1", to)).unwrap();
            unknown_sender.send_to(&[0xff; 60_000], ("127.0.0.1", to)).unwrap();
            if let Ok((length, _)) = echo.recv_from(&mut replayed) {
                (0..10).for_each(|_| {
                    echo.send_to(&replayed[..length], ("127.0.0.1", to)).unwrap();
                });
            }
        }
    }
    talk.types(0, "still here");
    talk.types(1, "me too");
    for process in [0, 1] {
        talk.shows(process, "0 still here").await;
        talk.shows(process, "1 me too").await;
    }
    assert_eq!(talk.shown(0), talk.shown(1));
    assert_eq!(talk.ends(0).await["held"], true);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_process_with_a_duplicate_identity_reports_it_and_leaves() {
    let talk = Talk::start("causal", GOOD, "").await;
    let end = |ran: Ran, code, what: &str| {
        assert!(ran.code == Some(code) && ran.err.contains(what), "{ran:?}");
    };
    let again = run(&mut talk.command(0, GOOD, "config.toml"));
    end(again, 7, "Does this member run already?");
    let others = [1, 2].map(|next| format!("'127.0.0.1:{}'", talk.port + next)).join(", ");
    talk.write("twin.toml", &format!("hosts = ['127.0.0.1:{}', {others}]", three_ports()));
    let mut twin = talk.command(0, GOOD, "twin.toml");
    let twin = twin.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    // The twin's input stays open.
    let mut twin = twin.unwrap();
    let input = twin.stdin.take();
    until("the other one has left", async || twin.try_wait().unwrap()).await;
    end(Ran::of(twin.wait_with_output().unwrap()), 7, "another process takes part as member 0");
    drop(input);
}

#[test]
#[ignore = "ci: starts real processes"]
fn one_alone_talks_to_itself_and_wrong_arguments_get_the_usage() {
    let talk = Talk { dir: tempfile::tempdir().unwrap(), port: three_ports(), running: vec![] };
    // No name server is asked for a name that is too long.
    let (nowhere, port) = ("x".repeat(64), talk.port);
    talk.write(
        "config.py",
        &format!("config = {{'hosts': [('127.0.0.1', {port}), ('{nowhere}', 1)]}}"),
    );
    talk.write("lines", "hello\r\n//who\nlast");
    let lines = || File::open(talk.dir.path().join("lines")).unwrap();
    let alone = run(talk.command(0, GOOD, "config.py").stdin(lines()));
    let shown: Vec<_> = alone.out.lines().collect();
    assert_eq!(&shown[..3], ["0 says: hello", "0 says: /who", "0 says: last"], "{alone:?}");
    assert!(alone.code == Some(0) && shown[3].contains("causal order held"), "{alone:?}");
    let unknown = run(&mut talk.command(1, GOOD, "config.py"));
    assert!(unknown.code == Some(7) && unknown.err.contains("cannot resolve"), "{unknown:?}");

    talk.write("group.toml", &format!("hosts = ['127.0.0.1:{port}']\nmulticast = '[ff02::1:7]:9'"));
    let group = run(&mut talk.command(0, GOOD, "group.toml"));
    assert!(group.code == Some(7) && group.err.contains("cannot be joined"), "{group:?}");

    let typed = |words: &[&str]| run(synod(talk.dir.path()).arg("chat").args(words));
    for wrong in [
        &[][..],
        &["0", "2h"],
        &["zero", "0", "0"],
        &["-1", "0", "0"],
        &["6", "0", "0"],
        &["0", "-1", "0"],
        &["0", "nan", "0"],
        &["0", "0", "1"],
        &["0", "0", "0", "0"],
        &["--demo", "1"],
    ] {
        let ran = typed(wrong);
        assert!(ran.code == Some(2) && ran.err.contains("Usage: synod chat PROCESS_ID"), "{ran:?}");
    }
    talk.write("bad.toml", "ordering = 'random'");
    let bad = run(&mut talk.command(0, GOOD, "bad.toml"));
    assert!(bad.code == Some(2) && bad.err.contains("no ordering \"random\""), "{bad:?}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_demonstration_shows_one_order_in_all_columns() {
    let dir = tempfile::tempdir().unwrap();
    let ran = run(synod(dir.path()).args(["chat", "--demo", "3", "0.01", "0.3"]));
    assert!(ran.code == Some(0), "{ran:?}");
    assert!(ran.out.contains("all 3 saw the same 6 messages in the same order"), "{ran:?}");
}

/// A demonstration that reads a file and writes to one.
struct Demo {
    dir: TempDir,
    child: KillOnDrop,
}

impl Demo {
    fn start(arguments: &[&str], typed: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("in"), typed).unwrap();
        let mut command = synod(dir.path());
        command.args(["chat", "--demo"]).args(arguments);
        command.stdin(File::open(dir.path().join("in")).unwrap());
        let out = File::create(dir.path().join("out")).unwrap();
        command.stderr(out.try_clone().unwrap()).stdout(out);
        Self { child: KillOnDrop(command.spawn().unwrap()), dir }
    }

    fn shown(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("out")).unwrap()
    }

    async fn ends_well(&mut self) {
        let status = until("it ends", async || self.child.try_wait().unwrap()).await;
        assert_eq!(status.code(), Some(0), "{}", self.shown());
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_demonstration_takes_more_lines_than_can_wait_anywhere() {
    let mut demo = Demo::start(&["3", "0", "0"], &"line\n".repeat(2_000));
    demo.ends_well().await;
    assert!(demo.shown().contains("all 3 saw the same 2006 messages in the same order"));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_demonstration_can_be_interrupted_while_it_starts() {
    let mut demo = Demo::start(&["9", "0.1", "0"], "");
    until("one has said hello", async || demo.shown().contains("hello").then_some(())).await;
    kill_process(Pid::from_child(&demo.child), Signal::INT).unwrap();
    demo.ends_well().await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_process_without_the_key_is_refused_with_a_message_and_one_with_it_is_heard() {
    let (dir, port) = (tempfile::tempdir().unwrap(), three_ports());
    let mut talk = Talk { dir, port, running: Vec::new() };
    let hosts = [0, 1, 2].map(|next| format!("\"127.0.0.1:{}\"", port + next)).join(", ");
    talk.write("config.toml", &format!("hosts = [{hosts}]\nsilence_ms = 3000\n"));
    synod_cast_server::KeyFile::create(talk.dir.path().join("key")).unwrap();
    for process in 0..2 {
        let child = talk.spawn_with(process, GOOD, "config.toml", &["--key-file", "key"]);
        talk.running.push(Some(child));
    }
    talk.running.push(Some(talk.spawn(2, GOOD, "config.toml")));

    talk.types(0, "hello");
    until("the line and the warnings are shown", async || {
        let is_warned =
            talk.noted(0).contains("uses no key") && talk.noted(2).contains("--key-file");
        (is_warned && talk.printed(1).contains("hello")).then_some(())
    })
    .await;
    let failure = talk.ends_with(2, 5).await;
    assert!(failure["error"].as_str().unwrap().contains("uses a key"), "{failure}");
    assert!(!talk.printed(2).contains("hello"));
}

#[test]
#[ignore = "ci: starts real processes"]
fn input_that_was_not_sent_fails_the_command() {
    let (dir, port) = (tempfile::tempdir().unwrap(), three_ports());
    let talk = Talk { dir, port, running: Vec::new() };
    talk.write("config.toml", &format!("hosts = [\"127.0.0.1:{port}\"]\n"));
    // The first line is too long to send, and the second too long to read.
    for bytes in [(1 << 20) - 1, 1 << 20] {
        talk.write("input", &format!("{}\nlast\n", "x".repeat(bytes)));
        let input = File::open(talk.dir.path().join("input")).unwrap();
        let ran = run(talk.command(0, GOOD, "config.toml").stdin(input));
        assert!(ran.code == Some(3) && ran.err.contains("not sent"), "{bytes}: {}", ran.err);
    }
}
