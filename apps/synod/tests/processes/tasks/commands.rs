//! `logs`, `run --from`, `apply` with several files, the PROXY header, and the files of ended tasks.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::path::PathBuf;

use super::services::{has_python, own_ports};
use super::{done, json, start, tasks};
use crate::cluster::{Cluster, three_ports, until};

fn write(cluster: &Cluster, files: &[(&str, &str)]) {
    for (name, text) in files {
        fs::create_dir_all(cluster.path(name).parent().unwrap()).unwrap();
        fs::write(cluster.path(name), text).unwrap();
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn logs_explain_the_last_crash_and_have_times() {
    let cluster = start(1, "").await;
    let script = "[ -e crashed ] && exec sleep 600; touch crashed; echo no database; exit 7";
    tasks(&cluster, "run --name web", script);
    let is_replaced = || json(&cluster, "ps web").iter().any(|task| task["id"] == "web.0.2");
    until("the task is replaced", async || is_replaced().then_some(())).await;
    let logs = tasks(&cluster, "logs web", "");
    let is_explained = logs.err.contains("exit code 7") && logs.err.contains("no database");
    assert!(is_explained && logs.out.is_empty(), "{logs:?}");
    assert_eq!(done(&cluster, "logs web --failed", ""), "no database\n");

    let printed = "old\nhalf and half\nnew";
    let script =
        "printf 'old\\nhalf'; until [ -e go ]; do sleep 0.05; done; printf ' and half\\nnew'";
    done(&cluster, "run --name talker", script);
    let has_printed = |text| (done(&cluster, "logs talker", "") == text).then_some(());
    until("the first part is written", async || has_printed("old\nhalf")).await;
    write(&cluster, &[("go", "")]);
    until("the second part is written", async || has_printed(printed)).await;
    let stamped = done(&cluster, "logs talker --timestamps", "");
    let (times, lines): (Vec<_>, Vec<_>) =
        stamped.lines().map(|line| line.split_once(' ').unwrap()).unzip();
    assert!(lines.join("\n") == printed && times[1] < times[2], "{stamped}");
    assert_eq!(done(&cluster, &format!("logs talker --since {}", times[2]), ""), " and half\nnew");
    assert_eq!(done(&cluster, "logs talker --since 1h", ""), printed);
    assert_eq!(json(&cluster, "logs talker -t -n 1")[0]["time"], times[2]);
    assert_eq!(tasks(&cluster, "logs talker --failed", "").code, Some(1));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_ended_task_gives_up_its_files_and_keeps_its_logs_and_results() {
    let cluster = start(1, "").await;
    write(&cluster, &[("code/input", "big\n")]);
    let script = "cp code/input result; echo $MESOS_SANDBOX";
    let printed = done(&cluster, "run --name job --wait --file code", script);
    let sandbox = PathBuf::from(printed.trim());
    until("the files are deleted", async || (!sandbox.join("code").exists()).then_some(())).await;
    assert_eq!(fs::read_to_string(sandbox.join("result")).unwrap(), "big\n");
    assert_eq!(done(&cluster, "logs job", ""), printed);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn files_share_settings_and_are_applied_in_order_and_a_command_runs_with_one() {
    let cluster = start(1, "").await;
    let shared =
        "files = ['code']\nenv.A = 'shared'\nsecrets.P = 'password'\nupdate.min_healthy = '0s'";
    let app = |lines: &str| format!("include = 'shop/shared.toml'\n{lines}");
    let web = app("name = 'web'\ncommand = 'exec sleep 600'\nhealth_command = 'true'");
    write(
        &cluster,
        &[
            ("shop/shared.toml", shared),
            ("shop/code", "new\n"),
            ("web.toml", &web),
            ("typo.toml", &app("name = 'typo'\ncommand = 'true'\nsecrets.Q = 'missing'")),
            ("bad.toml", &app("name = 'bad'\ncommand = 'exit 1'\nhealth_command = 'false'")),
            ("last.toml", &web.replace("'web'", "'last'")),
        ],
    );
    assert_eq!(cluster.synod(&["kv", "put", "password", "pw"]).code, Some(0));

    let ran = tasks(&cluster, "run --from web.toml", "cat code; echo $A $P; exit 42");
    assert_eq!((ran.code, &*ran.out), (Some(42), "new\nshared pw\n"), "{ran:?}");
    assert_eq!(tasks(&cluster, "run --from web.toml --mem 1G", "true").code, Some(2));

    for (words, part) in [("typo.toml", "typo.toml is refused"), ("web.toml", "both have the name")]
    {
        let ran = tasks(&cluster, &format!("apply web.toml {words}"), "");
        assert!(ran.code != Some(0) && ran.err.contains(part), "{ran:?}");
        assert_eq!(tasks(&cluster, "show web", "").code, Some(1));
    }
    let ran = tasks(&cluster, "apply web.toml bad.toml last.toml", "");
    assert!(ran.code == Some(1) && ran.err.contains("last.toml is not applied"), "{ran:?}");
    assert_eq!(json(&cluster, "ps web")[0]["state"], "running");
    assert_eq!(tasks(&cluster, "show last", "").code, Some(1));
}

/// Answers a request with its first line. With an argument, only a connection that begins with a
/// header gets an answer.
const ECHO: &str = r#"
import os, signal, socket, sys
signal.signal(signal.SIGUSR1, lambda *_: sys.exit("stopped by USR1"))
server = socket.create_server(("", int(os.environ["PORT"])))
while True:
    with server.accept()[0] as client, client.makefile("rb") as lines:
        first = lines.readline()
        if first and first.startswith(b"PROXY ") == bool(sys.argv[1:]):
            while lines.readline().strip(): pass
            try: client.sendall(b"HTTP/1.0 200 " + first + b"\r\n")
            except OSError: pass
"#;

#[tokio::test]
#[ignore = "ci: needs Python"]
async fn each_instance_gets_the_proxy_header_if_its_version_wants_it() {
    if !has_python() {
        return;
    }
    let (cluster, port) = (start(1, &own_ports()).await, three_ports());
    let app = |lines: &str| {
        let common =
            "name = 'web'\nfiles = ['echo.py']\nhealth_http = '/'\nhealth_interval = '500ms'";
        let update = "update = { min_healthy = '0s', unlist = '100ms' }";
        write(
            &cluster,
            &[("echo.py", ECHO), ("app.toml", &format!("{common}\n{update}\n{lines}"))],
        );
    };
    let ask = || {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        std::io::Write::write_all(&mut stream, b"GET / HTTP/1.0\r\n\r\n").unwrap();
        let status = BufReader::new(&stream).lines().next().unwrap().unwrap();
        (status, stream.local_addr().unwrap().port())
    };

    let proxied = "command = ['python3', 'echo.py', 'header']\nproxy_protocol = true";
    app(proxied);
    assert!(tasks(&cluster, "apply app.toml", "").err.contains("proxy_protocol needs a port"));
    app(&format!("{proxied}\nport = {port}\nstop_signal = 'USR1'"));
    done(&cluster, "apply app.toml", "");
    let (status, own_port) = ask();
    assert_eq!(status, format!("HTTP/1.0 200 PROXY TCP4 127.0.0.1 127.0.0.1 {own_port} {port}"));

    app(&format!("command = ['python3', 'echo.py']\nport = {port}"));
    done(&cluster, "apply app.toml", "");
    assert_eq!(ask().0, "HTTP/1.0 200 GET / HTTP/1.0");
    assert!(tasks(&cluster, "logs web.0.1-proxy", "").err.contains("stopped by USR1"));
}
