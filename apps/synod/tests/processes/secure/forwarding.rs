//! A request that a node passes on keeps its caller.

use serde_json::{Value, json};
use synod_net::http::header::HeaderName;
use synod_net::http::{Client, Request, Timeouts};
use synod_tls::Connector;

use super::{MINUTE, Secure};
use crate::cluster::{Cluster, STEADY, synod, until};

const CONSOLE: (&str, &str) = ("synod-console", "1");
const PROXY: (&str, &str) = ("x-forwarded-for", "192.0.2.1");

/// Sends `METHOD PATH BODY`, again while the node has no leader. Returns the status and the body.
async fn ask(
    connector: &Connector,
    address: &str,
    headers: &[(&'static str, &str)],
    request: &str,
) -> (u16, String) {
    let mut words = request.splitn(3, ' ');
    let [method, path, body] = [(); 3].map(|()| words.next().unwrap_or_default().to_owned());
    let headers = headers.iter().chain(&[("content-type", "application/json")]);
    let headers =
        headers.map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap()));
    let request = Request::new(method.parse().unwrap(), path, headers.collect(), body.into());

    let client = Client::new(connector.clone(), Timeouts::new(MINUTE, MINUTE));
    until("the request is served", async || {
        let response = client.send(address, &request).await.unwrap();
        let status = response.status().as_u16();
        let body = response.bytes(16 << 20).await.unwrap();
        (status != 503).then(|| (status, String::from_utf8_lossy(&body).into_owned()))
    })
    .await
}

/// Makes node 1 the leader of every service.
async fn lead_from_first(cluster: &Cluster, connector: &Connector) {
    until("node 1 leads", async || {
        let (_, status) = ask(connector, &cluster.https[1], &[], "GET /status").await;
        let status: Value = serde_json::from_str(&status).unwrap();
        if status["services"].as_object().unwrap().values().all(|log| log["leader"] == 1) {
            return Some(());
        }
        cluster.synod(&["members", "lead", "1"]);
        None
    })
    .await;
}

fn launch(name: &str, command: &str) -> String {
    let app = json!({
        "name": name,
        "resources": { "cpus": 0.1, "mem": 32 },
        "task": { "command": { "value": command } },
    });
    format!("POST /tasks/run {app}")
}

#[tokio::test]
#[ignore = "ci: needs root and namespaces"]
async fn the_console_of_a_follower_keeps_a_user_within_her_rights() {
    let secure = Secure::start(2, r#""kv", "tasks""#).await;
    for words in [
        "certs client nobody",
        "roles grant shop read,write tasks shop-",
        "users add nobody --role shop",
        "tasks run --name hr-app --cpus 0.1 --mem 32M -- sleep 600",
    ] {
        secure.done(words);
    }
    lead_from_first(&secure.0, &secure.user("root")).await;
    let user = secure.user("nobody");
    let console = async |request: &str| ask(&user, &secure.0.https[1], &[CONSOLE], request).await;

    let (status, overview) = console("GET /tasks/overview").await;
    assert!(status == 200 && !overview.contains("hr-app"), "{overview}");
    for request in [
        "GET /tasks/show?name=hr-app",
        r#"POST /tasks/scale {"name":"hr-app","instances":0}"#,
        &launch("hr-other", "true"),
    ] {
        let (status, refusal) = console(request).await;
        assert!(status == 403 && refusal.contains("nobody lacks"), "{request}: {refusal}");
    }

    assert_eq!(console(&launch("shop-web", "id -un; sleep 600")).await.0, 200);
    assert!(secure.done("tasks show shop-web").contains("owner: nobody\n"));
    if crate::tasks::programs::can_switch_users() {
        let output = || Some(secure.synod("tasks logs shop-web").out).filter(|out| !out.is_empty());
        assert_eq!(until("the app has printed its user", async || output()).await, "nobody\n");
    }

    secure.done("users remove nobody --stop-apps");
    let root = secure.user("root");
    until("only her app is stopped", async || {
        let (_, overview) = ask(&root, &secure.0.https[1], &[CONSOLE], "GET /tasks/overview").await;
        let overview: Value = serde_json::from_str(&overview).unwrap();
        let apps = overview["apps"].as_array().unwrap().iter();
        let apps = Value::from_iter(apps.map(|app| json!([app["name"], app["instances"]])));
        (apps == json!([["hr-app", 1], ["shop-web", 0]])).then_some(())
    })
    .await;
    secure.done("tasks stop hr-app");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn only_a_node_speaks_for_others_and_only_for_valid_callers() {
    let secure = Secure::start(1, r#""kv""#).await;
    secure.done("roles grant all read,write,admin *");
    secure.done("users add ann --role all");
    let me = async |sender: &str, claim: Value| {
        let caller = json!({ "address": "192.0.2.1", "is_secure": true, "claim": claim });
        let headers = [("synod-caller", &*caller.to_string())];
        ask(&secure.user(sender), &secure.0.https[0], &headers, "POST /auth/me").await
    };

    let root = json!({ "superuser": "root" });
    let (status, answer) = me("any", root.clone()).await;
    assert!(status == 200 && answer.contains(r#""user":"root""#), "{answer}");
    let user =
        |name: &str, proof: Value| json!({ "user": { "name": name, "proof": proof, "mark": 7 } });
    for (sender, claim, why) in [
        ("ann", root, "only nodes speak for others"),
        ("any", json!("everyone"), "malformed"),
        ("any", json!({ "anonymous": { "source": "proxy", "relation": "owner" } }), "no certif"),
        ("any", user("bo", json!("certificate")), "bo was removed"),
        // The mark is that of an earlier user with this name.
        ("any", user("ann", json!("certificate")), "ann was removed"),
        ("any", user("ann", json!({ "token": vec![0; 32] })), "no longer valid"),
    ] {
        let (status, answer) = me(sender, claim.clone()).await;
        assert!(status == 403 && answer.contains(why), "{sender} as {claim}: {answer}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_stranger_at_an_insecure_follower_is_a_stranger_at_the_leader() {
    let mut cluster = Cluster::make(2, &format!("services = ['kv', 'queue', 'tasks']\n{STEADY}"));
    cluster.run(1);
    let mut insecure = synod(&cluster.path(""));
    insecure.env("SYNOD_INSECURE", "true");
    cluster.run_command(2, insecure);
    cluster.ready().await;
    let (plain, follower) = (Connector::default(), &cluster.https[1]);
    lead_from_first(&cluster, &plain).await;

    assert!(ask(&plain, follower, &[PROXY], "GET /status").await.1.contains(r#""insecure":true"#));
    assert!(
        ask(&plain, follower, &[], "GET /console/nodes/1").await.1.contains(r#""insecure":false"#)
    );
    let (_, report) = ask(&plain, follower, &[PROXY], "GET /console/nodes/1").await;
    assert!(report.contains("behind a proxy"), "{report}");

    let owner = r#"{"address":"127.0.0.1","is_secure":false,"claim":{"superuser":"root"}}"#;
    for request in [r#"POST /queue/push {"work":"w"}"#, "GET /tasks/overview"] {
        for headers in [&[CONSOLE, PROXY][..], &[CONSOLE, PROXY, ("synod-caller", owner)]] {
            let (status, refusal) = ask(&plain, follower, headers, request).await;
            assert!(status == 403 && refusal.contains("behind a proxy"), "{request}: {refusal}");
        }
        assert_eq!(ask(&plain, follower, &[CONSOLE], request).await.0, 200, "{request}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_key_of_s3_keeps_strangers_from_programs_and_secrets_on_an_insecure_node() {
    let services = "services = ['kv', 'fs', 's3', 'jobs', 'tasks']";
    let listen = "s3.listen = '127.0.0.1:0'";
    let settings = format!("insecure = true\n{services}\n{listen}\n{}", crate::s3::KEYS);
    let cluster = Cluster::start_with(1, &settings).await;
    let (plain, node) = (Connector::default(), &cluster.https[0]);

    for request in [
        "GET /backup",
        "GET /backup/settings",
        "GET /machine",
        "GET /health/services",
        "GET /console/doctor",
        "GET /webhdfs/v1/?op=LISTSTATUS",
        "GET /tasks/overview",
        "GET /state",
        &launch("a", "true"),
        "POST /jobs/list",
        "POST /jobs/submit {}",
    ] {
        let (status, refusal) = ask(&plain, node, &[PROXY], request).await;
        assert!(status == 403 && refusal.contains("demands a login"), "{request}: {refusal}");
    }
    for path in ["/status", "/members", "/metrics", "/console/session", "/console/nodes/1", "/kv"] {
        let (status, page) = ask(&plain, node, &[PROXY], &format!("GET {path}")).await;
        assert!(status == 200 && !page.contains("test-secret"), "{path}: {page}");
    }
    assert!(ask(&plain, node, &[], "GET /backup/settings").await.1.contains("test-secret"));
}
