//! A cluster remembers that it is secure, and what it has revoked.

use std::fs;

use synod_zookeeper_client::{Client as ZooKeeper, Error, Options as ZooKeeperOptions, Request};

use super::*;
use crate::cluster::three_ports;

impl Secure {
    pub(super) fn edit(&self, node: usize, edit: impl Fn(String) -> String) {
        let file = self.0.config(node);
        fs::write(&file, edit(fs::read_to_string(&file).unwrap())).unwrap();
    }

    /// Waits until the replicated state says that the cluster is secure, which a backup shows.
    async fn is_remembered(&self) {
        let is_secured = async || {
            fs::remove_file(self.0.path("secure.backup")).ok();
            self.synod("backup secure.backup --json").out.contains("secured").then_some(())
        };
        until("the cluster knows that it is secure", is_secured).await;
    }

    /// Whether one node lets the holder of this certificate in.
    fn admits(&self, node: usize, user: &str) -> bool {
        let certificate = format!("certs/{user}.pem");
        let variables = [("SYNOD_CA", "certs/ca.pem"), ("SYNOD_CERT", &certificate)];
        self.with(&variables, &format!("users me --cluster {}", self.0.https[node - 1]), "").code
            == Some(0)
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_secured_directory_needs_tls_until_the_cluster_is_opened() {
    let mut secure = Secure::start(1, r#""kv""#).await;
    secure.is_remembered().await;
    let secured = fs::read_to_string(secure.0.config(1)).unwrap();
    let [without, accepting] =
        ["", &format!("{TLS}accept_plain = true\n")].map(|tls| secured.replace(TLS, tls));

    secure.0.kill(1);
    assert_eq!(
        secure.0.synod(&["restore", "secure.backup", "--dir", "copy", "--port", "0"]).code,
        Some(0)
    );
    let copy = without.replace("\"node1\"", "\"copy/node1\"");
    for text in [&without, &accepting, &copy] {
        secure.edit(1, |_| text.clone());
        for words in [
            &["node", "--config", "node1.toml"][..],
            &["node", "--check", "--config", "node1.toml"],
        ] {
            let ran = secure.0.synod(words);
            assert!(
                ran.code == Some(2) && (ran.out + &ran.err).contains("belongs to a secure cluster"),
                "{text}"
            );
        }
    }

    secure.edit(1, |_| secured.clone());
    secure.0.run(1);
    secure.ready().await;
    assert_eq!(secure.synod("access open").code, Some(2));
    let is_opening = || secure.synod("status").out.contains("is being opened");
    secure.done("access open --accept-open-data");
    until("the opening shows", async || is_opening().then_some(())).await;
    secure.done("access open --cancel");
    until("the opening has ended", async || (!is_opening()).then_some(())).await;
    secure.is_remembered().await;

    secure.done("access open --accept-open-data");
    secure.0.kill(1);
    secure.edit(1, |_| without.clone());
    secure.0.run(1);
    Connector::default().scope(secure.0.ready()).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_new_node_does_not_serve_a_secure_cluster_in_plain() {
    let mut secure = Secure::start(1, r#""kv""#).await;
    secure.is_remembered().await;
    let node = secure.0.join_with(&format!("{TLS}accept_plain = true\n"));
    secure.configure_clients();
    secure.logs(node, "serving").await;
    let words =
        ["members", "add", &secure.0.clients[node - 1], "--learner", "--timeout-ms", "60000"];
    let mut adding =
        secure.0.command(&words).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();

    assert_eq!(secure.0.ended(node).await, Some(2));
    adding.kill().and_then(|()| adding.wait()).unwrap();
    secure.logs(node, "belongs to a secure cluster").await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_revocation_reaches_all_nodes_and_outlasts_its_list() {
    let mut secure = Secure::make(2, &format!("{STEADY}\n{TLS}"));
    fs::copy(secure.0.path("certs/revoked.pem"), secure.0.path("certs/older.pem")).unwrap();
    secure.edit(2, |text| text.replace("revoked.pem", "older.pem"));
    secure.configure_clients();
    secure.0.run_all();
    secure.ready().await;
    secure.done("users add ann");
    secure.done("users add bo");
    until("ann is let in", async || secure.admits(2, "ann").then_some(())).await;

    secure.done("certs revoke ann");
    until("the other node knows", async || {
        (!secure.admits(2, "ann") && secure.admits(2, "bo")).then_some(())
    })
    .await;

    // Alone, the node has only its directory to go by.
    secure.0.kill_all();
    secure.0.run(2);
    let ann = secure.user("ann");
    until("the node refuses ann", async || {
        let mut stream = ann.connect(&secure.0.https[1]).await.ok()?;
        stream.write_all(b"GET /healthz HTTP/1.1\r\n\r\n").await.ok();
        stream.read_u8().await.unwrap_err().to_string().contains("is revoked").then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_new_user_inherits_no_certificate_of_a_removed_one() {
    let secure = Secure::start(1, r#""kv""#).await;
    secure.is_remembered().await;
    for user in ["ann", "bo"] {
        secure.done(&format!("users add {user}"));
    }

    // Only ann's certificate is ever used. Times of issue are in whole seconds.
    assert!(secure.admits(1, "ann"));
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    for user in ["ann", "bo"] {
        secure.done(&format!("users remove {user}"));
        secure.done(&format!("users add {user}"));
        assert!(!secure.admits(1, user), "{user}");
        secure.done(&format!("certs client {user}"));
        assert!(secure.admits(1, user), "{user}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_removed_user_loses_her_zookeeper_lock_although_she_reconnects() {
    let address = format!("127.0.0.1:{}", three_ports());
    let secure = Secure::start_with(
        1,
        &format!("services = ['kv', 'zookeeper']\nzookeeper.address = '{address}'"),
    )
    .await;
    secure.done("roles grant app read,write zookeeper");
    secure.done("users add ann --role app");
    let [ann, root] = ["ann", "root"].map(|user| {
        // The session would outlast the test.
        let options = ZooKeeperOptions {
            connector: secure.user(user),
            session_timeout: 10 * MINUTE,
            ..Default::default()
        };
        ZooKeeper::new(vec![address.clone()], options)
    });
    crate::zookeeper::create(&ann, "/lock", b"", 1).await;

    secure.done("users remove ann");
    let exists = Request::Exists { path: "/lock", watch: false };
    until("the lock is free", async || {
        tokio::time::timeout(Duration::from_secs(1), ann.call(&exists)).await.ok();
        (root.call(&exists).await == Err(Error::NoNode)).then_some(())
    })
    .await;
}
