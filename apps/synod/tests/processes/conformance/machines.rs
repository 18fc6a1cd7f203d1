//! The questions about who may call, for ports whose callers are nodes, agents or executors, and no users.

use serde_json::{Value, json};

use super::Findings;
use super::endpoints::Callers;
use super::exchange::{Outcome, Target};
use super::limits;
use super::node::Node;
use crate::cluster::until;

/// A user of the machine that runs neither the agent nor a task.
const STRANGER: u32 = 65_534;

pub(super) async fn only_their_callers(node: &Node, targets: &[Target]) -> Findings {
    let mut findings = Findings::new();
    for target in targets {
        match target.endpoint.callers {
            Callers::Users => {}
            Callers::Nodes(request) => findings.extend(only_nodes(node, target, request).await),
            Callers::Routes => findings.extend(only_holders_of_routes(node, target).await),
            Callers::Executors if rustix::process::geteuid().is_root() => {
                findings.extend(only_executors(node, target).await);
            }
            Callers::Executors => synod_skip::skipped("calling as another user needs root"),
        }
    }
    findings
}

/// A port for nodes serves no user, not even root.
async fn only_nodes(node: &Node, target: &Target, request: &str) -> Findings {
    limits::serves_again(node, target, request).await;
    let mut findings = Findings::new();
    for (caller, connector) in
        [("root", node.secure.user("root")), ("a caller without a login", node.secure.anonymous())]
    {
        let (outcome, _) = Target { connector, ..target.clone() }.ask_once(None, request).await;
        if outcome != Outcome::Closed {
            findings.push(format!("{target} answers {caller}: {outcome:?}"));
        }
    }
    findings
}

/// A caller without a route learns nothing from the answers, and no listing has the agent's secret.
async fn only_holders_of_routes(node: &Node, target: &Target) -> Findings {
    let mut findings = Findings::new();
    let question = "?".repeat(20);
    let mut answers = Vec::new();
    for _ in 0..2 {
        let (outcome, exchange) = target.ask_for(None, &question, &["signed"]).await;
        assert_eq!(outcome, Outcome::Found, "{target}: {}", exchange.text);
        answers.push(exchange.text);
    }
    if answers[0] == answers[1] {
        findings.push(format!("{target} shows that nothing has changed between two questions"));
    }

    let secret = std::fs::read_to_string(node.secure.0.path("node1/agent/confirm_secret")).unwrap();
    for (request, body) in [
        ("GET /tasks/overview", ""),
        ("GET /state", ""),
        ("POST /api/v1", r#"{"type":"GET_AGENTS"}"#),
    ] {
        let (_, answer) = node.secure.http(&node.secure.user("root"), request, body).await;
        if answer.contains(&secret) {
            findings.push(format!("{request} shows the secret of {target}"));
        }
    }
    findings
}

/// The connections of a machine end when its certificate is revoked.
pub(super) async fn revoked_certificate(node: &Node, targets: &[Target]) -> Findings {
    node.secure.done("certs node lost 127.0.0.1");
    let mut streams = Vec::new();
    for target in targets {
        // Only a connection in use proves this, because an idle one ends anyway.
        let mut requests = target.endpoint.streams.iter().map(|(request, _)| *request);
        let Some(request) = requests.find(|request| request.starts_with("poll ")) else { continue };
        let lost = Target { connector: node.secure.user("lost"), ..target.clone() };
        let (outcome, stream) = lost.ask(None, request).await;
        assert_eq!(outcome, Outcome::Found, "{target} does not serve a node: {}", stream.text);
        streams.push((lost, request, stream));
    }

    node.secure.done("certs revoke lost");
    let mut findings = Findings::new();
    for (target, request, mut stream) in streams {
        if stream.read_until(&[]).await == Outcome::StillOpen {
            findings.push(format!("{target} keeps the connection of a revoked certificate"));
        }
        let is_refused = async || target.ask_once(None, request).await.0 != Outcome::Found;
        until(&format!("{target} refuses"), async || is_refused().await.then_some(())).await;
    }
    findings
}

/// A call in the name of an executor of the built-in framework.
fn call(kind: &str, executor: &str, data: &str) -> String {
    let call = json!({
        "type": kind,
        "framework_id": { "value": "synod" },
        "executor_id": { "value": executor },
        "message": { "data": data },
    });
    format!("POST /api/v1/executor {call}")
}

/// Runs a task. Returns the id and the token of its executor.
async fn start_executor(node: &Node, name: &str) -> (String, String) {
    node.secure.done(&format!("tasks run --name {name} -- sleep 600"));
    until("the task has an executor", async || {
        let tasks = node.secure.done(&format!("tasks ps {name} --json"));
        let task: Value = serde_json::from_str(tasks.lines().next()?).unwrap();
        let id = task["container"].as_str().filter(|_| task["state"] == "running")?;
        let record = std::fs::read(node.secure.0.path(&format!("node1/agent/pids/{id}"))).ok()?;
        let record: Value = serde_json::from_slice(&record).ok()?;
        Some((id.to_owned(), record["setup"]["token"].as_str()?.to_owned()))
    })
    .await
}

/// Another user of the machine is served only with an executor's token, and only while that runs.
async fn only_executors(node: &Node, target: &Target) -> Findings {
    let stranger = Target { uid: Some(STRANGER), ..target.clone() };
    let (own, token) = start_executor(node, "own").await;
    let (other, _) = start_executor(node, "other").await;
    let token = Some(token.as_str());
    let padding = "A".repeat(20_000);
    let long = call("MESSAGE", &own, &padding);

    let mut findings = Findings::new();
    for (token, request, expected) in [
        (token, long.clone(), Outcome::Found),
        (token, call("MESSAGE", &other, ""), Outcome::Denied),
        (None, call("MESSAGE", &own, ""), Outcome::Denied),
        // The bodies are invalid JSON, which an agent that decodes them first would report.
        (None, format!("POST /api/v1/executor {padding}"), Outcome::Denied),
        (None, format!("POST /fetch {padding}"), Outcome::Denied),
    ] {
        let (outcome, exchange) = stranger.ask(token, &request).await;
        if outcome != expected {
            findings.push(format!("{target} answers {request:.200}: {}", exchange.text));
        }
    }

    // Executors are served while another user holds all the connections that it can get.
    match limits::exhaust(&stranger, None, &call("HEARTBEAT", &own, "")).await {
        Ok(_held) => limits::serves_again(node, target, &long).await,
        Err(finding) => findings.push(finding.into()),
    }

    node.secure.done("tasks stop own");
    node.secure.done("tasks stop other");
    let is_denied = async || stranger.ask_once(token, &long).await.0 == Outcome::Denied;
    until("the token ends with its task", async || is_denied().await.then_some(())).await;
    findings
}
