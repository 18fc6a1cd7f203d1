//! The settings that installers and guides give to etcd, with this test's addresses and paths.

use std::fs::File;
use std::process::Command;

use synod_kv_etcd::client::Client;
use tokio::net::UnixDatagram;
use tokio::time::timeout;

use super::{Members, gateway, pki, put};
use crate::cluster::{TIMEOUT, run, until};

/// The flags that kubeadm writes for every release of etcd, beside those for certificates.
const KUBEADM: &str = "--advertise-client-urls=CLIENT --data-dir=data --initial-advertise-peer-urls=PEER \
    --initial-cluster=cp1=PEER --listen-client-urls=CLIENT --listen-metrics-urls=METRICS \
    --listen-peer-urls=PEER --name=cp1 --snapshot-count=10000";

const KUBESPRAY: &str = "DATA_DIR=data ADVERTISE_CLIENT_URLS=CLIENT INITIAL_ADVERTISE_PEER_URLS=PEER \
    INITIAL_CLUSTER_STATE=new METRICS=basic LISTEN_METRICS_URLS=METRICS LISTEN_CLIENT_URLS=CLIENT \
    ELECTION_TIMEOUT=5000 HEARTBEAT_INTERVAL=250 INITIAL_CLUSTER_TOKEN=k8s_etcd LISTEN_PEER_URLS=PEER \
    NAME=etcd1 PROXY=off INITIAL_CLUSTER=etcd1=PEER AUTO_COMPACTION_RETENTION=8 SNAPSHOT_COUNT=100000 \
    QUOTA_BACKEND_BYTES=2147483648 MAX_REQUEST_BYTES=1572864 LOG_LEVEL=info MAX_SNAPSHOTS=5 MAX_WALS=5 \
    ENABLE_V2=true TRUSTED_CA_FILE=ca.crt CERT_FILE=server.crt KEY_FILE=server.key CLIENT_CERT_AUTH=true \
    PEER_TRUSTED_CA_FILE=ca.crt PEER_CERT_FILE=server.crt PEER_KEY_FILE=server.key \
    PEER_CLIENT_CERT_AUTH=True EXPERIMENTAL_INITIAL_CORRUPT_CHECK=True \
    EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL=5s UNSUPPORTED_ARCH=arm64";

/// The two variables of Debian's unit, and what guides for Patroni put into /etc/default/etcd.
const DEBIAN_FOR_PATRONI: &str = "NAME=db1 DATA_DIR=data LISTEN_CLIENT_URLS=CLIENT \
    ADVERTISE_CLIENT_URLS=CLIENT LISTEN_PEER_URLS=PEER INITIAL_ADVERTISE_PEER_URLS=PEER \
    INITIAL_CLUSTER_TOKEN=etcd-postgres-cluster INITIAL_CLUSTER=db1=PEER INITIAL_CLUSTER_STATE=new \
    ELECTION_TIMEOUT=5000 HEARTBEAT_INTERVAL=1000 INITIAL_ELECTION_TICK_ADVANCE=false \
    AUTO_COMPACTION_RETENTION=1 ENABLE_V2=true";

/// A file with the keys that k3s writes, and with the empty and obsolete ones of etcd's sample.
const FILE: &str = "\
# A comment.
name: 'node-1'
data-dir: data
wal-dir:
advertise-client-urls: CLIENT
listen-client-urls: CLIENT
listen-metrics-urls: METRICS
listen-peer-urls: PEER
initial-advertise-peer-urls: PEER
initial-cluster: node-1=PEER
election-timeout: 5000
heartbeat-interval: 500
experimental-initial-corrupt-check: true
experimental-watch-progress-notify-interval: 5000000000
auto-compaction-retention: \"1\"
quota-backend-bytes: 0
strict-reconfig-check: false
enable-pprof: true
discovery:
discovery-fallback: 'proxy'
proxy: 'off'
proxy-failure-wait: 5000
socket-options: {reuse-address: true, reuse-port: true}
logger: zap
log-outputs:
- stderr
- copy.log
client-transport-security:
  cert-file: server.crt
  key-file: server.key
  client-cert-auth: yes
  trusted-ca-file: ca.crt
  auto-tls: false
peer-transport-security:
  cert-file: peer.crt
  key-file: peer.key
  client-cert-auth: true
  trusted-ca-file: ca.crt
  allowed-cn: [peer]
  allowed-hostname:
cipher-suites: [
  TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
  TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305
]
tls-min-version: 'TLS1.2'
synod-limits:
  max_connections: 77
";

impl Members {
    /// Replaces the words that stand for the first member's URLs.
    fn fill(&self, text: &str) -> String {
        let peer = format!("{}://127.0.0.1:{}", self.scheme, self.ports[0] + 1);
        let metrics = format!("http://127.0.0.1:{}", self.ports[0] + 2);
        let urls = [("CLIENT", self.url(0)), ("PEER", peer), ("METRICS", metrics)];
        urls.iter().fold(text.to_owned(), |text, (word, url)| {
            let text = text.replace(&format!("={word}"), &format!("={url}"));
            text.replace(&format!(": {word}"), &format!(": {url}"))
        })
    }

    fn with_variables(&self, flags: &str, variables: &str) -> Command {
        let mut command = self.etcd(flags);
        for variable in self.fill(variables).split_whitespace() {
            let (name, value) = variable.split_once('=').unwrap();
            command.env(format!("ETCD_{name}"), value);
        }
        command
    }

    /// Starts the only member with `command`, and makes a write.
    async fn launch(&mut self, mut command: Command) {
        let log = File::create(self.dir.path().join("m0.log")).unwrap();
        self.running.push(command.stderr(log).spawn().unwrap());
        self.until_healthy(0).await;
        let client = match self.scheme {
            "http" => self.client(0).await,
            _ => Client::connect_with(&self.connector("ann"), &self.url(0)).await.unwrap(),
        };
        client.call(&put("a", "1")).await.unwrap();
    }

    /// The settings that the log calls ignored.
    async fn ignored(&self) -> Vec<String> {
        let has_started = async || Some(self.read("m0.log")).filter(|log| log.contains("serving"));
        let log = until("the start is logged", has_started).await;
        let name = |line: &str| {
            let message = line.split_once(" is ignored")?.0.rsplit_once('"')?.1;
            message.split(' ').next().map(String::from)
        };
        let mut names = Vec::from_iter(log.lines().filter_map(name));
        names.sort();
        names
    }
}

#[tokio::test]
#[ignore = "ci: needs openssl"]
async fn kubeadms_manifests_start_and_each_ignored_flag_is_named_once() {
    let Some(mut members) = Members::with_certificates(1) else { return };
    for (check, interval) in [
        ("--experimental-initial-corrupt-check=true", "--experimental-watch"),
        ("--feature-gates=InitialCorruptCheck=true", "--watch"),
    ] {
        let flags =
            format!("{KUBEADM} {} {check} {interval}-progress-notify-interval=5s", pki::FLAGS);
        members.launch(members.etcd(&members.fill(&flags))).await;
        for probe in ["/livez", "/readyz", "/health?exclude=NOSPACE&serializable=true"] {
            assert_eq!(gateway::get(members.ports[0] + 2, probe).await.unwrap().0, 200, "{probe}");
        }
        assert_eq!(members.ignored().await, ["--snapshot-count"]);
        members.kill();
    }
}

#[tokio::test]
#[ignore = "ci: needs openssl"]
async fn kubesprays_variables_start() {
    let Some(mut members) = Members::with_certificates(1) else { return };
    members.launch(members.with_variables("", KUBESPRAY)).await;
    let ignored = "ENABLE_V2 MAX_SNAPSHOTS MAX_WALS SNAPSHOT_COUNT UNSUPPORTED_ARCH";
    assert_eq!(members.ignored().await.join(" ").replace("ETCD_", ""), ignored);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn debians_unit_with_a_file_for_patroni_starts_and_notifies_systemd() {
    let mut members = Members::of_synod(1);
    let path = members.dir.path().join("notify");
    let systemd = UnixDatagram::bind(&path).unwrap();
    let mut command = members.with_variables("", DEBIAN_FOR_PATRONI);
    command.env("NOTIFY_SOCKET", path);
    members.launch(command).await;

    let mut message = [0; 64];
    let length = timeout(TIMEOUT, systemd.recv(&mut message)).await.unwrap().unwrap();
    assert_eq!(&message[..length], b"READY=1");
    let (status, body) = gateway::get(members.ports[0], "/v2/machines").await.unwrap();
    assert!(status == 404 && body.contains("etcd3"), "{body}");
}

#[tokio::test]
#[ignore = "ci: needs openssl"]
async fn a_file_replaces_flags_and_variables_however_it_was_saved() {
    let Some(mut members) = Members::with_certificates(1) else { return };
    let text = format!("\u{feff}{}", members.fill(FILE).replace('\n', "\r\n"));
    let utf16 = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    for contents in [text.into_bytes(), utf16] {
        members.write("etcd.yml", contents);
        members.launch(members.with_variables("--config-file etcd.yml", "DATA_DIR=other")).await;
        assert!(members.ignored().await.contains(&"ETCD_DATA_DIR".into()));
        assert!(members.dir.path().join("data").exists());
        assert_eq!(members.metric(members.ports[0] + 2, "synod_etcd_max_connections").await, 77.0);
        members.kill();
    }
    assert!(members.read("copy.log").contains("enable-pprof in etcd.yml is ignored"));
}

#[test]
#[ignore = "ci: starts real processes"]
fn all_refusals_come_in_one_message_and_change_nothing() {
    let members = Members::of_synod(1);
    let file = "data-dir: data\ndiscovery-srv: example.com\nmax-txn-ops: many\nlog-outputs: [new.log]\n\
                client-transport-security: on\ncipher-suites: [TLS_RSA_WITH_AES_128_CBC_SHA]\n";
    members.write("bad.yml", file);
    members.write("broken.yml", "name: [a\n");
    let flags = "--data-dir data --log-outputs new.log --no-such value --auto-tls --proxy on \
                 --feature-gates Foo=true --election-timeout 200 --synod-limits max_connection=1 \
                 --tls-min-version TLS1.3 --tls-max-version TLS1.2";
    for (flags, expected) in [
        (
            flags,
            "7 settings|--no-such is|--auto-tls=true|--proxy=on|Foo|5 times|`max_connection`|above --tls-max",
        ),
        (
            "--config-file bad.yml",
            "4 settings|discovery-srv in bad.yml|\"many\"|security in|needs one of",
        ),
        ("--config-file broken.yml", "broken.yml: |line 2"),
        ("--config-file absent.yml", "absent.yml: No such file"),
    ] {
        let ran = run(&mut members.etcd(flags)).expect_code(2);
        for words in expected.split('|') {
            assert!(ran.err.contains(words), "{words}: {ran:?}");
        }
    }
    assert!(["data", "new.log"].iter().all(|name| !members.dir.path().join(name).exists()));
}
