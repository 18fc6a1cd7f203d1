//! A panic fails a request, stops a service, or ends a server with code 8. In each case it fails the
//! test whose server logs it.
//!
//! The shipped program has no switch for a panic. One test hosts a faulty service in this program
//! instead, and another makes a system call fail on which the standard library panics.

use std::fs::{self, File};
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use rustix::process::{Pid, Signal};
use synod_cli::LogFormat;
use synod_consensus::{Index, RestoreError, StateMachine};
use synod_engine::{ClusterId, NodeId};
use synod_engines::EngineName;
use synod_io::sync::lock;
use synod_raft::Raft;
use synod_runtime::{NodeConfig, Oneshot, Outcome, Seed};

use crate::cache_clients::resp::Client;
use crate::cluster::{Cluster, run, synod, synod_of, three_ports, until};
use crate::serving::get;
use crate::{preload, redis, signals};

/// Fails the test if a log in `dir` reports a panic. For the `Drop` of whatever runs servers.
pub(crate) fn assert_none_logged(dir: &Path) {
    // A second failure would abort all tests.
    if std::thread::panicking() {
        return;
    }
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        // Some tests log to a pipe, which must not be read here.
        let is_file = entry.file_type().is_ok_and(|kind| kind.is_file());
        let name = entry.file_name().to_string_lossy().into_owned();
        if is_file && (name.starts_with("log") || name.contains(".log")) {
            let log = fs::read(entry.path()).unwrap_or_default();
            let log = String::from_utf8_lossy(&log);
            let line = log.lines().find(|line| line.contains("panicked"));
            assert_eq!(line, None, "{name} reports a bug");
        }
    }
}

/// Like [`assert_none_logged`], for the clusters that `synod up` has created in `dir`.
pub(crate) fn assert_none_logged_below(dir: &Path) {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.for_each(|entry| assert_none_logged(&entry.path()));
}

#[test]
#[ignore = "ci: starts real processes"]
#[should_panic = "node1.log reports a bug"]
fn a_cluster_with_a_panic_in_its_log_fails_its_test() {
    let cluster = Cluster::make(1, "");
    fs::write(cluster.path("node1.log"), "ERROR main panicked at src/lib.rs:1:1: a bug").unwrap();
}

/// A state machine that panics on the command `poison`.
struct Fragile;

impl StateMachine for Fragile {
    type Response = ();
    type Query = ();
    type Answer = ();
    type Frozen = ();

    fn apply(&mut self, _: Index, command: &[u8]) {
        assert!(command != b"poison", "an injected bug");
    }

    fn read(&self, (): &()) {}

    fn freeze(&self) {}

    fn chunks((): &()) -> impl Iterator<Item = Bytes> {
        std::iter::empty()
    }

    fn restore(&self, _: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        Ok(Self)
    }
}

/// Runs as a server of its own, and panics at `place`.
async fn host(place: &str) {
    static BALANCES: Mutex<[i32; 2]> = Mutex::new([0; 2]);
    let half_a_transfer = || {
        let mut balances = lock(&BALANCES);
        balances[0] -= 1;
        std::thread::spawn(|| println!("served {:?}", lock(&BALANCES)));
        panic!("an injected bug");
    };

    synod_cli::output::start_logging(LogFormat::Text, "off").unwrap();
    match place {
        "thread" => drop(std::thread::spawn(half_a_transfer)),
        "task" => drop(tokio::spawn(async move { half_a_transfer() })),
        "blocking task" => drop(tokio::task::spawn_blocking(half_a_transfer)),
        "request with a lock" => drop(synod_io::task::spawn_tolerant(async move {
            half_a_transfer();
        })),
        "request" => {
            synod_io::task::spawn_tolerant(async { panic!("an injected bug") }).await.unwrap();
            synod_io::task::spawn_read_only::<()>(|| panic!("an injected bug")).await.unwrap_err();
            return synod_logging::finish();
        }
        "apply" => {
            let address = SocketAddr::from(([127, 0, 0, 1], three_ports()));
            let peers = [(NodeId(1), address)].into();
            let config = NodeConfig::new(NodeId(1), ClusterId(1), "data", address, peers);
            let raft = synod_raft::Config::new(NodeId(1), [NodeId(1)]);
            let node =
                synod_runtime::start::<Raft, _, Oneshot<_>>(&config, |_| raft, Fragile).unwrap();
            let write = async || match node.handle().write("poison").await {
                Outcome::Refused(_) => None,
                outcome => Some(outcome),
            };
            println!("served {:?}", until("the node leads", write).await);
        }
        "tolerated" => {
            assert!(synod_io::panic::tolerate(|| panic!("an injected bug")).is_err());
            return synod_logging::finish();
        }
        _ => unreachable!("{place}"),
    }
    tokio::time::sleep(crate::cluster::TIMEOUT).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_panic_anywhere_ends_the_process_before_its_changes_are_served() {
    const PLACE: &str = "SYNOD_TEST_PANIC_IN";
    if let Ok(place) = std::env::var(PLACE) {
        return host(&place).await;
    }

    let name = "panics::a_panic_anywhere_ends_the_process_before_its_changes_are_served";
    for (place, code, words) in [
        ("thread", 8, "exits with code 8"),
        ("task", 8, "exits with code 8"),
        ("blocking task", 8, "exits with code 8"),
        ("apply", 8, "was applying the committed entries"),
        ("request with a lock", 8, "half changed"),
        ("request", 0, ""),
        ("tolerated", 0, ""),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let mut command = synod_of(&std::env::current_exe().unwrap(), dir.path());
        let ran = run(command.env(PLACE, place).args([
            name,
            "--include-ignored",
            "--exact",
            "--nocapture",
        ]));
        let is_logged =
            ["panicked at", "an injected bug", words].map(|text| ran.err.contains(text));
        assert_eq!((ran.code, is_logged), (Some(code), [true; 3]), "{place}: {ran:?}");
        assert!(!ran.out.contains("served ["), "{place}: {ran:?}");
    }
}

/// Commits an entry that Redis cannot read to the log of a single node, which is not running.
async fn poison_redis(cluster: &Cluster) {
    let file = synod_cluster::config::Node::read(&cluster.config(1)).unwrap();
    let config = file.runtime_config(SocketAddr::from(([127, 0, 0, 1], three_ports())));
    let group = synod_host::Service::named("redis").unwrap().group;
    let engine = synod_raft::Config::new(NodeId(1), [NodeId(1)]);
    let seeds = |_: &_| [Seed { group, engine, empty: Fragile }];
    let node = synod_runtime::start_groups::<Raft, _, Oneshot<_>, _>(&config, seeds).unwrap();
    let write = async || (node.handle().write(vec![0xff]).await == Outcome::Done(())).then_some(());
    until("the entry is committed", write).await;
    node.shutdown().await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_entry_that_panics_stops_only_its_service_at_every_start() {
    synod_host::declare_services();
    let address = format!("127.0.0.1:{}", three_ports());
    let settings = format!("services = ['kv', 'redis']\nredis.listen = '{address}'");
    let mut cluster = Cluster::start_on(EngineName::Raft, 1, &settings).await;
    redis::locate(&cluster, 1).await;
    Client::open(&address).await.expect(&[("SET a 1", "+OK")]).await;
    cluster.kill(1);
    poison_redis(&cluster).await;

    for _ in 0..2 {
        cluster.run(1);
        cluster.led().await;
        let shows = |path, words| get(&cluster.https[0], path).contains(words).then_some(());
        until("the node reports it", async || shows("/status", "redis: a bug has stopped")).await;
        until("load balancers keep the node", async || shows("/readyz", "200 OK")).await;
        until("the metrics report it", async || shows("/metrics", "service_stopped")).await;
        for command in ["status", "doctor"] {
            let ran = cluster.synod_with_long_timeout(&[command]);
            assert!(ran.out.contains("a bug has stopped"), "{ran:?}");
        }

        let mut client = until("Redis listens", async || TcpStream::connect(&address).ok()).await;
        client.write_all(b"GET a\r\n").unwrap();
        let reply = std::io::read_to_string(client).unwrap();
        assert!(reply.starts_with("-LOADING"), "{reply}");
        cluster.synod_with_long_timeout(&["kv", "put", "key", "value"]).expect_code(0);

        cluster.signal(1, Signal::TERM);
        assert_eq!(cluster.ended(1).await, Some(0));
    }

    // This line would fail the test.
    assert!(cluster.log(1).contains("panicked"));
    fs::remove_file(cluster.path("node1.log")).unwrap();
}

/// A library that fails one reading of the clock after each SIGUSR2.
const FAILING_CLOCK: &str = r#"
#include <errno.h>
#include <signal.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
static int is_armed;
static void arm(int signal) { is_armed = 1; }
__attribute__((constructor)) static void start(void) { signal(SIGUSR2, arm); }
int clock_gettime(clockid_t clock, struct timespec *time) {
    if (__sync_lock_test_and_set(&is_armed, 0)) { errno = EINVAL; return -1; }
    return syscall(SYS_clock_gettime, clock, time);
}
"#;

/// A library that fails one reading of the clock in the cache's keys after SIGUSR1, and one in the
/// rows of `store` after SIGUSR2. Of the unnamed threads, only the store's lists its tables.
const FAILING_DATA_THREADS: &str = r#"
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <signal.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
static int armed;
static __thread int is_store;
static void arm(int signal) { armed = signal; }
__attribute__((constructor)) static void start(void) { signal(SIGUSR1, arm); signal(SIGUSR2, arm); }
static int is_named(const char *wanted) {
    char name[16];
    return prctl(PR_GET_NAME, name) == 0 && strcmp(name, wanted) == 0;
}
DIR *opendir(const char *path) {
    is_store |= armed == SIGUSR2 && strstr(path, "/tables") && !is_named("store-scrub");
    return ((DIR *(*)(const char *))dlsym(RTLD_NEXT, "opendir"))(path);
}
int clock_gettime(clockid_t clock, struct timespec *time) {
    int is_cache = armed == SIGUSR1 && clock == CLOCK_REALTIME && is_named("synod-cache");
    if ((is_cache || is_store) && __sync_lock_test_and_set(&armed, 0)) { errno = EINVAL; return -1; }
    return syscall(SYS_clock_gettime, clock, time);
}
"#;

impl Cluster {
    /// Restarts a node so that it obeys [`stop_by_panic`](Self::stop_by_panic).
    pub(crate) async fn prepare_panic(&mut self, node: usize) {
        self.kill(node);
        let program = std::env::var("SYNOD_TEST_PROGRAM");
        let program = program.as_deref().unwrap_or(env!("CARGO_BIN_EXE_synod"));
        let mut command = synod_of(program.as_ref(), &self.path(""));
        command.env("LD_PRELOAD", preload::compile(&self.path(""), FAILING_DATA_THREADS));
        self.run_command(node, command);
        self.ready().await;
    }

    /// Causes a panic in the data of `cache` or `store`, and checks that only this service stops.
    pub(crate) async fn stop_by_panic(&mut self, node: usize, service: &str) {
        self.signal(node, if service == "cache" { Signal::USR1 } else { Signal::USR2 });
        let (address, verdict) =
            (self.https[node - 1].clone(), format!("{service}: a bug has stopped"));
        let log = self.path(&format!("node{node}.log"));
        let has_panicked =
            async || fs::read_to_string(&log).unwrap().contains("panicked").then_some(());
        until("the panic is logged", has_panicked).await;
        assert!(!fs::read_to_string(&log).unwrap().contains("the process exits"));
        // This line would fail the test.
        fs::write(log, "").unwrap();

        until(&verdict, async || get(&address, "/readyz").contains(&verdict).then_some(())).await;
        let doctor = self.synod_with_long_timeout(&["doctor"]);
        assert!(doctor.out.contains("a bug has stopped"), "{doctor:?}");
        self.caught_up(node).await;
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn every_kind_of_server_exits_on_a_panic() {
    let cluster = Cluster::start_with(1, "services = ['kv', 'fs', 'tasks', 'jobs']").await;
    let other = Cluster::make(1, "");
    let library = preload::compile(&other.path(""), FAILING_CLOCK);
    let in_other = |words: &str| {
        let mut command = synod(&other.path(""));
        command.args(words.split(' ')).env("SYNOD_FOUND_WHEN_EMPTY", "true");
        command
    };

    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_synod"), other.path("etcd")).unwrap();
    let mut etcd = synod_of(&other.path("etcd"), &other.path(""));
    let first_port = three_ports();
    let [client, peer] = [0, 1].map(|next| format!("http://127.0.0.1:{}", first_port + next));
    etcd.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
    etcd.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
    etcd.args(["--initial-cluster", &format!("default={peer}")]);
    let zoo = format!(
        "dataDir=zoo\nclientPort={}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n",
        three_ports()
    );
    fs::write(other.path("zoo.cfg"), zoo).unwrap();
    fs::create_dir(cluster.path("disk")).unwrap();
    fs::create_dir(cluster.path("agent")).unwrap();

    let servers: [(Command, &str); 6] = [
        (in_other("node --config node1.toml"), "serving"),
        (etcd, "serving"),
        (in_other("zookeeper serve zoo.cfg"), "serving"),
        (cluster.command(&["fs", "serve", "--listen", "127.0.0.1:0", "--disk", "disk"]), "INFO"),
        (cluster.command(&["tasks", "agent", "--dir", "agent"]), "the agent runs"),
        (cluster.command(&["job", "worker", "--dir", "worker"]), "slots"),
    ];
    for (mut command, greeting) in servers {
        let path = other.path("errors");
        command.env("LD_PRELOAD", &library).stderr(File::create(&path).unwrap());
        let mut server = crate::fs::storage::StorageNode::spawn(command);
        let logs = |words| fs::read_to_string(&path).unwrap().contains(words);
        until(greeting, async || logs(greeting).then_some(())).await;

        // A failure may hit a request or a state machine, which the server survives.
        let status = until("the server ends", async || {
            signals::send(Pid::from_raw(server.0.id() as i32).unwrap(), Signal::USR2).unwrap();
            let has_ended = until("the server ends", async || server.0.try_wait().unwrap());
            tokio::time::timeout(Duration::from_secs(5), has_ended).await.ok()
        })
        .await;
        assert!(status.code() == Some(8) && logs("panicked"), "{:?}", fs::read_to_string(&path));
    }
}
