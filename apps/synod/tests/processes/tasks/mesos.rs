//! The v1 APIs of Mesos, request by request. Every event and response is checked against `schema`.

mod clients;
mod executors;
mod maintenance;
mod messages;
mod schema;
mod uris;

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{done, start};

const TIMEOUT: Duration = Duration::from_secs(60);
const JSON: &str = "content-type: application/json\r\n";
const SCHEDULER: &str = "/api/v1/scheduler";

/// The status, the head, and the body to be read.
fn request(
    address: &str,
    line: &str,
    headers: &str,
    body: &str,
) -> (u16, String, BufReader<TcpStream>) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let length = body.len();
    let text = format!(
        "{line} HTTP/1.0\r\nhost: {address}\r\n{headers}content-length: {length}\r\n\r\n{body}"
    );
    stream.write_all(text.as_bytes()).unwrap();
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while reader.read_line(&mut head).unwrap() > 2 {}
    (head[9..12].parse().unwrap(), head, reader)
}

fn operate(address: &str, call: &Value) -> (u16, Value) {
    let (code, _, body) = request(address, "POST /api/v1", JSON, &call.to_string());
    let response: Value = serde_json::from_reader(body).unwrap_or_default();
    if code == 200 && call["type"].as_str().unwrap().starts_with("GET_") {
        schema::assert_valid("Response", &response);
    }
    (code, response)
}

/// Calls the operator API. Returns the status and the payload.
fn ask(address: &str, kind: &str, body: Value) -> (u16, Value) {
    let mut call = json!({ "type": kind });
    call[kind.to_lowercase()] = body;
    let (code, mut answer) = operate(address, &call);
    (code, answer[kind.to_lowercase()].take())
}

fn get(address: &str, path: &str) -> Value {
    serde_json::from_reader(request(address, &format!("GET {path}"), "", "").2).unwrap()
}

/// A stream of events, whose kind is a message of `schema`.
struct Events {
    message: &'static str,
    reader: BufReader<TcpStream>,
    seen: BTreeSet<String>,
    since: Instant,
}

impl Events {
    fn new(message: &'static str, reader: BufReader<TcpStream>) -> Self {
        Self { message, reader, seen: BTreeSet::new(), since: Instant::now() }
    }

    /// The payload of the next event of this type.
    fn next(&mut self, kind: &str) -> Value {
        loop {
            assert!(self.since.elapsed() < 3 * TIMEOUT, "waited in vain for {kind}");
            let mut length = String::new();
            self.reader.read_line(&mut length).unwrap();
            let record = (&mut self.reader).take(length.trim().parse().unwrap());
            let mut event: Value = serde_json::from_reader(record).unwrap();
            schema::assert_valid(self.message, &event);
            self.seen.insert(event["type"].as_str().unwrap().into());
            if event["type"] == kind {
                return event[kind.to_lowercase()].take();
            }
        }
    }

    /// Reads until each of these types has occurred since the start of the stream.
    fn see(&mut self, kinds: &str) {
        for kind in kinds.split(' ') {
            if !self.seen.contains(kind) {
                self.next(kind);
            }
        }
    }
}

struct Scheduler {
    address: String,
    name: &'static str,
    stream: String,
    events: Events,
}

impl Scheduler {
    fn subscribe(address: &str, name: &'static str, standby: bool) -> Self {
        Self::subscribe_as(address, name, standby, "")
    }

    fn subscribe_as(address: &str, name: &'static str, standby: bool, user: &str) -> Self {
        let id = json!({ "value": name });
        let info = json!({ "id": id, "name": name, "user": user, "role": name, "unheard_of": 1 });
        let call = json!({ "type": "SUBSCRIBE", "framework_id": id, "subscribe": { "framework_info": info, "standby": standby } });
        let (code, head, events) =
            request(address, &format!("POST {SCHEDULER}"), JSON, &call.to_string());
        assert_eq!(code, 200);
        let stream = head.lines().find(|it| it.starts_with("mesos-stream-id")).unwrap().to_owned();
        Self {
            address: address.into(),
            name,
            stream,
            events: Events::new("SchedulerEvent", events),
        }
    }

    fn next(&mut self, kind: &str) -> Value {
        self.events.next(kind)
    }

    fn call(&self, kind: &str, body: Value) -> u16 {
        let mut call = json!({ "type": kind, "framework_id": { "value": self.name } });
        call[kind.to_lowercase()] = body;
        request(
            &self.address,
            &format!("POST {SCHEDULER}"),
            &format!("{JSON}{}\r\n", self.stream),
            &call.to_string(),
        )
        .0
    }

    /// The next update, acknowledged: its task and its state.
    fn update(&mut self) -> String {
        let status = self.next("UPDATE")["status"].take();
        let text = format!(
            "{} {}",
            status["task_id"]["value"].as_str().unwrap(),
            status["state"].as_str().unwrap()
        );
        if !status["uuid"].is_null() {
            assert_eq!(self.call("ACKNOWLEDGE", status), 202);
        }
        text
    }

    /// Reads updates until it has had all of these.
    fn expect(&mut self, updates: &[&str]) {
        let mut missing = updates.to_vec();
        while !missing.is_empty() {
            let update = self.update();
            println!("{update}");
            missing.retain(|it| *it != update);
        }
    }
}

fn task(id: &str, offer: &Value, command: &str) -> Value {
    let resources = json!([{ "name": "cpus", "type": "SCALAR", "scalar": { "value": 0.1 } }]);
    json!({ "name": id, "task_id": { "value": id }, "agent_id": offer["agent_id"], "resources": resources, "command": { "value": command } })
}

fn launch(scheduler: &Scheduler, offer: &Value, tasks: &[Value]) {
    let launch = json!({ "type": "LAUNCH", "launch": { "task_infos": tasks } });
    let accept = json!({ "offer_ids": [offer["id"]], "operations": [launch] });
    assert_eq!(scheduler.call("ACCEPT", accept), 202);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_framework_runs_commands_and_groups_and_fails_over() {
    let cluster = start(1, "").await;
    let address = &cluster.https[0];
    let mut first = Scheduler::subscribe(address, "f", false);
    let offer = first.next("OFFERS")["offers"][0].take();
    let mut fetches = task("fetches", &offer, "true");
    fetches["command"]["uris"] = json!([{ "value": "ftp://127.0.0.1/file" }]);
    let group =
        json!({ "tasks": [task("fails", &offer, "exit 1"), task("follows", &offer, "sleep 600")] });
    let operations = json!([
        { "type": "LAUNCH", "launch": { "task_infos": [task("stays", &offer, "sleep 600"), fetches] } },
        { "type": "LAUNCH_GROUP", "launch_group": { "executor": { "type": "DEFAULT", "executor_id": { "value": "e" } }, "task_group": group } },
    ]);
    assert_eq!(
        first.call("ACCEPT", json!({ "offer_ids": [offer["id"]], "operations": operations })),
        202
    );
    first.expect(&[
        "stays TASK_RUNNING",
        "fetches TASK_ERROR",
        "fails TASK_FAILED",
        "follows TASK_KILLED",
    ]);

    let kill = json!({ "task_id": { "value": "stays" } });
    let mut second = Scheduler::subscribe(address, "f", false);
    second.next("SUBSCRIBED");
    assert_eq!(first.next("ERROR")["message"], "Framework failed over");
    assert_eq!(first.call("KILL", kill.clone()), 400);
    let mut standby = Scheduler::subscribe(address, "f", true);
    assert_eq!(standby.call("KILL", kill.clone()), 400);
    drop(second);
    standby.next("SUBSCRIBED");
    assert_eq!(
        standby.call("RECONCILE", json!({ "tasks": [kill, { "task_id": { "value": "x" } }] })),
        202
    );
    standby.expect(&["stays TASK_RUNNING", "x TASK_LOST"]);
    let state: Value = serde_json::from_reader(request(address, "GET /state", "", "").2).unwrap();
    assert!(
        state["frameworks"][0]["tasks"].as_array().unwrap().iter().any(|it| it["id"] == "stays"),
        "{state}"
    );
    assert_eq!(standby.call("KILL", kill), 202);
    standby.expect(&["stays TASK_KILLED"]);
    assert_eq!(standby.call("TEARDOWN", Value::Null), 202);
    assert_eq!(
        Scheduler::subscribe(address, "f", false).next("ERROR")["message"],
        "Framework has been removed"
    );
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn operators_set_weights_quotas_and_reservations() {
    let cluster = start(1, "").await;
    let ask = |kind: &str, body: Value| ask(&cluster.https[0], kind, body);
    let weights = json!({ "weight_infos": [{ "role": "f", "weight": 2.5 }] });
    let quotas = json!([{ "role": "f", "limits": { "cpus": { "value": 1.5 } } }]);
    assert_eq!(
        (ask("UPDATE_WEIGHTS", weights.clone()).0, ask("GET_WEIGHTS", Value::Null).1),
        (200, weights)
    );
    assert_eq!(ask("UPDATE_QUOTA", json!({ "quota_configs": quotas })).0, 200);
    assert_eq!(ask("GET_QUOTA", Value::Null).1["status"]["configs"], quotas);
    let agent = ask("GET_AGENTS", Value::Null).1["agents"][0]["agent_info"]["id"].take();
    let reserve = |cpus| {
        let resources =
            json!([{ "name": "cpus", "type": "SCALAR", "scalar": { "value": cpus }, "role": "f" }]);
        ask("RESERVE_RESOURCES", json!({ "agent_id": agent, "resources": resources })).0
    };
    assert_eq!((reserve(1), reserve(4)), (202, 409));
    let offered = Scheduler::subscribe(&cluster.https[0], "f", false).next("OFFERS")["offers"][0]["resources"].take();
    let cpus = offered.as_array().unwrap().iter().filter(|it| it["name"] == "cpus");
    assert_eq!(
        Value::from_iter(cpus.map(|it| json!([it["role"], it["scalar"]["value"]]))),
        json!([["*", 0.5], ["f", 1.0]])
    );
    for kind in ["GET_STATE", "GET_ROLES", "GET_METRICS", "GET_MASTER", "GET_VERSION", "GET_HEALTH"]
    {
        assert!(ask(kind, Value::Null).1.is_object(), "{kind}");
    }
    assert_eq!(ask("CREATE_VOLUMES", Value::Null).0, 501);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn nonsense_browsers_floods_and_hoarders_harm_nobody() {
    let cluster = start(1, "").await;
    let address = &cluster.https[0];
    let run = r#"{"name": "x", "resources": {"cpus": 1}, "task": {"command": {"value": "true"}}}"#;
    let (post, deep) = (format!("POST {SCHEDULER}"), "[".repeat(100_000));
    let foreign = format!("{JSON}origin: http://example.org\r\n");
    for (line, headers, body, code) in [
        ("GET /api/v1/scheduler", "", "", 405),
        (&post, "", "", 400),
        (&post, "content-type: application/x-protobuf\r\n", "", 415),
        (&post, &format!("{JSON}accept: application/x-protobuf\r\n"), "", 406),
        (&post, JSON, &deep, 400),
        (&post, JSON, "7", 400),
        (&post, JSON, r#"{"type": "SUBSCRIBE", "subscribe": {"framework_info": []}}"#, 400),
        (&post, JSON, r#"{"type": "TEARDOWN", "framework_id": {"value": "f"}}"#, 400),
        ("POST /tasks/run", &foreign, run, 403),
        ("POST /tasks/run", "content-type: text/plain\r\n", run, 415),
        ("GET /tasks/overview", &foreign, "", 403),
        ("POST /tasks/link", "", "", 426),
        ("GET /tasks/log?agent=a&container=../x", "", "", 400),
        ("GET /tasks/explain?name=x", "", "", 404),
    ] {
        assert_eq!(request(address, line, headers, body).0, code, "{line} {headers} {body:.80}");
    }
    // This scheduler holds all resources, never answers, stops reading, and calls as fast as it
    // can.
    let mut hoarder = Scheduler::subscribe(address, "f", false);
    hoarder.next("OFFERS");
    assert_eq!(hoarder.call("ACCEPT", json!({ "offer_ids": 7 })), 400);
    assert_eq!(hoarder.call("KILL", json!({ "task_id": { "value": "a\nb" } })), 400);
    let unknown: Value =
        (0..200).map(|it| json!({ "task_id": { "value": it.to_string() } })).collect();
    std::thread::scope(|scope| {
        let app = scope.spawn(|| done(&cluster, "run --name x --wait", "echo served"));
        while !app.is_finished() {
            assert!(
                [202, 400, 403].contains(&hoarder.call("RECONCILE", json!({ "tasks": unknown })))
            );
        }
        assert_eq!(app.join().unwrap(), "served\n");
    });
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_update_that_found_no_room_comes_later() {
    let cluster = start(1, "").await;
    let mut f = Scheduler::subscribe(&cluster.https[0], "f", false);
    let (offer, file) = (f.next("OFFERS")["offers"][0].take(), cluster.path("checks"));
    // The task's health changes more often than an agent keeps updates, and then never again.
    let check =
        format!("echo >>{0}; n=$(wc -l <{0}); [ $n -lt 64 ] && [ $((n % 2)) = 1 ]", file.display());
    let mut a = task("a", &offer, "sleep 600");
    a["health_check"] = json!({
        "command": { "value": check }, "delay_seconds": 0, "interval_seconds": 0, "consecutive_failures": 0,
    });
    let launch = json!({ "type": "LAUNCH", "launch": { "task_infos": [a] } });
    f.call("ACCEPT", json!({ "offer_ids": [offer["id"]], "operations": [launch] }));
    let is_settled = async || (std::fs::read(&file).ok()?.len() > 64).then_some(());
    crate::cluster::until("its health has settled", is_settled).await;
    let mut seen = BTreeSet::new();
    while seen.len() < 65 {
        let status = f.next("UPDATE")["status"].take();
        seen.insert(status["uuid"].to_string());
        f.call("ACKNOWLEDGE", status);
    }
}
