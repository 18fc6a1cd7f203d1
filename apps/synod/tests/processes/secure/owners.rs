//! The apps, schedules, frameworks and jobs of a removed user end, or her apps get another owner.

use std::process::Stdio;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::Secure;
use crate::cluster::until;

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn all_that_a_removed_user_has_started_ends_although_the_name_returns() {
    let secure = Secure::start(1, r#""kv", "fs", "jobs", "tasks""#).await;
    for words in
        ["roles grant all read,write *", "users add ann --role all", "users add bo --role all"]
    {
        secure.done(words);
    }
    let put = async || secure.with(&[], "fs put - /in", "a\n").code;
    until("files can be written", async || (put().await == Some(0)).then_some(())).await;
    for (user, flags) in [("ann", "web"), ("ann", "report --schedule @yearly"), ("bo", "kept")] {
        let words = format!("tasks run --mem 16M --name {flags} -- sleep 600");
        secure.with(&[("SYNOD_CERT", &format!("certs/{user}.pem"))], &words, "").expect_code(0);
    }
    let words = ["job", "run", "--map", "sleep 600", "-i", "synod:///in", "-o", "synod:///out"];
    let mut command = secure.0.command(&words);
    command.args(["--run-on", "cluster"]).env("SYNOD_CERT", "certs/ann.pem");
    let mut client = command.stderr(Stdio::null()).spawn().unwrap();
    let has_job = || secure.synod("job list --json --run-on cluster").out.contains("running");
    until("the job runs", async || has_job().then_some(())).await;
    client.kill().unwrap();
    client.wait().unwrap();

    let info = json!({ "name": "hers", "user": "", "failover_timeout": 86_400 });
    let body = json!({ "type": "SUBSCRIBE", "subscribe": { "framework_info": info } }).to_string();
    let head =
        "POST /api/v1/scheduler HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json";
    let request = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let mut stream = secure.user("ann").connect(secure.0.https[0].as_str()).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    stream.read_u8().await.unwrap();

    // The instances of each app, the number of frameworks, and the job's state.
    let state = async || {
        let (_, response) = secure.http(&secure.user("root"), "GET /tasks/overview", "").await;
        let (_, body) = response.split_once("\r\n\r\n").unwrap();
        let overview: Value = serde_json::from_str(body).unwrap();
        let job = secure.done("job list --json --run-on cluster");
        let job: Value = serde_json::from_str(&job).unwrap();
        let instances = [0, 1, 2].map(|number| &overview["apps"][number]["instances"]);
        json!([instances, overview["frameworks"].as_array().map(Vec::len), job["state"]])
    };
    assert_eq!(state().await, json!([[1, 1, 1], 1, "running"]));
    secure.done("users remove ann --stop-apps");
    secure.done("users add ann --role all");
    let ended = json!([[1, 0, 0], 0, "cancelled"]);
    until("only bo's app is left", async || (state().await == ended).then_some(())).await;
    assert!(secure.done("tasks show web").contains("owner: ann (removed)"));

    secure.with(&[("SYNOD_CERT", "certs/bo.pem")], "tasks scale web 1", "").expect_code(0);
    assert!(secure.done("tasks show web").contains("owner: bo\n"));
    for name in ["web", "kept"] {
        secure.done(&format!("tasks stop {name}"));
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn every_node_refuses_to_remove_the_owner_of_an_app_until_another_user_has_it() {
    let secure = Secure::start(3, r#""kv", "tasks""#).await;
    for words in ["roles grant all read,write *", "users add ann --role all"] {
        secure.done(words);
    }
    let words = "tasks run --mem 16M --name report --schedule @yearly -- true";
    secure.with(&[("SYNOD_CERT", "certs/ann.pem")], words, "").expect_code(0);

    for address in &secure.0.https {
        let variables = [("SYNOD_CA", "certs/ca.pem"), ("SYNOD_CERT", "certs/root.pem")];
        let refused = secure.with(&variables, &format!("users remove ann --cluster {address}"), "");
        assert!(refused.code == Some(3) && refused.err.contains("stop: report."), "{refused:?}");
    }
    secure.done("users remove ann --keep-apps");
    assert!(!secure.done("users list").contains("ann"));
    let shown = secure.done("tasks show report");
    assert!(shown.contains("next run at") && !shown.contains("owner"), "{shown}");
}
