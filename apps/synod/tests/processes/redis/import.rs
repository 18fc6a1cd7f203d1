//! `synod redis import` and `export`, with real servers that `.ci/peers` installs.
//! `tests/redis/move-data` compares random data with code of its own.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use synod_io::process::KillOnDrop;
use tempfile::TempDir;

use super::{Client, connect, locate, start};
use crate::cluster::{Cluster, Ran, three_ports, until};

const VALKEY: &str = "SYNOD_TEST_VALKEY_CLI";
const REDIS_8: &str = "SYNOD_TEST_REDIS_8";
const DEBIAN_REDIS: &str = "SYNOD_TEST_REDIS_DEBIAN";

const EVERY_TYPE: &str = "SELECT 7; SET text v EX 1000; RPUSH list a 1; SADD set 5; HSET hash f v; ZADD sorted 1.5 a; \
    PFADD seen a b; XADD stream 1-1 f v; XADD stream 2-1 f w; XGROUP CREATE stream g 0; XREADGROUP GROUP g me STREAMS stream >";
const READS: &str = "SELECT 7; DBSIZE; GET text; PEXPIRETIME text; LRANGE list 0 -1; SMEMBERS set; HGETALL hash; \
    ZRANGE sorted 0 -1 WITHSCORES; PFCOUNT seen; XRANGE stream - +; XPENDING stream g";

struct Peer {
    address: String,
    client: Client,
    _process: KillOnDrop,
    _folder: TempDir,
}

impl Peer {
    /// Starts the server that a variable names. Returns `None` if the test is skipped.
    async fn start(variable: &str, flags: &[&str]) -> Option<Self> {
        let mut program = PathBuf::from(std::env::var_os(variable).unwrap_or_default());
        if variable == VALKEY {
            program.set_file_name("valkey-server");
        }
        let (port, folder) = (three_ports().to_string(), TempDir::new().unwrap());
        let mut command = Command::new(program);
        command.args(["--bind", "127.0.0.1", "--port", &port, "--save", ""]).args(flags);
        let Ok(process) =
            command.current_dir(&folder).stdout(Stdio::null()).spawn().map(KillOnDrop)
        else {
            synod_skip::skipped(&format!("the server that {variable} names is not installed"));
            return None;
        };
        let address = format!("127.0.0.1:{port}");
        until("the peer listens", async || std::net::TcpStream::connect(&address).ok()).await;
        Some(Self {
            client: Client::open(&address).await,
            address,
            _process: process,
            _folder: folder,
        })
    }
}

/// Runs words such as `import --check`, and checks the exit code and the output.
#[track_caller]
fn expect(cluster: &Cluster, server: &str, words: &str, code: i32, parts: &[&str]) -> Ran {
    let url = format!("redis://{server}");
    let command = if words.contains("--sharded") { "cache" } else { "redis" };
    let arguments = [command].into_iter().chain(words.split(' ')).chain([&url[..]]);
    let ran = cluster.synod_with_long_timeout(&Vec::from_iter(arguments));
    assert_eq!(ran.code, Some(code), "{words}: {ran:?}");
    for part in parts {
        assert!(
            ran.out.contains(part) || ran.err.contains(part),
            "{words} lacks {part:?}: {ran:?}"
        );
    }
    ran
}

#[tokio::test]
#[ignore = "ci: needs Redis and Valkey"]
async fn every_type_comes_in_and_goes_back_in_the_version_of_the_target() {
    let cluster = start(1, "").await;
    let mut ours = connect(&cluster, 1).await;
    let many = String::from_iter((0..5_000).map(|index| format!(" key{index} {index}")));
    for variable in [VALKEY, REDIS_8, DEBIAN_REDIS] {
        let Some(mut peer) = Peer::start(variable, &[]).await else { return };
        peer.client.send(&format!("MSET{many}; {EVERY_TYPE}")).await;
        let original = peer.client.send(READS).await;

        let summary = ["copy: copied 5007 keys", "compare: 5007 keys equal, 0 different"];
        expect(&cluster, &peer.address, "import", 0, &summary);
        assert_eq!(ours.send("GET text; GET key4999").await, "$-1 $4 4999");
        expect(&cluster, &peer.address, "import", 3, &["Use --replace"]);
        expect(&cluster, &peer.address, "export", 3, &["Use --replace"]);

        peer.client.send("FLUSHALL").await;
        expect(&cluster, &peer.address, "export", 0, &summary);
        assert_eq!(peer.client.send(READS).await, original, "{variable}");
        ours.send("FLUSHALL").await;
    }
}

#[tokio::test]
#[ignore = "ci: needs valkey-server"]
async fn keys_of_a_rehearsal_are_reported_and_deleted_on_request() {
    let Some(mut peer) = Peer::start(VALKEY, &[]).await else { return };
    let (cluster, server) = (start(1, "").await, &peer.address);
    let mut ours = connect(&cluster, 1).await;
    peer.client.send("MSET kept 1 session in; SELECT 2; RPUSH queue job").await;
    expect(&cluster, server, "import --live", 0, &[]);
    peer.client.send("LPOP queue; SELECT 0; DEL session; SET kept 2").await;

    let surplus =
        ["2 keys only in the target", "\"session\" in database 0", "\"queue\" in database 2"];
    expect(&cluster, server, "import --replace", 0, &surplus);
    expect(&cluster, server, "import --compare", 1, &surplus);
    expect(&cluster, server, "import --check --json", 0, &["\"needs_replace\":[0]"]);
    let doomed =
        ["delete 1 key in database 0", "delete 1 key in database 2", "no keys in database 2"];
    expect(&cluster, server, "import --check --delete-extra", 1, &doomed);
    expect(&cluster, server, "import --delete-extra", 3, &["--accept empty-source"]);
    ours.expect(&[("MGET kept session", "*2 $1 2 $2 in")]).await;

    // A URL with a database leaves the others alone.
    expect(&cluster, &format!("{server}/0"), "import --replace --delete-extra", 0, &["1 deleted"]);
    ours.expect(&[("KEYS *; SELECT 2; LLEN queue", "*1 $4 kept +OK :1")]).await;
    expect(&cluster, server, "import --delete-extra --accept empty-source", 0, &["1 deleted"]);
    expect(&cluster, server, "import --compare --json", 0, &["\"equal\":1", "\"extra\":0"]);

    peer.client.send("FLUSHALL").await;
    expect(&cluster, server, "import --replace --delete-extra", 3, &["gap empty-source:"]);
    ours.expect(&[("DBSIZE; SELECT 0; DBSIZE", ":0 +OK :1")]).await;
}

#[tokio::test]
#[ignore = "ci: needs Redis 8"]
async fn the_check_names_what_would_break_and_the_copy_needs_consent() {
    let flags = "--requirepass p@ss --maxmemory 50mb --maxmemory-policy allkeys-lru --notify-keyspace-events Ex --databases 20";
    let Some(mut peer) = Peer::start(REDIS_8, &Vec::from_iter(flags.split(' '))).await else {
        return;
    };
    let (cluster, server) = (start(1, "").await, &format!(":p%40ss@{}", peer.address));
    let mut ours = connect(&cluster, 1).await;
    let uses = "AUTH p@ss; GEOADD shops 13.4 52.5 a; HSET cart a 1 b 2; HEXPIRE cart 900 FIELDS 1 a; CLIENT TRACKING ON; \
        VADD vectors VALUES 2 1 2 a; ACL SETUSER app on; LASTSAVE; CLIENT SETNAME me; SELECT 17; SET far 1";
    peer.client.send(uses).await;
    let library = b"#!lua name=shop\nredis.register_function('one', function() return 1 end)";
    peer.client.0.call(&[b"FUNCTION", b"LOAD", library]).await.unwrap();
    ours.send("CONFIG SET maxmemory 1").await;

    let ran = expect(&cluster, &format!(":wrong@{}", peer.address), "import", 3, &["WRONGPASS"]);
    assert!(!ran.err.contains("wrong@"), "{ran:?}");
    let gaps = "commands,functions,keyspace-events,eviction,password,users,databases,field-lifetimes,key-types";
    let lines = [
        &format!("--accept {gaps},memory\n")[..],
        "refuses CLIENT TRACKING, FUNCTION LOAD, GEOADD, HEXPIRE, VADD, which",
        "gap admin-commands: the target refuses ACL SETUSER, LASTSAVE,",
    ];
    expect(&cluster, server, "import --check", 1, &lines);
    expect(&cluster, server, "import --accept commands", 3, &["--accept functions,"]);
    expect(&cluster, server, "import --accept comands", 2, &["comands"]);

    // A remedy closes its gap.
    ours.send("CONFIG SET maxmemory 64mb notify-keyspace-events AKE").await;
    let accept = format!("--accept {}", gaps.replace("keyspace-events,", ""));
    expect(&cluster, server, &format!("import --check {accept}"), 0, &[]);
    ours.expect(&[("DBSIZE", ":0")]).await;
    expect(
        &cluster,
        server,
        &format!("import {accept}"),
        0,
        &["2 keys equal", "left out: \"vectors\""],
    );
    ours.expect(&[("HMGET cart a b; ZCARD shops", "*2 $1 1 $1 2 :1")]).await;
    expect(
        &cluster,
        server,
        "import --compare",
        1,
        &["fields have lifetimes", "differs: \"vectors\""],
    );
}

#[tokio::test]
#[ignore = "ci: needs valkey-server"]
async fn a_hosted_server_is_copied_with_ordinary_commands_and_hidden_facts_are_named() {
    let Some(mut peer) = Peer::start(VALKEY, &[]).await else { return };
    let cluster = start(1, "").await;
    // The first pending entry is no longer in the stream.
    peer.client
        .send(&format!(
            "{EVERY_TYPE}; XDEL stream 1-1; ACL SETUSER default -config -memory -dump -acl"
        ))
        .await;

    let hidden = [
        "not checked: keyspace events",
        "not checked: users",
        "not checked: the sizes",
        "7 keys equal",
    ];
    expect(&cluster, &peer.address, "import", 0, &hidden);
    let reads = READS.replace("PEXPIRETIME text; ", "");
    assert_eq!(connect(&cluster, 1).await.send(&reads).await, peer.client.send(&reads).await);
}

#[tokio::test]
#[ignore = "ci: needs valkey-server"]
async fn the_comparison_finds_one_change() {
    let Some(mut peer) = Peer::start(VALKEY, &[]).await else { return };
    let cluster = start(1, "").await;
    let mut ours = connect(&cluster, 1).await;
    peer.client.send(EVERY_TYPE).await;
    let changes = [
        ("HSET hash f x", "the values differ"),
        ("SET text w KEEPTTL", "the values differ"),
        ("LSET list 1 2", "the values differ"),
        ("SADD set 6; SREM set 5", "the values differ"),
        ("ZADD sorted 1.25 a", "the values differ"),
        ("DEL seen", "only in the source"),
        ("EXPIRE text 1100", "the lifetimes differ"),
        ("EXPIRE set 1000", "the lifetimes differ"),
        ("XACK stream g 1-1", "pending entries differ"),
        ("XCLAIM stream g me 0 2-1", "pending entries differ"),
    ];

    // Without `DUMP`, the keys are compared in pieces.
    for rights in ["+dump", "-dump"] {
        peer.client.send(&format!("ACL SETUSER default {rights}")).await;
        for (change, why) in changes {
            expect(&cluster, &peer.address, "import --replace", 0, &[]);
            ours.send(&format!("SELECT 7; {change}")).await;
            expect(
                &cluster,
                &peer.address,
                "import --compare",
                1,
                &["6 keys equal, 1 different", why],
            );
        }
    }
    expect(&cluster, &peer.address, "import --compare --live", 0, &["1 different"]);
}

#[tokio::test]
#[ignore = "ci: needs valkey-server"]
async fn the_check_finds_an_element_that_is_too_large() {
    let Some(mut peer) = Peer::start(VALKEY, &[]).await else { return };
    let cluster = start(1, "").await;
    peer.client.send("RPUSH list first; SET small v").await;
    peer.client.0.call(&[b"RPUSH", b"list", &vec![7; (64 << 20) + 1]]).await.unwrap();

    expect(&cluster, &peer.address, "import --check", 1, &["gap key-sizes: 1 key", "an element"]);
    expect(&cluster, &peer.address, "import --accept key-sizes", 0, &["1 key equal", "1 left out"]);
}

#[tokio::test]
#[ignore = "ci: needs valkey-server"]
async fn keys_whose_names_overfill_a_page_are_scanned_in_smaller_pages() {
    let Some(mut peer) = Peer::start(VALKEY, &[]).await else { return };
    let cluster = start(1, "").await;
    let fill = b"for i = 1, 2000 do redis.call('SET', i .. string.rep('k', 70000), 1) end";
    peer.client.0.call(&[b"EVAL", fill, b"0"]).await.unwrap();

    let words = "import --check --accept memory";
    expect(&cluster, &peer.address, words, 0, &["the source has 2000 keys"]);
}

#[tokio::test]
#[ignore = "ci: needs valkey-server"]
async fn a_list_above_the_limit_on_requests_travels_in_pieces() {
    let Some(mut peer) = Peer::start(VALKEY, &["--rdbcompression", "no"]).await else { return };
    let cluster = start(1, "").await;
    // After the small items, a piece of the same length would have all the large ones.
    peer.client.send(&format!("RPUSH list{}; SETBIT bits 600000000 1", " x".repeat(600))).await;
    for index in 0..70 {
        peer.client.0.call(&[b"RPUSH", b"list", &vec![index; 1 << 20]]).await.unwrap();
    }

    expect(&cluster, &peer.address, "import", 3, &["gap key-sizes: 1 key", "\"bits\""]);
    let mut ours = connect(&cluster, 1).await;
    expect(&cluster, &peer.address, "import --accept key-sizes", 0, &["1 key equal", "1 left out"]);
    ours.expect(&[("LLEN list; EXISTS bits", ":670 :0")]).await;

    // A key that is left out must not keep the value of a rehearsal.
    ours.send("SET bits rehearsed").await;
    expect(&cluster, &peer.address, "import --replace --accept key-sizes", 0, &["extra: \"bits\""]);
    expect(&cluster, &peer.address, "import --delete-extra --accept key-sizes", 0, &["1 deleted"]);
    ours.expect(&[("EXISTS bits", ":0")]).await;

    // The copy would delete the list before reading it.
    let own = locate(&cluster, 1).await.0;
    expect(&cluster, &own, "import --replace", 2, &["are the same"]);
    expect(&cluster, &own, "export --replace", 2, &["are the same"]);
    ours.expect(&[("LLEN list", ":670")]).await;

    let ran = cluster.synod(&["redis", "import", "dump.rdb"]);
    assert!(ran.code == Some(2) && ran.err.contains("--dbfilename"), "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: needs Redis 8"]
async fn keys_and_fields_may_expire_during_the_move() {
    let Some(mut peer) = Peer::start(REDIS_8, &[]).await else { return };
    let (cluster, server) = (start(1, "").await, &peer.address);
    let mut ours = connect(&cluster, 1).await;
    // The lifetimes are staggered, so that some end in each step of the move.
    let each = |body: &str| format!("EVAL for\ti=1,3000\tdo\tredis.call({body})end 0");
    peer.client.send(&format!("SET kept 1; {}", each("'set',i,'queued'"))).await;
    expect(&cluster, server, "import", 0, &["3001 keys equal"]);
    peer.client.send(&each("'set',i,'finished','px',i")).await;
    expect(&cluster, server, "import --delete-extra", 0, &[]);
    until("only the lasting key is left", async || {
        (ours.send("DBSIZE").await == ":1").then_some(())
    })
    .await;

    peer.client.send(&each("'hset','h'..i,'a',1,'b',2")).await;
    peer.client.send(&each("'hpexpire','h'..i,2*i,'fields',1,'b'")).await;
    let words = "import --replace --accept commands,field-lifetimes";
    expect(&cluster, server, words, 0, &["3001 keys equal"]);
    ours.send("HSET h1 b 2").await;
    let words = "import --compare --accept field-lifetimes";
    expect(&cluster, server, words, 1, &["may have expired in the source"]);
}

#[tokio::test]
#[ignore = "ci: needs valkey-server"]
async fn a_user_with_few_rights_is_enough() {
    let Some(mut peer) = Peer::start(VALKEY, &["--rdbcompression", "no"]).await else { return };
    let (cluster, server) = (start(1, "").await, &format!("mover:p@{}", peer.address));
    let mut ours = connect(&cluster, 1).await;
    peer.client.send(&format!("SETBIT large 160000000 1; {EVERY_TYPE}")).await;
    peer.client.send("ACL SETUSER mover on >p ~* +scan +pttl +info +select").await;
    expect(&cluster, server, "import --check", 3, &["Allow DUMP"]);

    peer.client.send("ACL SETUSER mover +dump").await;
    expect(&cluster, server, "import", 0, &["8 keys equal", "Allow +@read"]);

    // Without `INFO`, nothing lists the databases.
    peer.client.send("ACL SETUSER mover -info").await;
    ours.send("FLUSHALL; SET surplus 1").await;
    let parts = ["8 keys equal", "1 deleted", "because it refuses INFO"];
    expect(&cluster, server, "import --delete-extra", 0, &parts);
    ours.expect(&[("STRLEN large; SELECT 7; DBSIZE", ":20000001 +OK :7")]).await;
}

#[tokio::test]
#[ignore = "ci: needs valkey-server"]
async fn a_full_target_is_foreseen_and_keeps_no_part_of_a_key() {
    let flags = ["--maxmemory", "12mb", "--rename-command", "RESTORE", ""];
    let Some(mut peer) = Peer::start(VALKEY, &flags).await else { return };
    let (cluster, server) = (start(1, "").await, &peer.address);
    let mut ours = connect(&cluster, 1).await;
    peer.client.send("RPUSH list a").await;
    expect(&cluster, server, "import", 0, &[]);
    for _ in 0..80 {
        ours.0.call(&[b"RPUSH", b"list", &vec![b'x'; 100_000]]).await.unwrap();
    }
    peer.client.send("SETBIT other 48000000 1").await;

    // The import's own `RESTORE` is no gap, and only a key that stays takes room.
    expect(&cluster, server, "export --check --delete-extra", 0, &["whether clients need RESTORE"]);
    expect(&cluster, server, "export --check --replace", 1, &["--accept memory\n"]);
    expect(&cluster, server, "export --replace --accept memory", 4, &["needs more memory"]);
    peer.client.expect(&[("KEYS *", "*1 $5 other")]).await;
}

#[tokio::test]
#[ignore = "ci: needs valkey-server"]
async fn the_import_waits_for_a_source_that_loads_and_samples_its_keys() {
    let flags = "--enable-debug-command yes --key-load-delay 2000 --loading-process-events-interval-bytes 1024";
    let Some(mut peer) = Peer::start(VALKEY, &Vec::from_iter(flags.split(' '))).await else {
        return;
    };
    let cluster = start(1, "").await;
    peer.client
        .send("DEBUG POPULATE 1000; CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 100000")
        .await;
    let mut reloader = std::net::TcpStream::connect(&peer.address).unwrap();
    reloader.write_all(b"DEBUG RELOAD\r\n").unwrap();
    until("the peer loads", async || {
        peer.client.send("INFO").await.contains("loading:1").then_some(())
    })
    .await;
    expect(&cluster, &peer.address, "import", 0, &["1000 keys equal"]);

    // Redis would visit every element of a huge key at once.
    let served = peer.client.send("SLOWLOG GET -1").await;
    assert!(served.contains("SAMPLES") && !served.contains("SAMPLES $1 0"));
}

#[tokio::test]
#[ignore = "ci: needs valkey-server"]
async fn the_sharded_cache_names_commands_across_slots_and_is_not_empty_when_down() {
    let Some(mut peer) = Peer::start(VALKEY, &[]).await else { return };
    let settings = "services = ['kv', 'cache']\ncache.listen = '127.0.0.1:0'\ncache.plain_listen = '127.0.0.1:0'";
    let (mut cluster, server) = (Cluster::start_with(3, settings).await, &peer.address);
    peer.client
        .send("MSET a 1 b 2 c 3 d 4; MGET a b; RENAME a e; BRPOP x y 0.01; ZUNION 2 x y")
        .await;
    let gap = ["gap slots: the source has served BRPOP, RENAME, ZUNION, which"];
    expect(&cluster, server, "import --sharded --check", 1, &gap);
    expect(&cluster, server, "import --sharded --accept slots", 0, &["4 keys equal"]);

    let finder =
        super::Finder::new(vec![cluster.https[0].clone()], std::time::Duration::from_secs(10));
    let hosts = finder.status().await.unwrap().hosts;
    let mut survivor = Client::open(&hosts[0].plain).await;
    [2, 3].into_iter().for_each(|node| cluster.kill(node));
    until("INFO lists no keys", async || {
        (!survivor.send("INFO keyspace").await.contains("db0")).then_some(())
    })
    .await;
    peer.client.send("FLUSHALL").await;
    let url = format!("redis://{server}");
    let ran = cluster.synod(&["cache", "export", &url, "--sharded", "--accept", "eviction"]);
    assert!(ran.code != Some(0) && ran.err.contains("nothing was changed"), "{ran:?}");
}
