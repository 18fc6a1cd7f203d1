//! Authentication of connections, and the messages on both sides when it fails.

use std::process::Command;

use synod_tls::Credential;

use super::{Secure, TLS};
use crate::cluster::{Cluster, Ran, run, until};

fn assert_denied(ran: &Ran, words: &str) {
    assert!(
        matches!(ran.code, Some(2 | 3 | 5)) && ran.err.contains(words),
        "{words:?} is not in {ran:?}"
    );
}

/// Each has a client of its own.
const COMMANDS: [&str; 5] = ["kv get k", "status", "fs ls /", "store get k", "users me"];

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn certificates_that_do_not_count_are_refused_in_words_on_both_sides() {
    let secure = Secure::start(1, r#""kv", "store", "fs""#).await;
    for words in
        ["client old --valid 0s", "revoke bo", "init --dir theirs", "client root --dir theirs"]
    {
        secure.done(&format!("certs {words}"));
    }
    secure.logs(1, "have changed, and are in use").await;
    let expired = async || secure.done("certs list").contains("expired").then_some(());
    until("it has expired", expired).await;
    // The last second of a certificate still counts.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    for (variable, value, expected, logged) in [
        ("SYNOD_CERT", "certs/old.pem", "which has expired", "its certificate has expired"),
        ("SYNOD_CERT", "certs/bo.pem", "which is revoked", "its certificate is revoked"),
        (
            "SYNOD_CERT",
            "theirs/root.pem",
            "authority that it does not know",
            "is from another authority",
        ),
        (
            "SYNOD_CA",
            "theirs/ca.pem",
            "is from another authority",
            "authority that it does not know",
        ),
        (
            "SYNOD_CERT",
            "certs/ann.pem",
            "there is no such user",
            "denied: the certificate is for \"ann\"",
        ),
        ("SYNOD_TOKEN", "synod_0", "the token is unknown", "denied: the token is unknown"),
    ] {
        COMMANDS.iter().for_each(|words| {
            assert_denied(&secure.with(&[(variable, value)], words, ""), expected);
        });
        secure.logs(1, logged).await;
    }
    let (client, http) = (&secure.0.clients[0], &secure.0.https[0]);
    for (words, address) in [("kv get k", client), ("fs ls /", http), ("store get k", http)] {
        let by_name = [
            ("SYNOD_CA", "certs/ca.pem"),
            ("SYNOD_CLUSTER", &address.replace("127.0.0.1", "localhost")),
        ];
        assert_denied(
            &secure.with(&by_name, words, ""),
            "is not for localhost, but for [127.0.0.1]",
        );
        let nobody = [("SYNOD_CA", "certs/ca.pem"), ("SYNOD_CLUSTER", address)];
        assert_denied(
            &secure.with(&nobody, words, ""),
            "no certificate, password or token was presented",
        );
        assert_denied(
            &secure.with(&[("SYNOD_CLUSTER", address)], words, ""),
            "this port speaks TLS only",
        );
    }
    secure.logs(1, "which is for another host").await;
    secure.logs(1, "the peer does not use TLS, which is required here").await;

    secure.done("certs node any 127.0.0.1 --valid 250h");
    let is_warned =
        async || secure.synod("status").err.contains("\"node\" expires in 10 days").then_some(());
    until("the renewed certificate is in use", is_warned).await;
    let root = secure.user("root");
    assert!(secure.http(&root, "GET /status", "").await.1.contains("expires in 10 days"));
    assert!(
        secure
            .http(&root, "GET /metrics", "")
            .await
            .1
            .contains("\nsynod_certificate_expiry_timestamp_seconds ")
    );
    secure.logs(1, "expires in 10 days: renew it").await;
    others_are_understood(&secure);
}

/// curl and OpenSSL, where they are installed.
fn others_are_understood(secure: &Secure) {
    let http = &secure.0.https[0];
    for (line, expected) in [
        (format!("curl -sS --noproxy * --cacert certs/ca.pem https://{http}/healthz"), "ok"),
        (format!("curl -sS --noproxy * --cacert certs/ca.pem https://{http}/status"), "no certificate, password"),
        (format!("curl -sS --noproxy * --cacert certs/ca.pem --cert certs/root.pem --key certs/root.key https://{http}/status"), "\"require\""),
        (format!("curl -sS --noproxy * http://{http}/status"), "this port speaks TLS only"),
        (format!("openssl s_client -CAfile certs/ca.pem -verify_ip 127.0.0.1 -connect {http}"), "Verification: OK"),
        ("openssl verify -x509_strict -crl_check -CAfile certs/ca.pem -CRLfile certs/revoked.pem certs/bo.pem".into(), "certificate revoked"),
    ] {
        let (program, words) = line.split_once(' ').unwrap();
        if Command::new(program).arg("--help").output().is_err() {
            synod_skip::skipped(&format!("{program} is not installed"));
            continue;
        }
        let ran = run(Command::new(program).args(words.split(' ')).current_dir(secure.0.path("")));
        assert!(ran.out.contains(expected) || ran.err.contains(expected), "{line}: {ran:?}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_secure_client_reports_a_plain_node() {
    let mut secure = Secure::make(1, "services = [\"kv\", \"store\", \"fs\"]");
    secure.0.run_all();
    secure.0.ready().await;
    assert_denied(&secure.synod("users list"), "only a cluster with TLS has users");
    assert_denied(&secure.with(&[("SYNOD_TOKEN", "synod_0")], "kv get k", ""), "need TLS");
    secure.configure_clients();
    COMMANDS
        .iter()
        .for_each(|words| assert_denied(&secure.synod(words), "the peer does not use TLS"));
    secure.logs(1, "the peer uses TLS, and this node's file has no [tls]").await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_peer_must_show_the_certificate_of_a_node() {
    let mut secure = Secure::make(3, TLS);
    let edit = |cluster: &Cluster, node, from, to| {
        let text = std::fs::read_to_string(cluster.config(node)).unwrap();
        std::fs::write(cluster.config(node), text.replace(from, to)).unwrap();
    };
    secure.done("certs init --dir theirs");
    secure.done("certs node any 127.0.0.1 --dir theirs");
    edit(&secure.0, 1, TLS, "");
    edit(&secure.0, 2, "certs/", "theirs/");
    secure.0.run_all();
    secure.logs(1, "it requires TLS and the certificate of a node").await;
    secure.logs(2, "is from another authority").await;
    secure.logs(3, "refused a peer: it speaks no TLS").await;
    let peer = std::fs::read_to_string(secure.0.config(3)).unwrap();
    let peer = peer.rsplit_once("peer = \"").unwrap().1.split('"').next().unwrap();
    // Root is only a client, so the peer port refuses all but the client protocols.
    let (mut stream, mut expected) = (secure.user("root").connect(peer).await.unwrap(), Vec::new());
    tokio::io::AsyncWriteExt::write_all(&mut stream, &[255]).await.unwrap();
    tokio::io::AsyncReadExt::read_to_end(&mut stream, &mut expected).await.unwrap();
    assert_eq!(synod_codec::frame::exactly(&expected).map(|(kind, ..)| kind), Some(3), "a refusal");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn passwords_and_tokens_count_until_they_are_taken_away_and_leave_lines() {
    let mut secure = Secure::start(1, r#""kv""#).await;
    secure.done("roles grant app read,write kv app/");
    assert_denied(
        &secure.with(&[], "users add ann --password", "short\n"),
        "at least 8 characters",
    );
    assert_eq!(
        secure.with(&[], "users add ann --role app --password", "first secret\r\n").code,
        Some(0)
    );
    let token = secure.done("users token ann ci").trim().to_owned();
    let by_password = secure.anonymous().with(Credential::password("ann", "first secret"));
    let by_token = secure.anonymous().with(Credential::Token(token.clone()));
    let clients = [secure.kv(&by_password).await, secure.kv(&by_token).await];
    let write = async |kv: usize| {
        clients[kv].put("app/k", "v").await.map(drop).map_err(|it| it.to_string())
    };
    assert_eq!([write(0).await, write(1).await], [Ok(()), Ok(())]);
    let wrong = secure.anonymous().with(Credential::password("ann", "first secreT"));
    assert_eq!(
        secure.http(&wrong, "GET /status", "").await.0,
        401,
        "though the right one is remembered"
    );
    assert_denied(
        &secure.with(&[("SYNOD_TOKEN", &token)], "kv put other v", ""),
        "ann lacks write on kv \"other\"",
    );
    secure.logs(1, "denied: ann lacks write on kv \"other\" user=\"ann\" address=127.0.0.1").await;
    secure.logs(1, "changed: grant to role \"app\", read on kv \"app/\", write on kv \"app/\" user=\"root\"").await;

    // Users survive a restart, and the node's key is enough to set a password.
    secure.0.kill(1);
    secure.0.run(1);
    secure.ready().await;
    assert_eq!(write(0).await, Ok(()));
    assert_eq!(
        secure.with(&[], "users password ann --as-node node1.toml", "second secret").code,
        Some(0)
    );
    assert!(write(0).await.unwrap_err().contains("is no longer valid"));
    assert_eq!(secure.http(&by_password, "GET /status", "").await.0, 401);
    assert_eq!(write(1).await, Ok(()));
    secure.done("users revoke-token ann ci");
    assert!(write(1).await.unwrap_err().contains("is no longer valid"));
    let over = secure
        .anonymous()
        .with(Credential::Token(secure.done("users token ann over --valid 0s").trim().into()));
    assert_eq!(secure.http(&over, "GET /status", "").await.0, 401);
    let log = secure.0.log(1);
    assert!(!log.contains("secret") && !log.contains(&token));
}
