//! `apply`, `rollback`, `drain` and `address --watch`. `tests/tasks/rollouts` checks them with real
//! servers and a client.

use std::fs;
use std::process::Stdio;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};

use super::{done, json, start, tasks};
use crate::cluster::{Cluster, run, synod, until};

/// An app of two instances whose health check passes once `serve.sh` has created `up`.
const APP: &str = r#"name = "web"
command = ["sh", "serve.sh"]
files = ["serve.sh"]
instances = 2
ports = 1
health_command = "test -e up"
health_interval = "1s"

[env]
A = "1"
B = """
two
lines"""

[update]
parallel = 2
min_healthy = "0s"
unlist = "100ms"
"#;

fn write_server(cluster: &Cluster, script: &str) {
    fs::write(cluster.path("app/serve.sh"), script).unwrap();
}

/// The values of one field of the live tasks.
fn column(cluster: &Cluster, field: &str) -> Vec<Value> {
    json(cluster, "ps web").iter().map(|task| task[field].clone()).collect()
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_app_is_created_updated_and_rolled_back_and_a_repeated_apply_changes_nothing() {
    let cluster = start(1, "").await;
    fs::create_dir(cluster.path("app")).unwrap();
    fs::write(cluster.path("app/app.toml"), APP).unwrap();
    write_server(&cluster, "touch up; exec sleep 600");
    assert!(done(&cluster, "apply app/app.toml --dry-run", "").contains("+ instances = 2"));
    assert_eq!(tasks(&cluster, "status web", "").code, Some(1));
    fs::write(cluster.path("app/typo.toml"), APP.replace(r#"["serve.sh"]"#, "['x']")).unwrap();
    let typo = tasks(&cluster, "apply app/typo.toml", "");
    assert!(typo.code == Some(2) && typo.err.contains("typo.toml:3: files: x: "), "{typo:?}");
    assert!(done(&cluster, "apply app/app.toml", "").ends_with("web: version 1, 2 of 2 ready\n"));
    let first = column(&cluster, "id");

    let mut watch =
        tokio::process::Command::from(cluster.command(&["tasks", "address", "web", "-w"]));
    let mut watch = watch.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lists = BufReader::new(watch.stdout.take().unwrap()).lines();
    let old_addresses = lists.next_line().await.unwrap().unwrap();
    assert_eq!(old_addresses.split(' ').count(), 2);

    // Applies the same definition with a BOM and CRLF, through another path.
    let windows = format!("\u{feff}{}", APP.replace('\n', "\r\n"));
    fs::write(cluster.path("app/windows.toml"), windows).unwrap();
    let again = format!("apply {}", cluster.path("app/windows.toml").display());
    assert_eq!(done(&cluster, &again, ""), "web: unchanged, version 1\n");
    assert_eq!(column(&cluster, "id"), first);

    write_server(&cluster, "touch up; exec sleep 601");
    let update: Value =
        serde_json::from_str(&done(&cluster, "apply app/app.toml --json", "")).unwrap();
    assert_eq!([&update["action"], &update["rollout"]["state"]], ["update", "done"]);
    assert_eq!(update["changes"][0]["key"], "files.serve.sh");
    assert_eq!(column(&cluster, "version"), [2, 2]);
    let new_addresses = done(&cluster, "address web", "");
    let mut list = old_addresses;
    while !list.split(' ').all(|address| new_addresses.contains(address)) {
        list = lists.next_line().await.unwrap().unwrap();
        assert!(list.split(' ').count() >= 2, "an update shortens the list to {list:?}");
    }
    watch.kill().await.unwrap();

    assert!(done(&cluster, "rollback web", "").starts_with("web: returning to version 1\n"));
    assert_eq!(column(&cluster, "version"), [1, 1]);

    let good = column(&cluster, "id");
    write_server(&cluster, "echo no database >&2; exit 7");
    let failed = tasks(&cluster, "apply app/app.toml", "").expect_code(3);
    for part in ["version 3 of web failed", "exit code 7", "\n  no database\n", "back to version 1"]
    {
        assert!(failed.err.contains(part), "{part}: {failed:?}");
    }
    assert_eq!(column(&cluster, "id"), good);
    assert!(tasks(&cluster, "ps", "").err.contains("web: rolled back from version 3 to 1"));
    let is_reported = || cluster.synod(&["doctor"]).out.contains("updates were rolled back");
    until("doctor reports the rollback", async || is_reported().then_some(())).await;

    done(&cluster, "rm web", "");
    assert_eq!(tasks(&cluster, "scale web 1", "").code, Some(1));
    assert_eq!(tasks(&cluster, "apply app/app.toml", "").code, Some(1));
    let is_reported = || cluster.synod(&["doctor"]).out.contains("updates have failed");
    until("doctor reports the failed first version", async || is_reported().then_some(())).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn agents_are_drained_by_name_and_a_repeated_run_changes_nothing() {
    let cluster = start(2, "").await;
    for _ in 0..2 {
        done(&cluster, "run --name web", "exec sleep 600");
        assert_eq!(column(&cluster, "id"), ["web.0.1"]);
    }
    let first = column(&cluster, "agent_name")[0].as_str().unwrap().to_owned();
    let other = if first == "node1" { "node2" } else { "node1" };
    let shared = tasks(&cluster, "drain 127.0.0.1", "");
    assert!(shared.code == Some(2) && shared.err.contains("has 2 agents"), "{shared:?}");
    assert_eq!(tasks(&cluster, "drain nowhere", "").code, Some(1));

    assert!(
        done(&cluster, &format!("drain {first}"), "").ends_with(&format!("{first} is drained\n"))
    );
    assert_eq!(column(&cluster, "agent_name"), [other]);
    let blocked = tasks(&cluster, &format!("drain {other} --progress-timeout 300ms"), "");
    assert!(blocked.code == Some(4) && blocked.err.contains("no other agent"), "{blocked:?}");

    for _ in 0..2 {
        assert_eq!(done(&cluster, &format!("undrain {first}"), ""), format!("{first} is active\n"));
    }
    done(&cluster, &format!("drain {}", &other["node".len()..]), "");
    assert_eq!(column(&cluster, "agent_name"), [first]);
}

#[test]
#[ignore = "ci: starts real processes"]
fn mistakes_in_the_file_are_refused_with_their_line() {
    let dir = tempfile::tempdir().unwrap();
    for (lines, message) in [
        ("instnaces = 2", ":3: unknown key `instnaces`; did you mean `instances`?"),
        ("health-http = '/'", ":3: unknown key `health-http`; did you mean `health_http`?"),
        ("replicas = 2", ":3: unknown key `replicas`; did you mean `instances`?"),
        ("gpu = 'v'", ":3: unknown key `gpu`; the keys are include, name,"),
        ("volume = '/data'", ":3: volume: a volume is the name of a folder"),
        (
            "ports = [8080]",
            ":3: ports: expected a count from 0 to 64; for a fixed port, write port",
        ),
        ("[secrets]\nA = 'a'\nport = 80", ":5: port: move this setting above [secrets]"),
        ("mem = 512", ":3: mem: expected a size of at least 1M, such as 512M"),
        ("grace = 5", ":3: grace: expected a duration with a unit"),
        ("mem = 512M", ":3: "),
        ("ports = 8080", ":3: ports: expected a count from 0 to 64"),
        ("health_http = '/'\nhealth_command = 'true'", ":4: health_command: an app has"),
        ("files = [\n'a',\n{ sorce = 'b' },\n]", ":5: files: "),
        ("[env]\nA = 1\nmem = '1G'", ":5: mem: move this setting above [env]"),
        ("[update]\nports = 1", ":4: unknown key `ports`; move it above the first [table]"),
        ("[update]\nparallel = 0", ":4: parallel: expected a count from 1"),
    ] {
        let text = format!("name = 'web'\ncommand = 'true'\n{lines}\n");
        fs::write(dir.path().join("app.toml"), text).unwrap();
        let ran = run(synod(dir.path()).args(["tasks", "apply", "app.toml"]));
        let is_refused = ran.code == Some(2) && ran.err.contains(&format!("app.toml{message}"));
        assert!(is_refused, "{lines}: {ran:?}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_stopped_app_is_rolled_back_without_starting() {
    let cluster = start(1, "").await;
    done(&cluster, "run --name web", "exec sleep 600");
    fs::write(cluster.path("app.toml"), "name = 'web'\ncommand = 'exec sleep 601'").unwrap();
    done(&cluster, "apply app.toml --detach", "");
    done(&cluster, "stop web", "");
    assert!(done(&cluster, "rollback web", "").contains("rolled back from version 2 to 1, 0 of 0"));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn apply_returns_the_result_of_a_job_and_restarts_a_worker_that_exits_with_0() {
    let cluster = start(1, "").await;
    let apply = |name: &str, lines: &str| {
        let text = format!("name = '{name}'\n{lines}\nupdate.min_healthy = '0s'");
        fs::write(cluster.path("app.toml"), text).unwrap();
        tasks(&cluster, "apply app.toml", "")
    };
    let flag = cluster.path("flag");
    let job = format!("restart = 'never'\ncommand = 'sleep 2; rm {}'", flag.display());
    let failed = apply("migrate", &job);
    assert!(failed.code == Some(1) && failed.err.contains("\n  rm: "), "{failed:?}");
    fs::write(&flag, "").unwrap();
    assert!(apply("migrate", &job).out.ends_with("migrate: version 2, 1 of 1 finished\n"));
    assert!(!flag.exists());
    assert_eq!(apply("migrate", &job).out, "migrate: unchanged, version 2\n");

    let worker = format!("command = 'until rm {}; do sleep 0.1; done'", flag.display());
    assert_eq!(apply("worker", &worker).code, Some(0));
    fs::write(&flag, "").unwrap();
    let is_back = || json(&cluster, "ps worker").iter().any(|task| task["id"] == "worker.0.4");
    until("the worker is back", async || is_back().then_some(())).await;
    done(&cluster, "stop worker", "");
    let apps = json(&cluster, "status").into_iter().filter(|row| row["app"].is_string());
    assert_eq!(Vec::from_iter(apps.map(|app| app["state"].clone())), ["finished", "stopped"]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_variable_that_the_shell_cannot_expand_reaches_the_task_and_its_check() {
    let cluster = start(1, "").await;
    let app = "name = 'search'\ncommand = 'printenv network.host && exec sleep 600'\n\
               health_command = 'printenv network.host'\nhealth_interval = '500ms'\n\
               [env]\n'network.host' = 'any'\n[update]\nmin_healthy = '0s'";
    fs::write(cluster.path("app.toml"), app).unwrap();
    done(&cluster, "apply app.toml", "");
    assert!(done(&cluster, "logs search", "").contains("any"));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_failed_update_with_a_volume_is_reported_and_rolled_back_only_on_request() {
    let cluster = start(1, "").await;
    let apply = |command: &str| {
        let update = "[update]\nmin_healthy = '2s'\nunlist = '10ms'";
        let app = format!("name = 'web'\nvolume = 'data'\ncommand = '{command}'\n{update}");
        fs::write(cluster.path("app.toml"), app).unwrap();
        tasks(&cluster, "apply app.toml", "")
    };
    assert_eq!(apply("exec sleep 600").code, Some(0));

    let failed = apply("exit 7");
    let why = "has a volume, so it was not rolled back to version 1";
    assert_eq!(failed.code, Some(1), "{failed:?}");
    assert!(failed.err.contains(why) && failed.err.contains("tasks rollback web"), "{failed:?}");
    assert!(tasks(&cluster, "status web", "").err.contains(why));
    let is_reported = || cluster.synod(&["doctor"]).out.contains("tasks rollback APP");
    until("doctor names the way back", async || is_reported().then_some(())).await;

    done(&cluster, "rollback web", "");
    assert_eq!(column(&cluster, "version"), [1]);
}
