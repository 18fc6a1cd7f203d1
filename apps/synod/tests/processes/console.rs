//! The web console: the scenarios of `apps/console/tests` in a browser, the refusal of other sites'
//! requests, and `synod ui`.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use crate::cluster::{Cluster, run, synod, until};
use crate::manual::root;

/// Runs `FOLDER/tests/run.js`, which starts its own servers.
pub(crate) fn in_browser(folder: &str, arguments: &[&str]) {
    let console = root().join("apps/console");
    let chromium = std::env::var("CHROMIUM").unwrap_or_else(|_| "/usr/bin/chromium".into());
    if !Path::new(&chromium).exists() {
        return synod_skip::skipped("chromium is not installed; CHROMIUM names another path");
    }
    if !console.join("node_modules/playwright-core").exists() {
        return synod_skip::skipped("run `npm install` in apps/console");
    }
    let mut node = Command::new("node");
    node.current_dir(root().join(folder)).env("SYNOD_PROGRAM", env!("CARGO_BIN_EXE_synod"));
    let ran = run(node.arg("tests/run.js").args(arguments));
    assert_eq!(ran.code, Some(0), "{}\n{}", ran.out, ran.err);
}

#[test]
#[ignore = "long: needs Chromium, for minutes"]
fn every_page_works_in_a_browser_and_killed_nodes_turn_red() {
    in_browser("apps/console", &["open", "failures"]);
}

#[test]
#[ignore = "ci: needs Chromium"]
fn a_browser_logs_in_and_has_the_permissions_of_its_user() {
    in_browser("apps/console", &["--secure", "secure"]);
}

#[test]
#[ignore = "long: needs Chromium and root"]
fn a_browser_of_no_known_user_works_with_the_printed_links() {
    if synod_io::socket::own_uid() != 0 {
        return synod_skip::skipped("needs root");
    }
    in_browser("apps/console", &["outside"]);
}

#[test]
#[ignore = "long: needs Chromium, for minutes"]
fn the_details_of_forms_and_pages_work_in_a_browser_with_a_login() {
    in_browser("apps/console", &["--secure", "details"]);
}

/// Sends a request with a task for the queue as its body. Returns the whole response.
fn send(address: &str, line: &str, headers: &[&str]) -> String {
    let (host, body) = (format!("host: {address}"), r#"{"work":"w"}"#);
    let has_host = headers.iter().any(|header| header.starts_with("host:"));
    let host = Some(host.as_str()).filter(|_| !has_host);
    let head: String = headers.iter().copied().chain(host).map(|h| format!("{h}\r\n")).collect();
    let request = format!("{line} HTTP/1.0\r\n{head}content-length: {}\r\n\r\n{body}", body.len());
    let (mut stream, mut response) = (TcpStream::connect(address).unwrap(), String::new());
    stream.write_all(request.as_bytes()).unwrap();
    stream.read_to_string(&mut response).unwrap();
    response
}

const SERVICES: &str = r#"services = ["kv", "queue", "store", "fs", "tasks"]"#;

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn every_route_refuses_pages_of_other_sites_and_serves_programs() {
    let cluster = Cluster::start_with(1, SERVICES).await;
    let address = &cluster.https[0];
    let hostile: [&[&str]; 8] = [
        &["origin: http://other.example"],
        &["origin: null"],
        &["origin: http://127.0.0.1:1"],
        &["referer: http://other.example/page", "accept-language: en"],
        &["sec-fetch-site: cross-site"],
        &["sec-fetch-site: same-site"],
        // The other site's name now leads to the node.
        &["host: other.example", "origin: http://other.example"],
        &["host: other.example", "accept-language: en"],
    ];
    for line in [
        "POST /queue/push",
        "PUT /kv/a",
        "GET /kv/a",
        "PUT /store/keys/default/a",
        "PUT /webhdfs/v1/a?op=MKDIRS",
        "POST /tasks/run",
        "POST /api/v1",
        "GET /backup",
        "POST /console/session",
        "GET /console/doctor",
        "POST /no/such/route",
    ] {
        for headers in hostile {
            let response = send(address, line, headers);
            let is_refused = &response[9..12] == "403" && response.contains("another site");
            assert!(is_refused, "{line} {headers:?}: {response}");
        }
    }
    assert!(send(address, "GET /backup", &["accept-language: en"]).contains("403 Forbidden"));
    let own = format!("origin: http://{address}");
    let friendly: [&[&str]; 7] = [
        &[],
        // Go, after a redirect from another node.
        &["referer: http://node2.example:7301/queue/push"],
        &["host: any.example"],
        &[&own, "accept-language: en"],
        &["host: localhost:1", "origin: http://localhost:1"],
        // A proxy that rewrites the host, and the `fetch` of Node.js.
        &["origin: https://proxy.example", "sec-fetch-site: same-origin"],
        &["host: any.example", "accept-language: *", "sec-fetch-mode: cors"],
    ];
    for (earlier, headers) in friendly.into_iter().enumerate() {
        let response = send(address, "POST /queue/push", headers);
        let pushed = format!("{{\"Pushed\":{}}}", earlier + 1);
        assert!(response.contains(&pushed), "{headers:?}: {response}");
    }
    let followed = send(address, "GET /", &["sec-fetch-site: cross-site"]);
    assert!(followed.contains("frame-ancestors 'none'") && followed.contains("<title>synod"));
    let data = send(address, "GET /store/status", &["accept: text/html"]);
    assert!(data.contains("content-security-policy: sandbox"), "{data}");
    assert!(send(address, "GET /tasks/", &[]).contains("location: ../#/tasks\r\n"));
    let browser = ["accept: text/html", "accept-language: en"];
    assert!(send(address, "GET /kv", &browser).contains("location: ./#/kv\r\n"));
    // Java accepts HTML by default.
    assert!(send(address, "GET /kv", &browser[..1]).contains("\"entries\":[]"));
    let probe = send(address, "GET /healthz", &["host: any.example", "accept-language: en"]);
    assert!(probe.ends_with("ok\n"), "{probe}");
    assert!(send(address, "GET /kv?key=a", &[]).contains("404 Not Found"));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn ui_prints_the_address_of_a_running_node_and_opens_it() {
    let mut cluster = Cluster::start(3).await;
    cluster.kill(1);
    let url = format!("http://{}/\n", cluster.https[1]);
    let (browser, opened) = (cluster.path("browser"), cluster.path("opened"));
    std::fs::write(&browser, format!("#!/bin/sh\necho \"$1\" >> '{}'\n", opened.display()))
        .unwrap();
    std::fs::set_permissions(&browser, std::fs::Permissions::from_mode(0o755)).unwrap();
    for arguments in [&["ui", "--no-open"][..], &["ui"]] {
        let ran = run(cluster.command(arguments).env("BROWSER", &browser));
        assert_eq!((ran.code, &ran.out), (Some(0), &url), "{ran:?}");
        assert!(!ran.err.contains("token"), "a pipe may lead to a log: {ran:?}");
    }
    let read = async || std::fs::read_to_string(&opened).ok().filter(|text| !text.is_empty());
    assert_eq!(until("the browser has run", read).await, url);

    cluster.kill_all();
    assert_eq!(cluster.synod(&["ui", "--no-open"]).code, Some(5));
}

#[test]
#[ignore = "ci: starts real processes"]
fn up_and_ui_print_how_to_log_in_to_a_secure_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let [up, ui, _down] = ["up --secure --nodes 1 --port 0 -d", "ui --no-open", "down"]
        .map(|words| run(synod(dir.path()).args(words.split(' '))));
    assert!(ui.out.starts_with("https://") && ui.err.contains("users password root"), "{ui:?}");
    assert!(up.out.contains(&ui.out) && up.out.contains("users password root"), "{up:?}");
}
