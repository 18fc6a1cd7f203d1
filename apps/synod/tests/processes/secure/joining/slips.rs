//! An operator's slips with `init` and `join`.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::Stdio;

use super::*;

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_busy_port_of_a_service_is_found_before_anything_is_recorded() {
    let machines = Machines::new();
    let refuses = |machine, words: &str| {
        let _busy = TcpListener::bind(format!("{}:7701", machines.host(machine))).unwrap();
        let ran = machines.on(machine, &format!("{words} {}", machines.flags(machine)));
        assert!(ran.err.contains(":7701") && ran.err.contains("nothing was changed"), "{ran:?}");
        assert!(!machines.path(machine, "").exists());
    };
    refuses(1, "init --services zookeeper");
    let ticket = machines.init("--services zookeeper");
    refuses(2, &format!("join {ticket}"));
    assert_eq!(machines.holders(1), ["node-1"]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_unusable_data_directory_is_found_before_anything_is_recorded() {
    let machines = Machines::new();
    let ticket = machines.init("--services kv");
    fs::create_dir_all(machines.path(2, "")).unwrap();
    fs::write(machines.path(2, "data"), "a file").unwrap();
    let ran = machines.on(2, &format!("join {ticket} {}", machines.flags(2)));
    assert!(ran.code == Some(2) && ran.err.contains("name another --dir"), "{ran:?}");
    assert_eq!(machines.holders(1), ["node-1"]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_member_without_its_data_comes_back_only_on_request() {
    let machines = Machines::new();
    let ticket = machines.init("--services kv");
    for machine in [2, 3] {
        machines.join(machine, &ticket);
    }
    machines.done(1, "kv put greeting hello");
    machines.kill(3).await;
    fs::remove_dir_all(machines.path(3, "data")).unwrap();

    let ran = machines.on(3, &format!("join {}", machines.flags(3)));
    assert!(ran.code == Some(2) && ran.err.contains("synod join --replace 3"), "{ran:?}");
    assert!(!machines.path(3, "data").exists());
    assert!(machines.join(3, "--replace 3").contains("The cluster has 3 voters"));

    machines.kill(1).await;
    machines.wait_for(3, "kv get greeting", "hello").await;
}

#[tokio::test]
#[ignore = "long: waits for the end of the command's timeout of a minute"]
async fn a_member_in_the_foreground_waits_for_its_majority() {
    let machines = Machines::new();
    let ticket = machines.init("--services kv");
    for machine in [2, 3] {
        machines.join(machine, &ticket);
    }
    for machine in [1, 2, 3] {
        machines.kill(machine).await;
    }

    let mut command =
        machines.command(3, &format!("join {}", machines.flags(3).replace("--detach", "")));
    let mut alone = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(alone.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains("the node keeps running")));
    std::thread::spawn(move || lines.count());

    assert!(machines.join(2, "").contains("The cluster has 3 voters"));
    machines.kill(3).await;
    alone.wait().unwrap();
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_forgotten_trial_on_a_member_takes_no_command() {
    let machines = Machines::new();
    machines.init("--services kv");
    let started = machines.done(1, "up --nodes 1 --port 0 --detach");
    let refused = machines.on(1, "kv put key value");
    machines.done(1, "down --dir synod-data");

    assert!(started.contains("--cluster"), "{started}");
    let files = ["synod-data/cluster.toml", "tls/cluster.toml"];
    let is_listed = files.iter().all(|file| refused.err.contains(file));
    assert!(refused.code == Some(2) && is_listed, "{refused:?}");

    fs::remove_dir_all(machines.dir.path().join("synod-data")).unwrap();
    machines.done(1, "kv put key value");
}
