//! Sentinel's discovery of the durable mode's leader.

use std::net::TcpListener;

use serde_json::Value;
use synod_engines::EngineName;
use synod_network::LinkState;

use super::{connect, http_get, locate, start};
use crate::cache_clients::resp::Client;
use crate::cluster::{Cluster, STEADY, until};
use crate::secure::Secure;

/// An address as the reply to `GET-MASTER-ADDR-BY-NAME`.
fn as_reply(address: &str) -> String {
    let (host, port) = address.rsplit_once(':').unwrap();
    format!("*2 ${} {host} ${} {port}", host.len(), port.len())
}

fn sentinel_address(status: &str) -> Option<String> {
    let status: Value = serde_json::from_str(status.split_once("\r\n\r\n")?.1).ok()?;
    Some(status["sentinel_address"].as_str()?.into())
}

async fn sentinel(cluster: &Cluster, node: usize) -> Client {
    let address = until("the sentinel listens", async || {
        sentinel_address(&http_get(&cluster.https[node - 1], "/redis/status").await?)
    });
    Client::open(&address.await).await
}

/// Waits until the reply to a command is right.
async fn until_reply(client: &mut Client, command: &str, is_right: impl Fn(&str) -> bool) {
    let what = format!("{command} has the expected reply");
    until(&what, async || is_right(&client.send(command).await).then_some(())).await;
}

/// Waits for a switch away from `old`, and returns the new address.
async fn next_master(listener: &mut Client, old: &str) -> String {
    loop {
        let message = listener.receive().await;
        let [_, _, _, _, "+switch-master", _, "jobs", old_host, old_port, host, port] =
            Vec::from_iter(message.split(' '))[..]
        else {
            panic!("no switch: {message}")
        };
        if format!("{old_host}:{old_port}") == old && (host, port) != (old_host, old_port) {
            return format!("{host}:{port}");
        }
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn sentinels_follow_a_handover_and_a_partition() {
    let settings = "insecure = true\nservices = ['kv', 'redis']\nredis.listen = '0.0.0.0:0'\nredis.master_name = 'jobs'";
    let cluster = Cluster::start_in_network(EngineName::Raft, 3, settings).await;
    let (mut addresses, mut sentinels) = (Vec::new(), Vec::new());
    for node in 1..=3 {
        addresses.push(locate(&cluster, node).await.0);
        sentinels.push(sentinel(&cluster, node).await);
    }
    let ask = "SENTINEL GET-MASTER-ADDR-BY-NAME jobs";
    let first = until("the sentinels name the leader, and know the others", async || {
        let leader = locate(&cluster, 1).await.1;
        for sentinel in &mut sentinels {
            let master = sentinel.send("SENTINEL MASTER jobs").await;
            master.contains("num-slaves $1 2 $19 num-other-sentinels $1 2").then_some(())?;
            (sentinel.send(ask).await == as_reply(&addresses[leader - 1])).then_some(())?;
        }
        Some(leader)
    })
    .await;

    // A follower's sentinel passes the request on.
    let mut listener = sentinel(&cluster, first % 3 + 1).await;
    listener.expect(&[("SUBSCRIBE +switch-master", "*3 $9 subscribe $14 +switch-master :1")]).await;
    until_reply(&mut sentinels[first % 3], "SENTINEL FAILOVER jobs", |reply| reply == "+OK").await;
    let second = next_master(&mut listener, &addresses[first - 1]).await;
    // The first leader may win again. Its sentinel reports that only if it has seen the second.
    until_reply(&mut sentinels[first - 1], ask, |reply| reply == as_reply(&second)).await;
    let second = 1 + addresses.iter().position(|address| *address == second).unwrap();

    // The others name a new leader. The old one names none, and calls itself no master.
    let mut listener = sentinel(&cluster, first).await;
    listener.send("SUBSCRIBE +switch-master").await;
    let mut stranded = connect(&cluster, second).await;
    cluster.network().isolate(second, &[1, 2, 3], LinkState::Hangs);
    let cut_off = as_reply(&addresses[second - 1]);
    until_reply(&mut sentinels[first - 1], ask, |reply| reply != "*-1" && reply != cut_off).await;
    until_reply(&mut stranded, "INFO replication", |info| info.contains("role:slave")).await;
    assert_eq!(stranded.info("master_link_status").await, "down");
    sentinels[second - 1]
        .expect(&[
            (ask, "*-1"),
            ("SENTINEL MASTERS", "*0"),
            ("SENTINEL MASTER jobs; SENTINEL FAILOVER jobs", "-IDONTKNOW ... -IDONTKNOW ..."),
            ("SENTINEL CKQUORUM jobs", "-NOQUORUM ..."),
        ])
        .await;
    assert!(listener.receive().await.contains("+switch-master"));
    until_reply(&mut sentinels[first - 1], "SENTINEL REPLICAS jobs", |replicas| {
        replicas.starts_with("*2 ") && replicas.matches("s_down,slave,disconnected").count() == 1
    })
    .await;

    cluster.network().heal();
    until_reply(&mut sentinels[second - 1], "SENTINEL CKQUORUM jobs", |reply| {
        reply.starts_with("+OK 3 usable")
    })
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn anyone_may_discover_and_nobody_may_forge_an_event() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("password"), "sesame").unwrap();
    let settings = format!(
        "services = ['kv', 'redis']\nredis.password_file = {:?}\nredis.address = '0.0.0.0:{}'\n\
         redis.sentinel_listen = '127.0.0.1:0'\ninsecure = true",
        dir.path().join("password"),
        crate::cluster::three_ports()
    );
    let cluster = Cluster::start_with(1, &settings).await;
    let announced = locate(&cluster, 1).await.0.replace("0.0.0.0", "127.0.0.1");
    let mut client = sentinel(&cluster, 1).await;
    let ask = "SENTINEL get-primary-addr-by-name mymaster";
    until_reply(&mut client, ask, |reply| reply == as_reply(&announced)).await;
    assert_eq!(client.info("redis_mode").await, "sentinel");
    client
        .expect(&[
            ("ROLE; PING", "*2 $8 sentinel *1 $8 mymaster +PONG"),
            ("SENTINEL SLAVES mymaster; SENTINEL SENTINELS mymaster", "*0 *0"),
            ("SENTINEL GET-MASTER-ADDR-BY-NAME other", "*-1"),
            ("SENTINEL MASTER other", "-ERR No such master with that name"),
            ("SENTINEL; SENTINEL MASTER", "-ERR wrong number ... -ERR wrong number ..."),
            ("SENTINEL SET mymaster quorum 1", "-ERR SENTINEL SET is not supported..."),
            ("SENTINEL DEBUG", "-ERR unknown subcommand 'DEBUG'..."),
            ("SENTINEL FAILOVER mymaster; CLIENT KILL TYPE pubsub", "-NOAUTH ... -NOAUTH ..."),
            ("AUTH wrong; AUTH sesame", "-WRONGPASS ... +OK"),
            ("SENTINEL FAILOVER mymaster", "-NOGOODSLAVE ..."),
            (
                "PUBLISH +switch-master x; GET a",
                "-ERR unknown command ... -ERR unknown command ...",
            ),
            (&format!("SUBSCRIBE {}", "x".repeat(65)), "-ERR too many or too long ..."),
            ("PSUBSCRIBE *", "*3 $10 psubscribe $1 * :1"),
        ])
        .await;

    let mut user = Client::open(&announced).await;
    user.expect(&[
        ("AUTH sesame; PUBLISH +switch-master x", "+OK :0"),
        ("SENTINEL MASTERS", "-ERR unknown command 'SENTINEL': Sentinel has a port of its own..."),
    ])
    .await;
    client.expect(&[("PING", "*2 $4 pong $0")]).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_sentinel_can_have_its_own_password_and_waits_for_its_port() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("password"), "watch").unwrap();
    let address = format!("127.0.0.1:{}", crate::cluster::three_ports());
    let occupant = TcpListener::bind(&address).unwrap();
    let settings = format!(
        "redis.sentinel_password_file = {:?}\nredis.sentinel_address = '{address}'",
        dir.path().join("password")
    );
    let cluster = start(1, &settings).await;
    connect(&cluster, 1).await.expect(&[("SET a 1", "+OK")]).await;
    let is_reported = || cluster.synod(&["doctor"]).out.contains("does not answer as a sentinel");
    until("doctor names the port", async || is_reported().then_some(())).await;

    drop(occupant);
    let steps = [
        ("SENTINEL MASTERS; SUBSCRIBE +sdown; INFO", "-NOAUTH ... -NOAUTH ... -NOAUTH ..."),
        ("AUTH watch; SENTINEL REPLICAS mymaster", "+OK *0"),
    ];
    sentinel(&cluster, 1).await.expect(&steps).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn only_an_administrator_of_a_secure_cluster_moves_the_leader() {
    let settings = format!("services = ['kv', 'redis']\nredis.listen = '127.0.0.1:0'\n{STEADY}");
    let secure = Secure::start_with(2, &settings).await;
    secure.done("roles grant app admin redis");
    secure.done("users add ann --role app");
    let address = until("the sentinel listens", async || {
        sentinel_address(&secure.http(&secure.user("root"), "GET /redis/status", "").await.1)
    })
    .await;

    let (failover, ask) =
        ("SENTINEL FAILOVER mymaster", "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster");
    Client::open(&address).await.expect(&[("PING", "-ERR this port speaks TLS only...")]).await;
    let mut stranger = Client::open_with(&secure.anonymous(), &address).await;
    for command in [ask, failover, "INFO", "SUBSCRIBE +switch-master"] {
        stranger.expect(&[(command, "-NOAUTH ...")]).await;
    }
    let mut ann = Client::open_with(&secure.user("ann"), &address).await;
    until_reply(&mut ann, ask, |reply| reply.starts_with("*2 ")).await;
    ann.expect(&[(failover, "-NOPERM ... lacks admin on all of cluster")]).await;

    let old = ann.send(ask).await;
    let mut root = Client::open_with(&secure.user("root"), &address).await;
    until_reply(&mut root, failover, |reply| reply == "+OK").await;
    until_reply(&mut ann, ask, |reply| reply.starts_with("*2 ") && reply != old).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_added_member_is_listed_and_its_other_name_is_reported() {
    let settings = "redis.follower_role = 'replica'";
    let mut cluster = start(1, settings).await;
    let node = cluster.join_with(&format!(
        "services = ['kv', 'redis']\nredis.listen = '127.0.0.1:0'\nredis.master_name = 'other'\n{settings}"
    ));
    cluster.synod_with_long_timeout(&["members", "add", &cluster.clients[node - 1]]).expect_code(0);
    let (leader, follower) = (locate(&cluster, 1).await.0, locate(&cluster, node).await.0);
    let mut first = sentinel(&cluster, 1).await;
    until_reply(&mut first, "SENTINEL REPLICAS mymaster", |list| list.contains(&follower)).await;

    let mut replica = Client::open(&follower).await;
    let role =
        format!("*5 $5 slave $9 127.0.0.1 :{} $9 connected :", &leader["127.0.0.1:".len()..]);
    until_reply(&mut replica, "ROLE", |reply| reply.starts_with(&role)).await;
    replica.expect(&[("SET a 1", "+OK")]).await;
    assert_eq!(connect(&cluster, 1).await.info("role").await, "master");
    let is_reported = || cluster.synod(&["doctor"]).out.contains("calls the master \"other\"");
    until("doctor names the difference", async || is_reported().then_some(())).await;
}
