//! Strangers at the ports of Redis, S3, etcd and ZooKeeper, and at the ports beside them.
//!
//! A stranger is a thread with another uid, a request with a proxy's header, or the test itself beside
//! [`Machines`].

use std::fs;

use rustix::process::{Uid, geteuid};
use synod_kv_etcd::client::Client as Etcd;
use synod_kv_etcd::messages::{
    AuthUserAddRequest, MemberAddRequest, MemberRemoveRequest, MoveLeaderRequest, PutRequest,
    SnapshotRequest, StatusRequest,
};
use synod_kv_etcd::{Code, Status};
use synod_net::http::{Request as HttpRequest, Timeouts};
use synod_tls::Connector;
use synod_zookeeper_client::{Error, Options, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cache_clients::resp::Client as Redis;
use crate::cluster::{Cluster, TIMEOUT, three_ports, until};
use crate::etcd_admin::auth;
use crate::s3::{KEYS, S3, sign};
use crate::zookeeper::machines::{Machines, OUTSIDE};
use crate::{redis, zookeeper};

/// A part of every refusal of a stranger.
const WAYS_ON: &str = "SYNOD_INSECURE=true";
const PROXY: (&str, &str) = ("x-forwarded-for", "192.0.2.1");

fn can_change_user() -> bool {
    if !geteuid().is_root() {
        synod_skip::skipped("another user needs root");
    }
    geteuid().is_root()
}

/// Runs `calls` on a thread whose sockets belong to another user.
fn as_other_user(calls: impl AsyncFnOnce() + Send) {
    std::thread::scope(|scope| {
        scope.spawn(|| {
            rustix::thread::set_thread_uid(Uid::from_raw(5556)).unwrap();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(calls());
        });
    });
}

/// Sends bytes, and returns all that arrives until the server closes the connection.
async fn exchange(address: &str, request: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request).await.unwrap();
    let mut answer = Vec::new();
    timeout(TIMEOUT, stream.read_to_end(&mut answer)).await.expect("the server closes").ok();
    String::from_utf8_lossy(&answer).into()
}

async fn http_status(address: &str, path: &str) -> Option<u16> {
    let client =
        synod_net::http::Client::new(Connector::default(), Timeouts::new(TIMEOUT, TIMEOUT));
    Some(client.send(address, &HttpRequest::get(path)).await.ok()?.status().as_u16())
}

async fn put(etcd: &Etcd) -> Result<(), Status> {
    let put = PutRequest { key: "a".into(), value: "1".into(), ..PutRequest::default() };
    etcd.call(&put).await.map(drop)
}

/// Waits until the etcd API at `address` takes a write.
async fn etcd_at(address: &str) -> Etcd {
    until("the etcd API takes a write", async || {
        let etcd = Etcd::connect(address).await.ok()?;
        put(&etcd).await.ok().map(|()| etcd)
    })
    .await
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_proxy_needs_a_login_or_a_key() {
    let services = "services = ['kv', 'etcd', 'fs', 's3']\ns3.listen = '127.0.0.1:0'";
    let cluster = Cluster::start_with(1, &format!("{services}\n{KEYS}")).await;
    let s3 = S3::at(&cluster.https[0]).await;
    s3.eventually("PUT /box").await;
    assert_eq!(s3.send("PUT /box/open 1", &[("x-amz-acl", "public-read")]).await.status, 200);
    let close = ("connection", "close");
    let own = exchange(&s3.address, &sign("GET /box/open", &[close], None)).await;
    assert!(own.starts_with("HTTP/1.1 200"), "{own}");
    let proxied = exchange(&s3.address, &sign("GET /box/open", &[close, PROXY], None)).await;
    assert!(proxied.contains("<Code>AccessDenied") && proxied.contains(WAYS_ON), "{proxied}");
    assert_eq!(s3.send("GET /box/open", &[PROXY]).await.body, "1");

    // Both clients share one connection.
    let own = etcd_at(&cluster.clients[0]).await;
    let proxy = own.clone().with_metadata(PROXY.0, PROXY.1).unwrap();
    let refusal = put(&proxy).await.unwrap_err();
    assert!(refusal.code == Code::PermissionDenied && refusal.message.contains(WAYS_ON));
    let request = "POST /v3/kv/range HTTP/1.0\r\nvia: 1.1 proxy\r\ncontent-length: 2\r\n\r\n{}";
    let answer = exchange(&cluster.clients[0], request.as_bytes()).await;
    assert!(answer.contains(" 403 ") && answer.contains(WAYS_ON), "{answer}");
    auth::enable(&own).await;
    put(&auth::log_in(&proxy, "ann").await).await.unwrap();
}

#[tokio::test]
#[ignore = "ci: needs root, to call as another user"]
async fn another_user_gets_each_protocols_refusal() {
    if !can_change_user() {
        return;
    }
    let [admin, sentinel] = [(); 2].map(|()| format!("127.0.0.1:{}", three_ports()));
    let settings = format!(
        "services = ['kv', 'etcd', 'redis', 'zookeeper']\nredis.listen = '127.0.0.1:0'\n\
         redis.sentinel_address = '{sentinel}'\nzookeeper.listen = '127.0.0.1:0'\n\
         zookeeper.admin_listen = ['{admin}']\n\
         zookeeper.super_users = ['digest:super:D/InIHSb7yEEbrWz8b9l71RjZJU=']"
    );
    let cluster = Cluster::start_with(1, &settings).await;
    let (redis, _) = redis::locate(&cluster, 1).await;
    let keeper = zookeeper::address(&cluster.https[0]).await;
    zookeeper::create(&zookeeper::client(std::slice::from_ref(&keeper)), "/a", b"1", 0).await;
    assert_eq!(http_status(&admin, "/commands/mntr").await, Some(200));
    let node = cluster.clients[0].clone();

    as_other_user(async || {
        for address in [&redis, &sentinel] {
            let answer = exchange(address, b"INFO\r\nQUIT\r\n").await;
            assert!(answer.starts_with("-DENIED ") && answer.contains(WAYS_ON), "{answer}");
        }
        let refusal = put(&Etcd::connect(&node).await.unwrap()).await.unwrap_err();
        assert!(refusal.code == Code::PermissionDenied && refusal.message.contains(WAYS_ON));
        assert_eq!(http_status(&node, "/health").await, Some(200));
        let native = synod_client::status_of(&node, &synod_client::Options::default()).await;
        assert!(
            native.is_err_and(|why| why.is_lasting_denial() && why.to_string().contains(WAYS_ON))
        );

        assert_eq!(zookeeper::word(&keeper, "ruok").await, "imok");
        assert!(zookeeper::word(&keeper, "mntr").await.contains(WAYS_ON));
        assert_eq!(http_status(&admin, "/commands/mntr").await, Some(403));
        // Every secret is a valid digest, so only one that the settings name is a proof.
        for (secret, expected) in [("super:guess", Some(Error::NoAuth)), ("super:test", None)] {
            let logins = vec![("digest".into(), secret.into())];
            let options = Options { logins, ..Options::default() };
            let client = synod_zookeeper_client::Client::new(vec![keeper.clone()], options);
            let read = client.call(&Request::GetData { path: "/a", watch: false }).await;
            assert_eq!(read.err(), expected, "{secret}");
        }
    });
}

#[tokio::test]
#[ignore = "ci: needs root, to call as another user"]
async fn the_password_of_redis_admits_another_user_and_guards_the_other_ports() {
    if !can_change_user() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let password = dir.path().join("password");
    fs::write(&password, "sesame").unwrap();
    for is_insecure in [false, true] {
        let sentinel = format!("127.0.0.1:{}", three_ports());
        let settings = format!(
            "insecure = {is_insecure}\nservices = ['kv', 'etcd', 'redis']\nredis.listen = '127.0.0.1:0'\n\
             redis.sentinel_address = '{sentinel}'\nredis.password_file = {password:?}"
        );
        let cluster = Cluster::start_with(1, &settings).await;
        let (redis, _) = redis::locate(&cluster, 1).await;
        let node = cluster.clients[0].clone();
        etcd_at(&node).await;

        as_other_user(async || {
            let steps = [("GET a", "-NOAUTH ..."), ("AUTH sesame; SET a 1; GET a", "+OK +OK $1 1")];
            Redis::open(&redis).await.expect(&steps).await;
            let ask = "SENTINEL REPLICAS mymaster";
            let steps = [
                (ask, if is_insecure { "*0" } else { "-NOAUTH ..." }),
                ("AUTH sesame; SENTINEL FAILOVER mymaster", "+OK -NOGOODSLAVE ..."),
            ];
            Redis::open(&sentinel).await.expect(&steps).await;
            assert_eq!(http_status(&node, "/backup").await, Some(403));

            // Each of these calls of etcd would lead to the values of Redis.
            let etcd = Etcd::connect(&node).await.unwrap();
            assert_eq!(put(&etcd).await.is_ok(), is_insecure);
            let (mut sender, mut snapshot) = etcd.stream().await.unwrap();
            sender.send(&SnapshotRequest {}).ok();
            let root = AuthUserAddRequest { name: "root".into(), ..Default::default() };
            for refusal in [
                snapshot.next().await.err(),
                etcd.call(&root).await.err(),
                etcd.call(&MemberRemoveRequest { id: 1 }).await.err(),
            ] {
                assert_eq!(refusal.map(|status| status.code), Some(Code::PermissionDenied));
            }
        });
    }
}

/// Starts an `insecure` node of a cluster on these machines.
fn start_node(machines: &mut Machines, id: usize, members: &[usize], settings: &str) {
    let member = |id: &usize| {
        format!(
            "[[node]]\nid = {id}\nclient = '10.9.0.{id}:7101'\npeer = '10.9.0.{id}:7201'\n\
             http = '10.9.0.{id}:7301'\n"
        )
    };
    let members = String::from_iter(members.iter().map(member));
    let file =
        format!("id = {id}\ndir = 'n{id}'\ncluster = '541ab5484aa97e54'\n{settings}\n{members}");
    fs::write(machines.path(&format!("n{id}.toml")), file).unwrap();
    machines.spawn(id, &format!("node --insecure --config n{id}.toml"), "");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_links_of_redis_and_the_export_of_zookeeper_are_only_for_members() {
    let Some(mut machines) = Machines::new().await else { return };
    let password = machines.path("password");
    fs::write(&password, "sesame").unwrap();
    let settings = format!(
        "services = ['kv', 'cache', 'redis', 'zookeeper']\n\
         redis.password_file = {password:?}\ncache.password_file = {password:?}"
    );
    for id in [1, 2] {
        start_node(&mut machines, id, &[1, 2], &settings);
    }

    // One of the two nodes needs a link for each key: to the leader, or to the primary of its shard.
    for address in ["10.9.0.1:7801", "10.9.0.2:7801", "10.9.0.1:7501", "10.9.0.2:7501"] {
        until("the node takes a write", async || {
            TcpStream::connect(address).await.ok()?;
            let answer = exchange(address, b"AUTH sesame\r\nSET a 1\r\nQUIT\r\n").await;
            (answer == "+OK\r\n+OK\r\n+OK\r\n").then_some(())
        })
        .await;
    }
    let link =
        [b"SYNPROXY", &2_u64.to_le_bytes(), &1_u64.to_le_bytes(), &b"DBSIZE\r\nQUIT\r\n"[..]];
    assert_eq!(exchange("10.9.0.1:7201", &link.concat()).await, "");
    machines.logs(&[1], "the caller is the machine 10.9.0.9").await;

    zookeeper::create(&zookeeper::client(&["10.9.0.1:7701".into()]), "/a", b"1", 0).await;
    assert_eq!(http_status("10.9.0.1:7101", "/zookeeper/export").await, Some(403));
    let status = machines.synod(OUTSIDE, "status --json --cluster 10.9.0.1:7101");
    assert!(status.out.contains(r#""insecure":true"#), "{status:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_login_of_etcd_keeps_a_stranger_from_adding_a_member() {
    let Some(mut machines) = Machines::new().await else { return };
    start_node(&mut machines, 1, &[1], "services = ['kv', 'etcd']");
    auth::enable(&etcd_at("10.9.0.1:7101").await).await;
    start_node(&mut machines, 2, &[1, 2], "join = true");
    machines.logs(&[2], "serving").await;

    let add = "members add 10.9.0.2:7101 --cluster 10.9.0.1:7101 --timeout-ms 30000";
    let ran = machines.synod(2, add);
    assert!(ran.code != Some(0) && ran.err.contains("permission denied"), "{ran:?}");
    machines.synod(1, add).expect_code(0);
}

/// Starts a member with etcd's flags, whose `--initial-cluster` has the machines `all`.
fn start_member(machines: &mut Machines, id: usize, all: &[usize], state: &str) {
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_synod"), machines.path("etcd")).ok();
    let all = Vec::from_iter(all.iter().map(|id| format!("m{id}=http://10.9.0.{id}:2380")));
    let flags = format!(
        "--name m{id} --listen-client-urls http://0.0.0.0:2379 --listen-peer-urls http://0.0.0.0:2380 \
         --advertise-client-urls http://10.9.0.{id}:2379 --initial-cluster {} \
         --initial-advertise-peer-urls http://10.9.0.{id}:2380 --initial-cluster-state {state}",
        all.join(",")
    );
    let mut command = machines.command(id, "./etcd");
    machines.start(id, command.args(flags.split(' ')));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn under_etcds_flags_clients_call_from_anywhere_and_only_members_use_the_peer_port() {
    let Some(mut machines) = Machines::new().await else { return };
    for id in [1, 2] {
        start_member(&mut machines, id, &[1, 2], "new");
    }
    let etcd = etcd_at("10.9.0.1:2379").await;
    for path in ["/health", "/metrics"] {
        assert_eq!(http_status("10.9.0.1:2379", path).await, Some(200), "{path}");
    }
    for words in ["status", "kv get a", "backup stolen", "members remove 2"] {
        let ran = machines.synod(3, &format!("{words} --cluster 10.9.0.1:2380"));
        assert!(ran.code != Some(0) && ran.err.contains(WAYS_ON), "{words}: {ran:?}");
        assert!(words != "status" || ran.out.contains("refused: "), "{ran:?}");
    }

    let peer_urls = vec!["http://10.9.0.3:2380".into()];
    etcd.call(&MemberAddRequest { peer_urls, is_learner: false }).await.unwrap();
    start_member(&mut machines, 3, &[1, 2, 3], "existing");
    etcd_at("10.9.0.3:2379").await;
    let get = "kv get a --cluster 10.9.0.1:2380";
    assert_eq!(machines.synod(3, get).out, "1\n");

    // A member's address proves less than the login does.
    auth::enable(&etcd).await;
    let is_closed = || {
        machines
            .synod(3, "kv get a --stale --cluster 10.9.0.1:2380")
            .err
            .contains("protects the keys")
    };
    until("another machine loses the keys", async || is_closed().then_some(())).await;
    machines.synod(1, "backup saved --node 1 --cluster 10.9.0.1:2380").expect_code(0);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn under_etcds_flags_a_member_follows_a_leader_that_joined_while_it_was_down() {
    let Some(mut machines) = Machines::new().await else { return };
    for id in 1..=3 {
        start_member(&mut machines, id, &[1, 2, 3], "new");
    }
    etcd_at("10.9.0.3:2379").await;
    machines.stop(3);
    let others = [etcd_at("10.9.0.1:2379").await, etcd_at("10.9.0.2:2379").await];
    let peer_urls = vec!["http://10.9.0.9:2380".into()];
    let added = others[0].call(&MemberAddRequest { peer_urls, is_learner: false }).await;
    let target_id = added.unwrap().member.unwrap().id;
    start_member(&mut machines, OUTSIDE, &[1, 2, 3, OUTSIDE], "existing");
    let newcomer = etcd_at("10.9.0.9:2379").await;

    until("the new member leads", async || {
        // Only the leader takes the request.
        for member in &others {
            member.call(&MoveLeaderRequest { target_id }).await.ok();
        }
        newcomer.call(&StatusRequest {}).await.ok().filter(|status| status.leader == target_id)
    })
    .await;
    start_member(&mut machines, 3, &[1, 2, 3], "new");
    etcd_at("10.9.0.3:2379").await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_member_without_the_password_guards_the_data_too() {
    let Some(mut machines) = Machines::new().await else { return };
    let password = machines.path("password");
    fs::write(&password, "sesame").unwrap();
    let services = "services = ['kv', 'redis']";
    let guarded = format!("{services}\nredis.password_file = {password:?}");
    let backup_has = async |status| {
        (http_status("10.9.0.2:7301", "/backup").await == Some(status)).then_some(())
    };
    start_node(&mut machines, 1, &[1, 2], &guarded);
    start_node(&mut machines, 2, &[1, 2], services);

    until("node 2 refuses a backup", async || backup_has(403).await).await;
    let answer = exchange("10.9.0.2:7801", b"GET a\r\nQUIT\r\n").await;
    assert!(answer.starts_with("-DENIED ") && answer.contains("data of redis"), "{answer}");

    machines.stop(1);
    start_node(&mut machines, 1, &[1, 2], services);
    until("the guard ends with the last password", async || backup_has(200).await).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn members_that_are_listed_by_a_second_address_call_from_it() {
    let Some(mut machines) = Machines::new().await else { return };
    fs::write(machines.path("node.toml"), "cluster = '1'\nservices = ['kv', 'zookeeper']").unwrap();
    for id in [1, 2] {
        let address = format!("10.9.0.1{id}/24");
        let mut command = machines.command(id, "ip");
        assert!(
            command.args(["address", "add", &address, "dev", "eth0"]).status().unwrap().success()
        );
        let flags = "--config node.toml --hosts 10.9.0.11,10.9.0.12 --insecure";
        machines.spawn(id, &format!("node --dir n{id} --id {id} {flags}"), "");
    }
    let put = || machines.synod(OUTSIDE, "kv put a 1 --cluster 10.9.0.11:7101");
    until("the members take a write", async || (put().code == Some(0)).then_some(())).await;

    // The owner's own command calls from the machine's first address.
    machines.synod(1, "backup saved --node 1 --cluster 10.9.0.11:7101").expect_code(0);
}

#[tokio::test]
#[ignore = "ci: needs root, to call as another user"]
async fn a_task_of_another_user_gets_nothing_through_the_downloads_of_its_agent() {
    if !can_change_user() {
        return;
    }
    let cluster = Cluster::start_with(1, "services = ['kv', 'tasks']").await;
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "put", "k", ""]).code, Some(0));
    let hash_of_nothing = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    let file = format!("http://{}/kv/k#to=got,sha256={hash_of_nothing}", cluster.https[0]);
    let run = ["tasks", "run", "--timeout-ms", "60000", "--wait", "--user", "nobody", "--file"];
    let ran = cluster.synod(&[&run[..], &[&file, "--", "true"]].concat());
    assert!(ran.code != Some(0) && format!("{ran:?}").contains("403"), "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_doctor_gives_a_refused_caller_no_advice_on_recovery() {
    let Some(mut machines) = Machines::new().await else { return };
    start_member(&mut machines, 1, &[1], "new");
    etcd_at("10.9.0.1:2379").await;
    for command in ["doctor", "backup saved"] {
        let ran = machines.synod(2, &format!("{command} --cluster 10.9.0.1:2380"));
        assert!(ran.code == Some(3) && ran.err.contains(WAYS_ON), "{ran:?}");
        assert!(!format!("{ran:?}").contains("recover"), "{ran:?}");
    }
}
