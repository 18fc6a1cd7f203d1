//! Tests of fixed ports, DNS, secrets, volumes, schedules and `exec`.
//! `tests/tasks/one-address` checks the first two on three hosts.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Signal, kill_process};
use serde_json::Value;

use super::{done, has_recorded, json, pid, start, start_each, tasks};
use crate::cluster::{Cluster, Ran, TIMEOUT, run, three_ports, until};

/// Answers each connection with its task's id, and exits with 0 on TERM.
const SERVER: &str = r#"
import os, signal, socket, sys
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
print(os.getpid(), flush=True)
server = socket.create_server((sys.argv[1], int(os.environ["PORT"])))
while True:
    with server.accept()[0] as client:
        try: client.sendall(os.environ["MESOS_TASK_ID"].encode())
        except OSError: pass
"#;

pub(super) fn has_python() -> bool {
    let has = Command::new("python3").arg("--version").output().is_ok();
    if !has {
        synod_skip::skipped("needs python3");
    }
    has
}

/// The setting for ports of tasks that no other test uses.
pub(super) fn own_ports() -> String {
    let ports = synod_cluster::ports::free(6).unwrap();
    format!("ports = [{}, {}]", ports[0], ports[5])
}

/// Applies an app with these lines, which is updated quickly.
fn apply(cluster: &Cluster, lines: &str) -> Ran {
    fs::write(cluster.path("server.py"), SERVER).unwrap();
    let update = "[update]\nmin_healthy = '0s'\nunlist = '500ms'";
    fs::write(
        cluster.path("app.toml"),
        format!("name = 'web'\nfiles = ['server.py']\n{lines}\n{update}"),
    )
    .unwrap();
    tasks(cluster, "apply app.toml", "")
}

fn server(host: &str, lines: &str) -> String {
    format!("command = ['python3', 'server.py', '{host}']\nhealth_interval = '500ms'\n{lines}")
}

fn ask(port: u16) -> std::io::Result<String> {
    let (mut stream, mut answer) = (TcpStream::connect(("127.0.0.1", port))?, String::new());
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

/// Applies an app with one instance behind `port`. Returns the task's id and its node.
async fn one_instance(cluster: &Cluster, port: u16) -> (String, usize) {
    // With a timeout of its own, a slow check does not take the instance out of the routes.
    apply(cluster, &server("", &format!("port = {port}\nhealth_timeout = '60s'"))).expect_code(0);
    let healthy = async || json(cluster, "ps web").into_iter().find(|task| task["healthy"] == true);
    let task = until("the master knows the task", healthy).await;
    let agent = json(cluster, "agents").into_iter().find(|agent| agent["id"] == task["agent"]);
    let node = agent.unwrap()["attributes"]["synod.node"].as_str().unwrap().parse().unwrap();
    (task["id"].as_str().unwrap().to_owned(), node)
}

/// The first answer at a fixed port. An agent that is being killed may close a connection without one.
async fn first_answer(port: u16) -> String {
    until("the port serves", async || ask(port).ok().filter(|answer| !answer.is_empty())).await
}

fn query(name: &str, kind: u8) -> Vec<u8> {
    let labels =
        name.split('.').flat_map(|label| [&[label.len() as u8], label.as_bytes()].concat());
    [7, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0]
        .into_iter()
        .chain(labels)
        .chain([0, 0, kind, 0, 1])
        .collect()
}

/// The response code, the number of answers, and the whole response.
fn resolve(port: u16, name: &str, kind: u8) -> (u8, u8, Vec<u8>) {
    let (socket, mut response) = (UdpSocket::bind("127.0.0.1:0").unwrap(), vec![0; 512]);
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    for message in [&[1, 2, 3][..], &query(name, kind)] {
        socket.send_to(message, ("127.0.0.1", port)).unwrap();
    }
    let length = socket.recv(&mut response).unwrap();
    response.truncate(length);
    (response[3] & 15, response[7], response)
}

#[tokio::test]
#[ignore = "ci: needs Python"]
async fn a_service_has_one_port_and_one_name_through_an_update_and_a_stopped_server() {
    if !has_python() {
        return;
    }
    let (port, dns) = (three_ports(), three_ports());
    let cluster = start(1, &format!("{}\n[dns]\nlisten = '127.0.0.1:{dns}'", own_ports())).await;
    let lines = format!("port = {port}\ninstances = 2");
    let taken = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let blocked = apply(&cluster, &server("", &lines));
    assert!(
        blocked.code == Some(1) && blocked.err.contains(&format!("cannot serve port {port}")),
        "{blocked:?}"
    );
    let is_reported = || cluster.synod(&["doctor"]).out.contains("cannot serve the ports");
    until("doctor names the port", async || is_reported().then_some(())).await;
    drop(taken);
    until("the agent opens the port", async || ask(port).ok()).await;
    assert_ne!(ask(port).unwrap(), ask(port).unwrap());

    let (code, count, response) = resolve(dns, "Web.synod", 1);
    assert!((code, count) == (0, 1) && response.ends_with(&[127, 0, 0, 1]), "{response:?}");
    for (name, kind, expected) in [
        ("_web._tcp.synod", 33, (0, 2)),
        ("7f000001.addr.synod", 1, (0, 1)),
        ("web.synod", 28, (0, 0)),
        ("other.synod", 1, (3, 0)),
        ("web.example", 1, (5, 0)),
        ("websynod", 1, (5, 0)),
    ] {
        let (code, count, _) = resolve(dns, name, kind);
        assert_eq!((code, count), expected, "{name}");
    }
    let (mut stream, mut head) = (TcpStream::connect(("127.0.0.1", dns)).unwrap(), [0; 14]);
    let message = query("web.synod", 33);
    stream.write_all(&[&[0, message.len() as u8], &message[..]].concat()).unwrap();
    stream.read_exact(&mut head).unwrap();
    assert_eq!(head[9], 2, "answers over TCP");

    std::thread::scope(|scope| {
        let update = scope.spawn(|| apply(&cluster, &server("", &format!("{lines}\nenv.A = '2'"))));
        while !update.is_finished() {
            assert!(ask(port).unwrap().starts_with("web."));
            std::thread::sleep(Duration::from_millis(20));
        }
        assert_eq!(update.join().unwrap().code, Some(0));
    });

    let first = json(&cluster, "ps web")[0]["id"].as_str().unwrap().to_owned();
    kill_process(pid(&cluster, &first).await, Signal::TERM).unwrap();
    let is_back = || {
        let running = json(&cluster, "ps web").into_iter().filter(|task| task["healthy"] == true);
        running.filter(|task| task["id"] != first).count() == 2
    };
    until("the server that exited with 0 is back", async || is_back().then_some(())).await;
    done(&cluster, "stop web", "");
    until("the port is closed", async || TcpStream::connect(("127.0.0.1", port)).err()).await;
}

#[tokio::test]
#[ignore = "ci: needs Python"]
async fn a_version_that_listens_only_on_loopback_is_rolled_back() {
    if !has_python() {
        return;
    }
    let cluster = start(1, &format!("hostname = '127.0.0.3'\n{}", own_ports())).await;
    assert_eq!(apply(&cluster, &server("127.0.0.3", "health_tcp = true")).code, Some(0));
    let ran = apply(&cluster, &server("127.0.0.1", "health_tcp = true\nhealth_failures = 1"));
    assert!(ran.code == Some(3) && ran.err.contains("it listens only on loopback"), "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_check_without_a_limit_of_failures_only_unlists() {
    let cluster = start(1, "").await;
    fs::write(cluster.path("up"), "").unwrap();
    let check = format!("health_command = 'test -e {}'", cluster.path("up").display());
    let lines = "command = 'sleep 600'\nports = 1\nhealth_interval = '100ms'\nhealth_failures = 0\nhealth_successes = 3";
    assert!(apply(&cluster, lines).err.contains("need health_http"));
    assert_eq!(apply(&cluster, &format!("{lines}\n{check}")).code, Some(0));

    let is_listed = || tasks(&cluster, "address web", "").code == Some(0);
    fs::remove_file(cluster.path("up")).unwrap();
    until("it is unlisted", async || (!is_listed()).then_some(())).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    fs::write(cluster.path("up"), "").unwrap();
    until("it is listed again", async || is_listed().then_some(())).await;
    assert_eq!(json(&cluster, "ps web")[0]["id"], "web.0.1");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn secrets_and_the_volume_reach_the_task_and_exec_and_no_output_has_a_value() {
    let cluster = start(1, "").await;
    let lines = r#"command = 'echo "$PASSWORD $(cat $KEY)"; echo $PASSWORD >>data/seen; seq 20000; exec sleep 600'
volume = 'data'
secrets.PASSWORD = 'web/password'
secret_files.KEY = 'web/tls key'"#;
    let missing = apply(&cluster, lines);
    assert!(missing.code == Some(3) && missing.err.contains("there is no such key"), "{missing:?}");
    assert_eq!(tasks(&cluster, "status web", "").code, Some(1));
    assert_eq!(tasks(&cluster, "restart web", "").code, Some(1));
    let put = |key, value| assert_eq!(cluster.synod(&["kv", "put", key, value]).code, Some(0));
    put("web/password", "first-password");
    put("web/tls key", "private-key");
    let applied = apply(&cluster, lines).expect_code(0);

    put("web/password", "second-password");
    assert!(done(&cluster, "restart web", "").ends_with("web: version 2, 1 of 1 ready\n"));
    let has_printed = || done(&cluster, "logs web --tail 2", "") == "19999\n20000\n";
    until("it has printed", async || has_printed().then_some(())).await;
    assert_eq!(done(&cluster, "logs web -n 19999", "").lines().next(), Some("2"));
    assert_eq!(done(&cluster, "logs web -n 99999", "").lines().next(), Some("*** ***"));
    assert_eq!(
        done(&cluster, "exec web", "cat data/seen $KEY"),
        "first-password\nsecond-password\nprivate-key"
    );

    let shown = done(&cluster, "show web", "");
    assert!(
        shown.contains(r#"secrets.PASSWORD = "web/password""#) && shown.contains("2 (current)"),
        "{shown}"
    );
    let measured: Value = serde_json::from_str(&done(&cluster, "show web --json", "")).unwrap();
    assert!(measured["tasks"][0]["used"]["mem"].as_u64() > Some(0), "{measured}");
    assert!(!format!("{applied:?}{shown}{measured}").contains("-password"));

    let failed = tasks(&cluster, "exec web", "echo no >&2; exit 7");
    assert_eq!((failed.code, &*failed.err), (Some(7), "no\n"));
    assert!(tasks(&cluster, "exec web ./nothing", "").err.contains("cannot run ./nothing"));
    // A folder can be opened, but not read.
    let mut unread = cluster.command(&["tasks", "exec", "web", "cat"]);
    let unread = unread.stdin(fs::File::open(cluster.path("")).unwrap()).output().unwrap();
    assert_eq!(unread.status.code(), Some(4), "{unread:?}");
    fs::write(cluster.path("input"), "x".repeat(3 << 20)).unwrap();
    let input = Stdio::from(fs::File::open(cluster.path("input")).unwrap());
    assert_eq!(
        run(cluster.command(&["tasks", "exec", "web", "cat"]).stdin(input)).out.len(),
        3 << 20
    );

    done(&cluster, "stop web", "");
    let holders = || {
        run(Command::new("grep").args(["-rl", "private-key"]).arg(cluster.path("node1/agent"))).out
    };
    until("no file of the agent has the key", async || holders().is_empty().then_some(())).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_periodic_app_runs_once_for_each_time_while_masters_are_killed() {
    let mut cluster = start(3, "").await;
    let lines = format!("command = 'echo $MESOS_TASK_ID >>{}'", cluster.path("runs").display());
    assert!(
        apply(&cluster, &format!("{lines}\nschedule = '0 0 30 2 *'")).err.contains("never runs")
    );
    let yearly =
        apply(&cluster, &format!("{lines}\nschedule = '@yearly'\ntime_zone = 'Asia/Tokyo'"));
    assert!(yearly.out.ends_with("-01-01 00:00:00 JST\n"), "{yearly:?}");

    let begin = Instant::now();
    assert_eq!(apply(&cluster, &format!("{lines}\nschedule = '*/2 * * * * *'")).code, Some(0));
    let path = cluster.path("runs");
    let runs = || fs::read_to_string(&path).unwrap_or_default().lines().count();
    for _ in 0..2 {
        let before = runs();
        until("it runs", async || (runs() > before).then_some(())).await;
        // The master is one of them.
        cluster.kill_all();
        cluster.run_all();
    }
    assert_eq!(apply(&cluster, &format!("{lines}\nschedule = '@yearly'")).code, Some(0));
    let schedule = || {
        serde_json::from_str::<Value>(&done(&cluster, "show web --json", "")).unwrap()["apps"][0]["schedule"].take()
    };
    until("the last run has ended", async || (schedule()["is_idle"] == true).then_some(())).await;
    assert_eq!(schedule()["runs"], runs());
    assert!(runs() as u64 <= begin.elapsed().as_secs() / 2 + 1);

    let before = runs();
    done(&cluster, "restart web", "");
    until("it runs on request", async || (runs() == before + 1).then_some(())).await;
}

#[tokio::test]
#[ignore = "long: waits 10 s for a confirmation to expire"]
async fn without_a_majority_unconfirmed_records_expire_and_a_restarted_agent_serves_its_port() {
    if !has_python() {
        return;
    }
    let (port, dns) = (three_ports(), three_ports());
    let mut cluster = start_each(2, own_ports, "").await;
    let (task, worker) = one_instance(&cluster, port).await;
    let other = 3 - worker;
    let routes = cluster.path(&format!("node{worker}/agent/routes"));
    let is_saved = || fs::read_to_string(&routes).is_ok_and(|text| text.contains("127.0.0.1"));
    until("the route is saved", async || is_saved().then_some(())).await;

    let settings = cluster.path(&format!("node{other}/tasks.toml"));
    let before = fs::read_to_string(&settings).unwrap();
    fs::write(settings, format!("{before}\n[dns]\nlisten = '127.0.0.1:{dns}'")).unwrap();
    cluster.kill(other);
    cluster.run(other);
    cluster.ready().await;
    let records = || resolve(dns, "web.synod", 33).1;
    until("the instance has a record", async || (records() == 1).then_some(())).await;

    // The task still accepts connections, but so would another app that had got its port.
    cluster.kill(worker);
    until("the record has expired", async || (records() == 0).then_some(())).await;

    cluster.kill(other);
    cluster.run(worker);
    assert_eq!(first_answer(port).await, task);
}

#[tokio::test]
#[ignore = "ci: needs Python"]
async fn the_master_vouches_for_an_instance_whose_agent_is_down() {
    if !has_python() {
        return;
    }
    let (port, dns) = (three_ports(), three_ports());
    let mut cluster = start_each(3, own_ports, "").await;
    let (task, worker) = one_instance(&cluster, port).await;
    let other = worker % 3 + 1;

    // The instance has had no connection, so no forwarder and no DNS server has a confirmation.
    cluster.kill(worker);
    let settings = cluster.path(&format!("node{other}/tasks.toml"));
    let before = fs::read_to_string(&settings).unwrap();
    fs::write(settings, format!("{before}\n[dns]\nlisten = '127.0.0.1:{dns}'")).unwrap();
    cluster.kill(other);
    cluster.run(other);
    until("DNS is open", async || TcpStream::connect(("127.0.0.1", dns)).ok()).await;

    let records = || resolve(dns, "web.synod", 33).1;
    until("the instance has a record", async || (records() == 1).then_some(())).await;
    assert_eq!(first_answer(port).await, task);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_hung_instance_is_unlisted_before_its_check_times_out_and_is_not_killed_for_it() {
    let cluster = start(1, "").await;
    let hangs = cluster.path("hangs");
    let check = format!("health_command = 'while test -e {}; do sleep 0.1; done'", hangs.display());
    let lines = "command = 'sleep 600'\nports = 1\nhealth_interval = '100ms'\nhealth_failures = 1";
    assert_eq!(apply(&cluster, &format!("{lines}\n{check}")).code, Some(0));

    let is_listed = || tasks(&cluster, "address web", "").code == Some(0);
    let begin = Instant::now();
    fs::write(&hangs, "").unwrap();
    let is_stalled = async || has_recorded(&cluster, "has not answered for").then_some(());
    until("the stall is reported", is_stalled).await;
    until("it is unlisted", async || (!is_listed()).then_some(())).await;
    fs::remove_file(&hangs).unwrap();
    until("it is listed again", async || is_listed().then_some(())).await;

    // On a slow machine, the check may have reached its timeout of 20 s, which does kill the task.
    let has_timed_out = begin.elapsed() >= Duration::from_secs(20);
    assert!(has_timed_out || !has_recorded(&cluster, "times in a row"));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn dns_answers_long_and_malformed_queries_and_beside_idle_connections() {
    let dns = three_ports();
    let _cluster = start(1, &format!("{}\n[dns]\nlisten = '127.0.0.1:{dns}'", own_ports())).await;
    let connect = || TcpStream::connect(("127.0.0.1", dns));
    let mut oldest = until("DNS is open", async || connect().ok()).await;

    // A query with the EDNS option for padding.
    let padded = |padding_bytes: u16| {
        let mut message = query("7f000001.addr.synod", 1);
        message[11] = 1;
        message.extend([0, 0, 41, 4, 208, 0, 0, 0, 0]);
        message.extend([padding_bytes + 4, 12, padding_bytes].map(u16::to_be_bytes).concat());
        message.resize(message.len() + usize::from(padding_bytes), 0);
        message
    };
    let over_tcp = |stream: &mut TcpStream, message: &[u8]| {
        stream.write_all(&[&(message.len() as u16).to_be_bytes(), message].concat()).ok()?;
        let mut length = [0; 2];
        stream.read_exact(&mut length).ok()?;
        let mut response = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut response).ok().map(|()| response[3] & 15)
    };
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    for (message, code) in [(padded(1_050), 0), (padded(3_000), 1), (padded(0)[..15].to_vec(), 1)] {
        let mut response = [0; 512];
        socket.send_to(&message, ("127.0.0.1", dns)).unwrap();
        socket.recv(&mut response).unwrap();
        assert_eq!((response[0], response[3] & 15), (7, code));
        assert_eq!(over_tcp(&mut oldest, &message), Some(code));
    }

    // The oldest connection makes room, although it keeps asking and so never times out.
    let mut idle = Vec::from_iter((0..128).map(|_| connect().unwrap()));
    let is_closed = async || over_tcp(&mut oldest, &padded(0)).is_none().then_some(());
    until("the oldest connection is closed", is_closed).await;
    assert_eq!(over_tcp(idle.last_mut().unwrap(), &padded(0)), Some(0));
}
