//! The ports: where they are listed, how they move, and what they accept.

use std::net::TcpListener;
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
#[ignore = "ci: starts real processes"]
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
        (status.addresses() == servers).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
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
#[ignore = "ci: starts real processes"]
async fn reconfig_moves_the_port_and_a_restart_keeps_it() {
    let mut ensemble = Ensemble::new(1);
    ensemble.configure(1, &format!("{RECONFIG}{}", ensemble.lines([1])));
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
}

const RECONFIG: &str = "reconfigEnabled=true\nstandaloneEnabled=false\nskipACL=yes\n";

/// A server's line with the quorum port `port`, and the election port after it.
fn line_at(ensemble: &Ensemble, server: usize, port: u16) -> String {
    format!("server.{server}=127.0.0.1:{port}:{};{}", port + 1, ensemble.address(server))
}

async fn reconfigure(ensemble: &Ensemble, joining: &str) {
    let operator = client(&[ensemble.address(1)]);
    let change = Request::Reconfig { joining, leaving: "", members: "", version: -1 };
    until("the lines are changed", async || operator.call(&change).await.ok()).await;
}

/// Waits until a server has the ports of [`line_at`], and serves `/a`.
async fn serves_at(ensemble: &Ensemble, server: usize, port: u16) {
    for port in [port, port + 1] {
        until("the new port is open", async || TcpStream::connect(("127.0.0.1", port)).await.ok())
            .await;
    }
    ensemble.wait_for(server, "leader follower standalone").await;
    assert_eq!(read(&client(&[ensemble.address(server)]), "/a").await.unwrap().0, b"v");
}

#[tokio::test]
#[ignore = "long: waits for sessions and ports to move"]
async fn reconfig_moves_the_ports_between_all_servers_at_once() {
    let mut ensemble = Ensemble::new(3);
    for server in 1..=3 {
        ensemble.configure(server, &format!("{RECONFIG}{}", ensemble.lines(1..=3)));
        ensemble.start(server, Program::Synod);
    }
    for server in 1..=3 {
        ensemble.wait_for(server, "leader follower").await;
    }
    create(&client(&[ensemble.address(1)]), "/a", b"v", 0).await;

    // In the second round, server 3 is down, and its file and its log know none of the new ports.
    let mut moved = Vec::new();
    for is_third_down in [false, true] {
        if is_third_down {
            ensemble.kill(3);
        }
        moved = Vec::from_iter((1..=3).map(|server| (server, three_ports())));
        let lines = moved.iter().map(|(server, port)| line_at(&ensemble, *server, *port));
        reconfigure(&ensemble, &Vec::from_iter(lines).join(",")).await;
        for (server, port) in &moved {
            if is_third_down && *server == 3 {
                ensemble.start(3, Program::Synod);
            }
            serves_at(&ensemble, *server, *port).await;
        }
    }
    assert!(TcpStream::connect(ensemble.election_address(1)).await.is_err());
    let report = ensemble.is_diagnosed(1, "ok       members").await;
    assert!(!report.contains("cannot be reached"), "{report}");

    // The files still have the first ports. A server that has lost its log finds the others too.
    (1..=3).for_each(|server| ensemble.kill(server));
    std::fs::remove_dir_all(ensemble.data(3).join("synod")).unwrap();
    (1..=3).for_each(|server| ensemble.start(server, Program::Synod));
    for (server, port) in moved {
        serves_at(&ensemble, server, port).await;
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_server_moves_after_an_upgrade_has_removed_its_program() {
    let mut ensemble = Ensemble::new(1);
    ensemble.configure(1, &format!("{RECONFIG}{}", ensemble.lines([1])));
    let program = ensemble.start_copy(1);
    create(&client(&[ensemble.address(1)]), "/a", b"v", 0).await;

    std::fs::remove_file(program).unwrap();
    let port = three_ports();
    reconfigure(&ensemble, &line_at(&ensemble, 1, port)).await;
    serves_at(&ensemble, 1, port).await;
}

#[tokio::test]
#[ignore = "long: waits for sessions and ports to move"]
async fn a_server_moves_to_the_ports_of_a_removed_one() {
    let mut ensemble = Ensemble::new(3);
    let port = three_ports();
    let lines = format!("{RECONFIG}{}\n{}", ensemble.lines(1..=2), line_at(&ensemble, 3, port));
    for server in 1..=2 {
        ensemble.configure(server, &lines);
        ensemble.start(server, Program::Synod);
    }
    let operator = client(&[ensemble.address(1)]);
    create(&operator, "/a", b"v", 0).await;

    let remove = Request::Reconfig { joining: "", leaving: "3", members: "", version: -1 };
    until("server 3 is removed", async || operator.call(&remove).await.ok()).await;
    reconfigure(&ensemble, &line_at(&ensemble, 2, port)).await;
    serves_at(&ensemble, 2, port).await;
    ensemble.kill(1);
    ensemble.start(1, Program::Synod);
    ensemble.wait_for(1, "leader follower").await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_server_that_cannot_move_keeps_serving_and_says_why() {
    let mut ensemble = Ensemble::new(1);
    let lines = format!("{RECONFIG}{}", ensemble.lines([1]));
    ensemble.configure(1, &lines);
    ensemble.start(1, Program::Synod);
    create(&client(&[ensemble.address(1)]), "/a", b"v", 0).await;

    let port = three_ports();
    let in_the_way = TcpListener::bind(("127.0.0.1", port)).unwrap();
    reconfigure(&ensemble, &line_at(&ensemble, 1, port)).await;
    ensemble.is_diagnosed(1, &format!("cannot listen on 127.0.0.1:{port}")).await;

    ensemble.configure(1, &format!("{lines}clientPortt=1"));
    drop(in_the_way);
    ensemble.is_logged("it would not start again").await;
    ensemble.configure(1, &lines);
    serves_at(&ensemble, 1, port).await;

    // A port that was taken while the server was down does not prevent its start.
    ensemble.kill(1);
    let _in_the_way = TcpListener::bind(("127.0.0.1", port)).unwrap();
    ensemble.start(1, Program::Synod);
    ensemble.wait_for(1, "leader standalone").await;
    ensemble.is_logged("starts at earlier ports").await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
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
#[ignore = "ci: starts real processes"]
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
#[ignore = "long: waits for sessions and ports to move"]
fn curator_on_another_host_keeps_its_chroot_and_its_servers() {
    if !Path::new("/usr/share/java/curator-framework.jar").exists() {
        return synod_skip::skipped("Debian's package libcurator-recipes-java is not installed");
    }
    let link = ["--net", "ip", "link", "add", "name", "near", "type", "veth"];
    if !Command::new("unshare").args(link).status().is_ok_and(|status| status.success()) {
        return synod_skip::skipped("a second host needs network namespaces");
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/zookeeper/curator-elsewhere");
    run(Command::new(script).arg(env!("CARGO_BIN_EXE_synod"))).expect_code(0);
}
