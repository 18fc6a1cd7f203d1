//! The maintenance calls on real nodes. The simulation tests their effect on apps in detail.

use std::io::{BufRead, BufReader, read_to_string};
use std::process::Stdio;

use serde_json::{Value, json};

use super::{JSON, Scheduler, ask, done, get, launch, request, start, task};
use crate::cluster::{Cluster, until};

/// The address of the master among the nodes that run.
async fn master(cluster: &Cluster, running: &[usize]) -> String {
    let find = async || {
        let mut addresses = running.iter().map(|node| &cluster.https[node - 1]);
        addresses.find(|address| request(address, "GET /state", "", "").0 == 200).cloned()
    };
    until("there is a master", find).await
}

fn agent(address: &str, id: &Value) -> Value {
    let agents = ask(address, "GET_AGENTS", Value::Null).1["agents"].take();
    let mut agents = agents.as_array().into_iter().flatten();
    agents.find(|agent| agent["agent_info"]["id"] == *id).cloned().unwrap_or_default()
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_agent_is_deactivated_drained_and_reactivated() {
    let cluster = start(1, "").await;
    let address = &cluster.https[0];
    let mut f = Scheduler::subscribe(address, "f", false);
    let offer = f.next("OFFERS")["offers"][0].take();
    let (id, ready) = (&offer["agent_id"], cluster.path("ready"));
    let order = |kind| ask(address, kind, json!({ "agent_id": id })).0;
    let mut deaf =
        task("deaf", &offer, &format!("trap '' TERM; touch {}; sleep 600", ready.display()));
    deaf["kill_policy"] = json!({ "grace_period": { "nanoseconds": 600_000_000_000_u64 } });
    launch(&f, &offer, &[deaf]);
    f.expect(&["deaf TASK_RUNNING"]);
    until("the task ignores TERM", async || ready.exists().then_some(())).await;

    assert_eq!((order("REACTIVATE_AGENT"), order("DEACTIVATE_AGENT")), (400, 200));
    let shown = agent(address, id);
    assert_eq!(
        json!([
            shown["active"],
            shown["deactivated"],
            shown["drain_info"],
            shown["offered_resources"]
        ]),
        json!([false, true, null, []])
    );
    let drain = json!({ "agent_id": id, "max_grace_period": "200ms" });
    assert_eq!((ask(address, "DRAIN_AGENT", drain).0, order("DEACTIVATE_AGENT")), (200, 200));
    let end = loop {
        let status = f.next("UPDATE")["status"].take();
        if status["state"] == "TASK_KILLED" {
            break status;
        }
        f.call("ACKNOWLEDGE", status);
    };
    let config = json!({ "max_grace_period": { "nanoseconds": 200_000_000 }, "mark_gone": false });
    assert_eq!(agent(address, id)["drain_info"], json!({ "state": "DRAINING", "config": config }));
    f.call("ACKNOWLEDGE", end);
    let is_drained = || get(address, "/slaves")["slaves"][0]["drain_info"]["state"] == "DRAINED";
    until("the agent is drained", async || is_drained().then_some(())).await;
    assert_eq!(order("REACTIVATE_AGENT"), 200);
    assert_eq!(f.next("OFFERS")["offers"][0]["agent_id"], *id);

    assert_eq!(ask(address, "DRAIN_AGENT", json!({ "agent_id": id, "mark_gone": true })).0, 200);
    assert_eq!(f.next("FAILURE"), json!({ "agent_id": id }));
    assert_eq!(order("DRAIN_AGENT"), 400);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_machine_is_scheduled_taken_down_and_brought_up() {
    let cluster = start(1, "hostname = \"Machine1\"").await;
    let address = &cluster.https[0];
    let mut f = Scheduler::subscribe(address, "f", false);
    let offer = f.next("OFFERS")["offers"][0].take();
    launch(&f, &offer, &[task("t", &offer, "sleep 600")]);
    f.expect(&["t TASK_RUNNING"]);

    let machines = json!([{ "hostname": "machine1", "ip": "192.0.2.1" }]);
    let downtime = json!({ "start": { "nanoseconds": 1_900_000_000_000_000_001_u64 } });
    let schedule = |machines: &Value| json!({ "windows": [{ "machine_ids": machines, "unavailability": downtime }] });
    let update =
        |schedule| ask(address, "UPDATE_MAINTENANCE_SCHEDULE", json!({ "schedule": schedule })).0;
    let order = |kind| ask(address, kind, json!({ "machines": machines })).0;
    let status = || ask(address, "GET_MAINTENANCE_STATUS", Value::Null).1["status"].take();
    for invalid in [
        json!([]),
        json!([{}]),
        json!([{ "ip": "x" }]),
        json!([{ "hostname": "a" }, { "hostname": "A" }]),
    ] {
        assert_eq!(update(schedule(&invalid)), 400, "{invalid}");
    }
    assert_eq!(update(json!({ "windows": [{ "machine_ids": machines }] })), 400);
    assert_eq!((order("START_MAINTENANCE"), update(schedule(&machines))), (400, 200));
    assert_eq!(
        ask(address, "GET_MAINTENANCE_SCHEDULE", Value::Null).1["schedule"],
        schedule(&machines)
    );
    let answer = || status()["draining_machines"][0]["statuses"][0]["status"].take();
    for (before, after, refuse_seconds) in [("UNKNOWN", "DECLINE", 0), ("DECLINE", "ACCEPT", 600)] {
        let inverse = f.next("INVERSE_OFFERS")["inverse_offers"][0].take();
        assert_eq!((&inverse["unavailability"], answer()), (&downtime, json!(before)));
        let body = json!({ "inverse_offer_ids": [inverse["id"]], "filters": { "refuse_seconds": refuse_seconds } });
        assert_eq!(
            (f.call(&format!("{after}_INVERSE_OFFERS"), body), answer()),
            (202, json!(after))
        );
    }
    let mut f = Scheduler::subscribe(address, "f", false);
    assert_eq!(f.next("OFFERS")["offers"][0]["unavailability"], downtime);
    f.events.see("INVERSE_OFFERS");

    assert_eq!((order("STOP_MAINTENANCE"), order("START_MAINTENANCE")), (400, 200));
    f.expect(&["t TASK_KILLED"]);
    assert_eq!(status(), json!({ "draining_machines": [], "down_machines": machines }));
    assert_eq!(agent(address, &offer["agent_id"])["deactivated"], true);
    assert_eq!(
        (update(json!({})), order("START_MAINTENANCE"), order("STOP_MAINTENANCE")),
        (400, 400, 200)
    );
    assert_eq!(f.next("OFFERS")["offers"][0]["unavailability"], Value::Null);
    assert_eq!(get(address, "/maintenance/schedule"), json!({ "windows": [] }));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn maintenance_survives_the_death_of_the_master() {
    let mut cluster = start(3, "").await;
    let first = master(&cluster, &[1, 2, 3]).await;
    let node = 1 + cluster.https.iter().position(|address| *address == first).unwrap();
    let others: Vec<_> = (1..=3).filter(|other| *other != node).collect();
    let machines = json!([{ "hostname": "a" }, { "hostname": "b" }, { "hostname": "c" }]);
    let downtime = json!({ "start": { "nanoseconds": 1 } });
    let schedule = json!({ "windows": [{ "machine_ids": machines, "unavailability": downtime }] });
    let post =
        |path, body: Value| request(&first, &format!("POST {path}"), JSON, &body.to_string()).0;
    assert_eq!(post("/maintenance/schedule", schedule), 200);
    assert_eq!(post("/machine/down", json!([machines[0], machines[1]])), 200);
    assert_eq!(post("/machine/up", json!([machines[1]])), 200);
    let slaves = get(&first, "/slaves")["slaves"].take();
    let attribute = node.to_string();
    let is_elsewhere = |slave: &&Value| slave["attributes"]["synod.node"] != attribute;
    let id =
        json!({ "value": slaves.as_array().unwrap().iter().find(is_elsewhere).unwrap()["id"] });
    assert_eq!(ask(&first, "DRAIN_AGENT", json!({ "agent_id": id })).0, 200);

    cluster.kill(node);
    let is_drained = async || {
        let second = master(&cluster, &others).await;
        (agent(&second, &id)["drain_info"]["state"] == "DRAINED").then_some(second)
    };
    let second = until("the new master shows the drain", is_drained).await;
    let draining = json!([{ "id": machines[2], "statuses": [] }]);
    assert_eq!(
        get(&second, "/maintenance/status"),
        json!({ "draining_machines": draining, "down_machines": [machines[0]] })
    );
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_drain_command_succeeds_when_its_agent_is_declared_gone() {
    let cluster = start(1, "").await;
    let address = &cluster.https[0];
    done(&cluster, "run --name web", "exec sleep 600");
    let mut drain = cluster.command(&["tasks", "drain", "1", "--timeout-ms", "60000"]);
    let mut drain = drain.stdout(Stdio::piped()).spawn().unwrap();
    let (mut output, mut first) = (BufReader::new(drain.stdout.take().unwrap()), String::new());
    output.read_line(&mut first).unwrap();
    assert!(first.contains("is draining"), "{first}");
    let id = json!({ "value": get(address, "/slaves")["slaves"][0]["id"] });
    assert_eq!(ask(address, "MARK_AGENT_GONE", json!({ "agent_id": id })).0, 200);
    let rest = read_to_string(output).unwrap();
    assert!(drain.wait().unwrap().success() && rest.ends_with("is gone\n"), "{rest}");
}
