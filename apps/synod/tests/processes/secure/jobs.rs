//! Jobs on a cluster with TLS: who may submit, see and cancel one, and who may fetch map output.

use serde_json::{Value, json};
use synod_tls::Connector;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::Secure;
use crate::cluster::{run, until};

/// Whether the worker at this address answers a request for a segment.
async fn serves(connector: &Connector, address: &str) -> bool {
    let ask = async {
        let mut stream = connector.connect(address).await?;
        // Partition 0 of the attempt map-0.0.0 of job 0, after the length of the request.
        stream.write_all(&[6, 0, 0, 0, 0, 0, 0]).await?;
        stream.flush().await?;
        stream.read_u64().await
    };
    ask.await.is_ok()
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_job_needs_the_right_to_run_programs_and_uses_only_its_submitters_files() {
    let secure = Secure::start(3, r#""kv", "fs", "jobs""#).await;
    for words in [
        "roles grant home read,write fs /ann/",
        "roles grant home read jobs",
        "users add ann --role home",
    ] {
        secure.done(words);
    }
    for path in ["/ann/in", "/bo/in"] {
        let put = async || secure.with(&[], &format!("fs put - {path}"), "a b\nc a\n").code;
        until("files can be written", async || (put().await == Some(0)).then_some(())).await;
    }
    let job = |user: &str, words: &str| {
        let words: Vec<_> = ["job"].into_iter().chain(words.split(' ')).collect();
        let mut command = secure.0.command(&words);
        run(command.args(["--run-on", "cluster"]).env("SYNOD_CERT", format!("certs/{user}.pem")))
    };
    let count = "count synod:///ann/in -o synod:///ann/out --reduces 3";
    let denied = job("ann", count);
    assert!(
        denied.code == Some(3) && denied.err.contains("lacks write on all of jobs"),
        "{denied:?}"
    );
    assert!(!secure.done("fs ls /ann").contains(".job-"), "nothing is left");

    secure.done("roles grant home write jobs");
    for words in
        ["count synod:///bo/in -o synod:///ann/out", "count synod:///ann/in -o synod:///bo/out"]
    {
        assert!(job("ann", words).err.contains("permission denied"), "{words}");
    }
    let seal = json!({ "header": vec![0; 32], "whole": vec![0; 32] });
    let paths = json!({ "folder": "/ann/.job-1", "target": "/bo/out", "seal": seal });
    let elsewhere = json!({ "what": "", "paths": paths, "splits": [], "reduces": 1, "max_attempts": 1, "backups": false });
    let elsewhere = &elsewhere.to_string();
    assert_eq!(secure.http(&secure.user("ann"), "POST /jobs/submit", elsewhere).await.0, 403);
    job("ann", count).expect_code(0);
    let environment = job("ann", "run --map cat;env -i synod:///ann/in --staging /ann");
    assert!(environment.out.contains("mapreduce_job_id=2"), "{environment:?}");
    assert!(!environment.out.contains("SYNOD_"), "{environment:?}");

    let workers = job("root", "workers --json").out;
    let worker: Value = serde_json::from_str(workers.lines().next().unwrap()).unwrap();
    let address = worker["address"].as_str().unwrap();
    assert!(serves(&secure.user("any"), address).await);
    for connector in [secure.user("ann"), secure.anonymous(), Connector::default()] {
        assert!(!serves(&connector, address).await);
    }
    let joined = job("ann", "worker --dir worker");
    assert!(joined.code != Some(0) && joined.err.contains("node's certificate"), "{joined:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn narrow_rights_cover_built_in_jobs_and_only_those_of_their_owners() {
    let secure = Secure::start(3, r#""kv", "fs", "jobs""#).await;
    for words in [
        "roles grant files read,write fs /team/",
        "roles grant analyst read,write jobs builtin",
        "roles grant keys admin * users/",
        "roles grant lead read,write jobs users/ann/",
        "users add ann --role files --role analyst",
        "users add bo --role files --role analyst --role keys",
    ] {
        secure.done(words);
    }
    let put = async || secure.with(&[], "fs put - /team/in", "a b\nc a\n").code;
    until("files can be written", async || (put().await == Some(0)).then_some(())).await;
    let job = |user: &str, node: usize, words: &str| {
        let words: Vec<_> = ["job"].into_iter().chain(words.split(' ')).collect();
        let mut command = secure.0.command(&words);
        command.args([
            "--run-on",
            "cluster",
            "--staging",
            "/team",
            "--cluster",
            &secure.0.https[node],
        ]);
        run(command.env("SYNOD_CERT", format!("certs/{user}.pem")).env("SYNOD_CA", "certs/ca.pem"))
    };
    for user in ["ann", "bo"] {
        let counted = job(user, 0, "count synod:///team/in");
        assert_eq!(counted.out, "a\t2\nb\t1\nc\t1\n", "{counted:?}");
    }
    let denied = job("ann", 0, "run --map cat -i synod:///team/in");
    assert!(denied.err.contains("ann lacks write on jobs \"programs\""), "{denied:?}");

    // Two of the nodes forward requests to the leader under their own identity.
    let ids = |ran: crate::cluster::Ran| -> Vec<String> {
        let id = |line| serde_json::from_str::<Value>(line).unwrap()["id"].as_str().unwrap().into();
        ran.out.lines().map(id).collect()
    };
    for node in 0..3 {
        assert_eq!(ids(job("bo", node, "list --json")), ["2"]);
        assert_eq!(ids(job("ann", node, "status --json")), ["1"]);
        let denied = job("bo", node, "status 1");
        assert!(denied.err.contains("bo lacks read on job 1"), "{denied:?}");
    }
    let (bo, first) = (secure.user("bo"), r#"{"job":1}"#);
    for route in ["POST /jobs/logs", "POST /jobs/cancel"] {
        assert_eq!(secure.http(&bo, route, first).await.0, 403, "{route}");
        assert_eq!(secure.http(&bo, route, r#"{"job":2}"#).await.0, 200, "{route}");
    }

    secure.done("users grant bo lead");
    assert_eq!(ids(job("bo", 0, "list --json")), ["1", "2"]);
    for route in ["POST /jobs/logs", "POST /jobs/cancel"] {
        assert_eq!(secure.http(&bo, route, first).await.0, 200, "{route}");
    }
}
