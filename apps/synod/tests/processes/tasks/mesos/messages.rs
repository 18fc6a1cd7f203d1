//! Provokes every type of message that synod sends, each of which is checked against `schema`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Events, JSON, Scheduler, ask, done, launch, request, start, task};
use crate::cluster::{Cluster, until};

const QUERIES: &str = "HEALTH VERSION METRICS STATE AGENTS FRAMEWORKS EXECUTORS TASKS ROLES WEIGHTS \
    MASTER QUOTA MAINTENANCE_STATUS MAINTENANCE_SCHEDULE";

/// The test's own end of a custom executor, whose process only reports its environment.
struct Executor {
    environment: BTreeMap<String, String>,
}

impl Executor {
    fn info(cluster: &Cluster) -> Value {
        let script = format!(
            "env >{0}.new; mv {0}.new {0}; while [ -e {0} ]; do sleep 0.1; done",
            cluster.path("environment").display()
        );
        json!({ "executor_id": { "value": "e" }, "command": { "value": script }, "unheard_of": 1 })
    }

    async fn started(cluster: &Cluster) -> Self {
        let read = async || std::fs::read_to_string(cluster.path("environment")).ok();
        let text = until("the executor runs", read).await;
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        Self { environment: pairs.map(|(name, value)| (name.into(), value.into())).collect() }
    }

    fn call(&self, kind: &str, body: Value) -> Events {
        let mut call = json!({ "type": kind, "framework_id": { "value": "f" }, "executor_id": { "value": "e" } });
        call[kind.to_lowercase()] = body;
        let agent = &self.environment["MESOS_AGENT_ENDPOINT"];
        let (code, _, body) = request(agent, "POST /api/v1/executor", JSON, &call.to_string());
        assert_eq!(code, if kind == "SUBSCRIBE" { 200 } else { 202 }, "{kind}");
        Events::new("ExecutorEvent", body)
    }
}

fn query_everything(address: &str) {
    for query in QUERIES.split(' ') {
        assert_eq!(ask(address, &format!("GET_{query}"), Value::Null).0, 200, "{query}");
    }
}

/// Runs a task and a group under a custom executor, and calls `while_running` in between.
async fn use_an_executor(
    cluster: &Cluster,
    f: &mut Scheduler,
    while_running: impl Fn(&mut Scheduler),
) {
    let offer = f.next("OFFERS")["offers"][0].take();
    let (agent, mut custom) = (&offer["agent_id"], task("custom", &offer, ""));
    (custom["command"], custom["executor"]) = (Value::Null, Executor::info(cluster));
    custom["slave_id"] = agent.clone();
    let group = json!({ "executor": Executor::info(cluster), "task_group": { "tasks": [task("member", &offer, "true")] } });
    let operations = json!([
        { "type": "LAUNCH", "launch": { "task_infos": [custom] } },
        { "type": "LAUNCH_GROUP", "launch_group": group },
    ]);
    let filters = json!({ "refuse_seconds": 0 });
    f.call(
        "ACCEPT",
        json!({ "offer_ids": [offer["id"]], "operations": operations, "filters": filters }),
    );
    assert_eq!(f.next("OFFERS")["offers"][0]["executor_ids"], json!([{ "value": "e" }]));

    let executor = Executor::started(cluster).await;
    let mut events = executor.call("SUBSCRIBE", json!({}));
    events.see("SUBSCRIBED LAUNCH LAUNCH_GROUP");
    let status = json!({
        "task_id": { "value": "custom" }, "state": "TASK_RUNNING", "uuid": "AAAAAAAAAAAAAAAAAAAAAQ==",
        "data": "AQ==", "unheard_of": 1,
    });
    executor.call("UPDATE", json!({ "status": status }));
    f.expect(&["custom TASK_RUNNING"]);
    executor.call("MESSAGE", json!({ "data": "AQ==" }));
    f.next("MESSAGE");
    while_running(f);

    let target = json!({ "agent_id": agent, "executor_id": { "value": "e" }, "data": "AQ==" });
    let policy = json!({ "grace_period": { "nanoseconds": 60_000_000_000_u64 } });
    f.call("MESSAGE", target.clone());
    f.call("KILL", json!({ "task_id": { "value": "custom" }, "kill_policy": policy }));
    f.call("SHUTDOWN", target);
    events.see("ACKNOWLEDGED MESSAGE KILL SHUTDOWN");
    std::fs::remove_file(cluster.path("environment")).unwrap();
    assert_eq!(f.next("FAILURE")["executor_id"]["value"], "e");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn every_message_has_the_fields_that_mesos_requires() {
    let cluster = start(1, "").await;
    let address = &cluster.https[0];
    let watch = request(address, "POST /api/v1", JSON, r#"{"type": "SUBSCRIBE"}"#).2;
    let mut operator = Events::new("OperatorEvent", watch);
    done(&cluster, "run --name app --cpus 0.1 --wait", "true");
    let agent = ask(address, "GET_AGENTS", Value::Null).1["agents"][0]["agent_info"]["id"].take();
    let reserved =
        json!([{ "name": "mem", "type": "SCALAR", "scalar": { "value": 1 }, "role": "f" }]);
    let machines = json!([{ "ip": "127.0.0.1" }, { "hostname": "elsewhere" }]);
    let downtime = json!({ "start": { "nanoseconds": 1 }, "duration": { "nanoseconds": 1 } });
    let schedule = json!({ "windows": [{ "machine_ids": machines, "unavailability": downtime }] });
    let change = |kind, body| assert!(ask(address, kind, body).0 < 300, "{kind}");
    change("RESERVE_RESOURCES", json!({ "agent_id": agent, "resources": reserved }));
    change("UPDATE_WEIGHTS", json!({ "weight_infos": [{ "role": "f", "weight": 2 }] }));
    let quota = json!({ "role": "other", "limits": { "cpus": { "value": 1 } } });
    change("UPDATE_QUOTA", json!({ "quota_configs": [quota] }));

    let mut f = Scheduler::subscribe(address, "f", false);
    use_an_executor(&cluster, &mut f, |f| {
        change("UPDATE_MAINTENANCE_SCHEDULE", json!({ "schedule": schedule }));
        change("START_MAINTENANCE", json!({ "machines": [machines[1]] }));
        f.events.see("RESCIND INVERSE_OFFERS");
        query_everything(address);
    })
    .await;
    f.events.see("SUBSCRIBED OFFERS UPDATE MESSAGE FAILURE RESCIND_INVERSE_OFFER HEARTBEAT");
    let mut successor = Scheduler::subscribe(address, "f", false);
    f.events.see("ERROR");
    let offer = successor.next("OFFERS")["offers"][0].take();
    launch(&successor, &offer, &[task("lost", &offer, "sleep 600")]);
    change("DRAIN_AGENT", json!({ "agent_id": agent, "max_grace_period": "1secs" }));
    query_everything(address);
    change("MARK_AGENT_GONE", json!({ "agent_id": agent }));
    while successor.next("FAILURE")["executor_id"].is_object() {}
    change("TEARDOWN", json!({ "framework_id": { "value": "f" } }));
    operator.see(
        "SUBSCRIBED TASK_ADDED TASK_UPDATED FRAMEWORK_ADDED FRAMEWORK_UPDATED FRAMEWORK_REMOVED \
         AGENT_REMOVED AGENT_ADDED HEARTBEAT",
    );
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn settings_without_effect_are_refused_by_name() {
    let cluster = start(1, "hostname = \"named\"").await;
    let address = &cluster.https[0];
    let mut f = Scheduler::subscribe(address, "f", false);
    assert_eq!(f.next("SUBSCRIBED")["master_info"]["address"]["ip"], "127.0.0.1");
    let offer = f.next("OFFERS")["offers"][0].take();
    assert_eq!(
        offer["url"]["address"],
        json!({ "hostname": "named", "ip": "127.0.0.1", "port": 0 })
    );
    let image = json!({ "image": { "type": "DOCKER", "docker": { "name": "busybox" } } });
    let labelled = json!({ "role": "f", "labels": { "labels": [{ "key": "k" }] } });
    let cases = [
        ("container", json!({ "type": "DOCKER", "docker": { "image": "alpine" } }), "'alpine'"),
        (
            "container",
            json!({ "type": "MESOS", "mesos": image }),
            "images are not supported ('busybox')",
        ),
        ("container", json!({ "type": "MESOS", "volumes": [{ "mode": "RO" }] }), "'volumes'"),
        (
            "container",
            json!({ "type": "MESOS", "network_infos": [{ "name": "n" }] }),
            "'network_infos'",
        ),
        ("check", json!({ "type": "TCP", "tcp": { "port": 1 } }), "'check'"),
        ("limits", json!({ "cpus": { "value": 2 } }), "'limits'"),
        ("max_completion_time", json!({ "nanoseconds": 1 }), "'max_completion_time'"),
        (
            "resources",
            json!([{ "name": "cpus", "type": "SCALAR", "scalar": { "value": 1 }, "reservations": [labelled] }]),
            "'labels'",
        ),
        (
            "container",
            json!({ "type": "MESOS", "volumes": [], "network_infos": { "port_mappings": [] } }),
            "exit code 0",
        ),
    ];
    let tasks = cases.iter().enumerate().map(|(number, (key, value, _))| {
        let mut task = task(&number.to_string(), &offer, "true");
        task[key] = value.clone();
        task
    });
    launch(&f, &offer, &tasks.collect::<Vec<_>>());
    let mut messages = BTreeMap::new();
    while messages.len() < cases.len() {
        let status = f.next("UPDATE")["status"].take();
        if ["TASK_ERROR", "TASK_FINISHED", "TASK_FAILED"].iter().any(|end| status["state"] == *end)
        {
            messages.insert(status["task_id"].to_string(), status["message"].to_string());
        }
        if status["uuid"].is_string() {
            f.call("ACKNOWLEDGE", status);
        }
    }
    for ((.., expected), message) in cases.iter().zip(messages.values()) {
        assert!(message.contains(expected), "{message} lacks {expected}");
    }

    // The first release accepted these hints, so frameworks that send them must keep working.
    let constraints = json!({ "role_constraints": { "f": { "groups": [{}] } } });
    let filters = json!({ "*": { "min_allocatable_resources": { "quantities": [{}] } } });
    let info = json!({ "name": "g", "offer_filters": filters });
    let body = json!({ "framework_info": info, "offer_constraints": constraints });
    let call = json!({ "type": "SUBSCRIBE", "subscribe": body }).to_string();
    assert_eq!(request(address, "POST /api/v1/scheduler", JSON, &call).0, 200);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_older_routes_have_the_shapes_of_mesos() {
    let cluster = start(1, "").await;
    let address = &cluster.https[0];
    done(&cluster, "run --name first --cpus 0.5 --wait", "true");
    done(&cluster, "run --name second --cpus 0.5", "sleep 600");
    let get = |path: &str| super::get(address, path);
    let ids = |query| {
        Value::from_iter(
            get(query)["tasks"].as_array().unwrap().iter().map(|task| task["name"].clone()),
        )
    };
    assert_eq!(ids("/tasks"), json!(["second", "first"]));
    assert_eq!(ids("/tasks?order=asc&limit=-1"), json!(["first", "second"]));
    assert_eq!(ids("/master/tasks?limit=1&offset=1"), json!(["first"]));
    assert_eq!(ids("/tasks?framework_id=other"), json!([]));
    let (task, slave) = (get("/tasks")["tasks"][0].take(), get("/slaves")["slaves"][0].take());
    assert_eq!(
        (&task["slave_id"], &task["statuses"][0]["state"]),
        (&slave["id"], &json!("TASK_RUNNING"))
    );
    assert_eq!(
        (&slave["used_resources"]["cpus"], &slave["resources"]["gpus"]),
        (&json!(0.5), &json!(0.0))
    );
    assert_eq!(get("/slaves?slave_id=other")["slaves"], json!([]));
    let framework = get("/master/frameworks/")["frameworks"][0].take();
    assert_eq!((&framework["hostname"], &framework["active"]), (&json!(""), &json!(true)));
    assert!(framework["tasks"].as_array().unwrap().contains(&task), "{framework}");
    assert_eq!(get("/state")["leader"], format!("master@{address}"));
    for (path, code) in [("/health", 200), ("/master/redirect", 307), ("/tasks?limit=x", 400)] {
        assert_eq!(request(address, &format!("GET {path}"), "", "").0, code, "{path}");
    }
}
