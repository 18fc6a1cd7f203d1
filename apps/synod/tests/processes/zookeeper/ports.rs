//! The ports for clients: where they are listed, how they move, and what they accept.

use std::path::Path;
use std::process::Command;

use serde_json::Value;
use synod_zookeeper_client::{Client, Request};
use tokio::net::TcpStream;

use super::ensemble::{Ensemble, Program};
use super::{SERVICE, addresses, ask, client, create, read, word};
use crate::cluster::{Cluster, run, three_ports, until};

async fn config(client: &Client) -> String {
    let (data, stat) = read(client, "/zookeeper/config").await.unwrap();
    assert_eq!(stat.data_length as usize, data.len());
    String::from_utf8(data).unwrap()
}

#[tokio::test]
async fn only_our_commands_find_the_addresses_of_a_cluster_of_nodes() {
    let cluster = Cluster::start_with(2, SERVICE).await;
    let servers = addresses(&cluster).await;
    let client = client(&servers);
    let listed = until("both are listed", async || {
        Some(config(&client).await).filter(|text| text.lines().count() == 3)
    })
    .await;
    assert!(!listed.contains(';'), "{listed}");
    until("one node knows all addresses", async || {
        let status =
            synod_zookeeper_client::status(&cluster.https[..1], &Default::default()).await.ok()?;
        (synod_zookeeper_client::servers_in(&status) == servers).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_single_server_is_listed_only_if_it_may_not_be_standalone() {
    for is_standalone in [true, false] {
        let mut ensemble = Ensemble::new(1);
        ensemble
            .configure(1, &format!("standaloneEnabled={is_standalone}\n{}", ensemble.lines([1])));
        ensemble.start(1, Program::Synod);
        let client = client(&[ensemble.address(1)]);
        let is_published = async || {
            read(&client, "/zookeeper/config").await.ok().filter(|(_, stat)| stat.mzxid > 0)
        };
        until("the list is published", is_published).await;
        let expected = Some(ensemble.line(1, "participant")).filter(|_| !is_standalone);
        assert_eq!(config(&client).await.lines().next(), expected.as_deref());
    }
}

#[tokio::test]
async fn reconfig_moves_the_port_and_a_restart_keeps_it() {
    let mut ensemble = Ensemble::new(1);
    let lines = "reconfigEnabled=true\nstandaloneEnabled=false\nskipACL=yes\n";
    ensemble.configure(1, &format!("{lines}{}", ensemble.lines([1])));
    ensemble.start(1, Program::Synod);
    let (old, new) = (ensemble.address(1), format!("127.0.0.1:{}", three_ports()));
    let operator = client(std::slice::from_ref(&old));
    let joining = ensemble.line(1, "participant").replace(&old, &new);
    let change = Request::Reconfig { joining: &joining, leaving: "", members: "", version: -1 };
    until("the line is changed", async || operator.call(&change).await.ok()).await;

    let has_moved = async || {
        let is_served = word(&new, "srvr").await.contains("Mode:");
        (is_served && TcpStream::connect(&old).await.is_err()).then_some(())
    };
    until("the port has moved", has_moved).await;
    create(&operator, "/over-the-old-connection", b"", 0).await;
    ensemble.kill(1);
    ensemble.start(1, Program::Synod);
    until("the port has moved again", has_moved).await;

    let joining = format!("server.1=127.0.0.1:1:2;{new}");
    let change = Request::Reconfig { joining: &joining, leaving: "", members: "", version: -1 };
    let operator = client(std::slice::from_ref(&new));
    until("the other ports are changed", async || operator.call(&change).await.ok()).await;
    let log = || std::fs::read_to_string(ensemble.path("log")).unwrap();
    until("the server asks for a restart", async || log().contains("move only when").then_some(()))
        .await;
}

#[tokio::test]
async fn a_node_of_the_largest_size_is_written_at_every_server_and_survives_a_restart() {
    let mut ensemble = Ensemble::new(2);
    ensemble.flags = "-Djute.maxbuffer=6291456".into();
    for server in 1..=2 {
        ensemble.configure(server, &ensemble.lines(1..=2));
        ensemble.start(server, Program::Synod);
    }
    let data = vec![b'x'; 6_290_000];
    for server in 1..=2 {
        create(&client(&[ensemble.address(server)]), &format!("/{server}"), &data, 0).await;
    }
    ensemble.kill(1);
    ensemble.start(1, Program::Synod);
    assert!(read(&client(&[ensemble.address(1)]), "/2").await.unwrap().0 == data);
}

#[tokio::test]
async fn the_admin_server_answers_the_usual_commands() {
    let admin = format!("127.0.0.1:{}", three_ports());
    let lines = format!("4lw.commands.whitelist=wchp\nsynod.zookeeper.admin_listen=[\"{admin}\"]");
    let server = Ensemble::standalone(Program::Synod, "", &lines).await;
    let client = client(&[server.address(1)]);
    ask(&client, &Request::Exists { path: "/", watch: true }).await.unwrap();

    let session = client.session().to_string();
    for (name, field, expected) in [
        ("stat", "/command", "\"stats\""),
        ("stat", "/server_stats/server_state", "\"standalone\""),
        ("stat", "/connections/0/session_id", &session),
        ("srvr", "/error", "null"),
        ("conf", "/server_id", "1"),
        ("leader", "/leader_id", "1"),
        ("wchs", "/num_total_watches", "1"),
        ("wchp", "/path_to_session_ids/~1/0", &session),
        ("dump", "/error", "\"dump is not in 4lw.commands.whitelist\""),
    ] {
        let response = crate::serving::get(&admin, &format!("/commands/{name}"));
        let body: Value = serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
        assert_eq!(body.pointer(field).map(Value::to_string).as_deref(), Some(expected), "{body}");
    }
}

#[test]
fn curator_on_another_host_keeps_its_chroot_and_its_servers() {
    if !Path::new("/usr/share/java/curator-framework.jar").exists() {
        return synod_skip::skipped("Debian's package libcurator-recipes-java is not installed");
    }
    let link = ["--net", "ip", "link", "add", "name", "near", "type", "veth"];
    if !Command::new("unshare").args(link).status().is_ok_and(|status| status.success()) {
        return synod_skip::skipped("a second host needs network namespaces");
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../benches/zookeeper/curator-elsewhere");
    let ran = run(Command::new(script).arg(env!("CARGO_BIN_EXE_synod")));
    assert_eq!(ran.code, Some(0), "{ran:?}");
}
