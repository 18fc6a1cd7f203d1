//! The generated test of access: every request of every protocol, by every kind of caller, at the
//! leader and at a follower.
//!
//! `access/table.txt` has the requests, and the callers that each serves. [`coverage`] compares it
//! with the servers' own tables, and [`trial`] sends the requests. This file starts the clusters.

mod caller;
mod coverage;
mod table;
mod trial;

use std::fs;
use std::path::Path;

use synod_tls::{Connector, Files, Tls};

use crate::cache_cluster::FREE_PORTS;
use crate::cluster::{Cluster, STEADY, until};
use crate::s3::Keys;
use crate::secure::joining::Machines;
use caller::Caller;
use table::Protocol;
use trial::{SECRET, Trial};

const SERVICES: [&str; 11] =
    ["kv", "queue", "store", "fs", "s3", "tasks", "jobs", "etcd", "redis", "cache", "zookeeper"];

/// A user of the machine other than the nodes' own.
const OTHER_UID: u32 = 5555;

/// A caller that presents the certificate in `folder`.
fn certified(name: &'static str, folder: &Path) -> Caller {
    let own = Some((folder.join("cert.pem"), folder.join("cert.key")));
    let files = Files { own, ..Files::trusting(folder.join("ca.pem")) };
    Caller::new(name, Connector::new(Tls::client(files).unwrap()))
}

/// The console of a user, who has logged in with `token` at each node.
async fn log_in(browser: &Caller, name: &'static str, token: &str, nodes: &[String]) -> Caller {
    let mut console = Caller { name, ..browser.as_console() };
    let login = format!(r#"POST /console/session {{"token":"{token}"}}"#);
    for node in nodes {
        let cookie = until("the node accepts the token", async || {
            let answer = browser.call(Protocol::Http, node, &login).await;
            Some(answer.split_once("set-cookie: ")?.1.split(';').next()?.to_owned())
        });
        console.cookies.insert(node.clone(), cookie.await);
    }
    console
}

/// The cluster comes from `init` and `join`, because only such a cluster certifies workers.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_secure_cluster_serves_each_caller_by_its_rights() {
    let mut machines = Machines::new();
    // A busy machine would otherwise spend the test on elections.
    machines.variables = vec![
        ("SYNOD_NODE_LOG_ELECTION_TIMEOUT_MIN_MS", "3000"),
        ("SYNOD_NODE_LOG_ELECTION_TIMEOUT_MAX_MS", "4500"),
    ];
    let ticket = machines.init(&format!("--services {}", SERVICES.join(",")));
    machines.join(2, &ticket);
    machines.join(3, &machines.invite(1, ""));
    let nodes = [1, 2, 3].map(|machine| format!("{}:7301", machines.host(machine)));

    let disk = machines.path(1, "disk-of-5");
    fs::create_dir(&disk).unwrap();
    machines.join(4, &machines.invite(1, "--agent"));
    machines.join(5, &format!("{} --disk {}", machines.invite(1, "--storage"), disk.display()));

    let trusting = Tls::client(Files::trusting(machines.path(1, "tls/ca.pem"))).unwrap();
    let stranger = Caller::new("stranger", Connector::new(trusting));
    let agent = certified("agent", &machines.path(4, "tls"));
    let storage = certified("storage", &machines.path(5, "tls"));
    let mut callers = vec![stranger.as_console(), agent.as_console(), storage.as_console()];
    let mut secrets = Vec::new();

    machines.done(1, "roles grant everything admin *");
    for user in ["nobody", "shop", "removed --role everything"] {
        machines.done(1, &format!("users add {user}"));
    }
    for name in ["nobody", "shop", "removed", "root"] {
        let folder = machines.path(1, name);
        let settings =
            machines.done(1, &format!("access credentials {name} --out {}", folder.display()));
        let keys = Vec::from_iter(settings.lines().filter(|line| line.contains("ACCESS_KEY")));
        let token = machines.done(1, &format!("users token {name} console")).trim().to_owned();

        let console = log_in(&stranger, name, &token, &nodes).await;
        let signer = Some(Keys::parse(&keys.join("\n")));
        let mut direct = Caller { keys: signer, ..certified(name, &folder) };
        if name == "removed" {
            // The removal revokes the certificate, which would hide the checks of all other proofs.
            callers.push(certified("revoked", &folder));
            direct.connector = stranger.connector.clone();
            direct.cookies = console.cookies.clone();
            direct.password = Some(token.clone().leak());
        }
        callers.extend([console, direct]);
        if name == "root" {
            secrets.extend([token, keys[1].split_once('=').unwrap().1.to_owned()]);
        }
    }
    machines.done(1, "users remove removed");

    let root = callers.last().unwrap().clone();
    callers.extend([stranger, agent, storage]);
    Trial::new(&nodes, root, callers, secrets).await.run().await;
}

/// Starts three nodes without TLS. Returns them, and their own user with the keys of S3.
async fn start_plain(settings: &str) -> (Cluster, Caller) {
    let settings = format!(
        "services = {SERVICES:?}\n{settings}\n{FREE_PORTS}
        redis.listen = '127.0.0.1:0'\nredis.sentinel_listen = '127.0.0.1:0'
        zookeeper.listen = '127.0.0.1:0'\nzookeeper.words = ['*']
        s3.listen = '127.0.0.1:0'\ns3.access_key = 'owner'\ns3.secret_key = '{SECRET}'\n{STEADY}"
    );
    let keys = Some(Keys::parse(&format!("id=owner\nsecret={SECRET}")));
    let owner = Caller { keys, ..Caller::new("owner", Connector::default()) };
    (Cluster::start_with(3, &settings).await, owner)
}

/// A proxy of the nodes' own user, and another user of the machine, each also as the console.
fn strangers(proxy: &'static str, local: &'static str) -> Vec<Caller> {
    let mut callers = vec![Caller { is_proxy: true, ..Caller::new(proxy, Connector::default()) }];
    if cfg!(target_os = "linux") && rustix::process::geteuid().is_root() {
        callers.push(Caller { uid: Some(OTHER_UID), ..Caller::new(local, Connector::default()) });
    } else {
        synod_skip::skipped("the calls of another user need root on Linux");
    }
    callers.into_iter().flat_map(|caller| [caller.as_console(), caller]).collect()
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_cluster_without_tls_serves_only_its_own_user() {
    let (cluster, owner) = start_plain("").await;
    let mut callers = strangers("proxy", "local");
    callers.extend([owner.as_console(), owner.clone()]);
    Trial::new(&cluster.https, owner, callers, Vec::new()).await.run().await;
}

/// The table enables etcd's login.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_insecure_cluster_gives_a_stranger_nothing_that_a_login_guards() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, SECRET).unwrap();
    let path = file.path().display();
    let settings =
        format!("insecure = true\nredis.password_file = '{path}'\ncache.password_file = '{path}'");

    let (cluster, owner) = start_plain(&settings).await;
    let owner = Caller { password: Some(SECRET), ..owner };
    let callers = strangers("visitor", "visitor");
    Trial::new(&cluster.https, owner, callers, Vec::new()).await.run().await;
}
