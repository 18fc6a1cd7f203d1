//! The TLS flags of the `etcd` command line: versions, cipher suites, allowed names, and rotation.

use std::process::{Command, Stdio};

use synod_kv_etcd::client::Client;
use synod_net::http::{Request, Timeouts};
use synod_tls::{Connector, Files, Policy, Tls};

use super::pki::{BOTH, FLAGS};
use super::{Members, gateway, put};
use crate::cluster::{TIMEOUT, until};

const AES_128: &str = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
const AES_256: &str = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384";

impl Members {
    /// A caller who speaks only TLS 1.2 with `suite`, or only TLS 1.3 without one.
    fn speaking(&self, suite: Option<&str>) -> Connector {
        let mut policy = Policy::default();
        (policy.refuses_tls12, policy.refuses_tls13) = (suite.is_none(), suite.is_some());
        policy.tls12_suites = suite.map(|suite| vec![suite.into()]);
        Connector::new(Tls::peer_with(self.files("ca", "peer"), policy).unwrap())
    }

    /// Whether the first member's peer port answers the owner of the certificate `name`.
    async fn peer_port_serves(&self, name: &str) -> bool {
        let client =
            synod_net::http::Client::new(self.connector(name), Timeouts::new(TIMEOUT, TIMEOUT));
        let address = format!("127.0.0.1:{}", self.ports[0] + 1);
        client.send(&address, &Request::get("/kv/a")).await.is_ok()
    }
}

#[tokio::test]
#[ignore = "ci: needs openssl"]
async fn versions_and_cipher_suites_are_those_of_the_flags() {
    let Some(mut members) = Members::with_certificates(1) else { return };
    for (flags, expected) in [
        ("", [true, true, true]),
        ("--tls-min-version TLS1.3", [false, false, true]),
        (&format!("--tls-max-version TLS1.2 --cipher-suites {AES_256}"), [false, true, false]),
    ] {
        members = members.run(&format!("{FLAGS} {flags}")).await;
        for (suite, is_served) in [Some(AES_128), Some(AES_256), None].into_iter().zip(expected) {
            let caller = members.speaking(suite);
            assert_eq!(members.serves(0, &caller).await, is_served, "{flags}: {suite:?}");
        }
        // synod's own client takes what the server offers, as the import from an old etcd needs.
        assert!(members.serves(0, &members.connector("ann")).await, "{flags}");
        members.kill();
    }
}

#[tokio::test]
#[ignore = "ci: needs openssl"]
async fn a_client_that_offers_both_versions_of_http_gets_the_one_for_grpc() {
    let Some(members) = Members::with_certificates(1) else { return };
    let members = members.run(FLAGS).await;
    let Files { ca, own, .. } = members.files("ca", "ann");
    let (certificate, key) = own.unwrap();
    let mut command = Command::new("openssl");
    command.args([
        "s_client",
        "-alpn",
        "http/1.1,h2",
        "-connect",
        &members.url(0)["https://".len()..],
    ]);
    command.arg("-CAfile").arg(ca).arg("-cert").arg(certificate).arg("-key").arg(key);
    let output = command.stdin(Stdio::null()).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("ALPN protocol: h2"), "{output:?}");
}

#[tokio::test]
#[ignore = "ci: needs openssl"]
async fn a_client_of_a_shared_authority_is_no_peer_and_names_restrict_both_ports() {
    let Some(members) = Members::with_certificates(1) else { return };
    let mut members = members.run(FLAGS).await;
    assert!(members.peer_port_serves("server").await);
    assert!(!members.peer_port_serves("ann").await);
    members.kill();

    for peers in ["cn other,peer", "hostname peer.example"] {
        let names =
            format!("--peer-cert-allowed-{peers} --client-cert-allowed-hostname ann.example");
        members = members.run(&format!("{FLAGS} {names}")).await;
        assert!(members.peer_port_serves("peer").await);
        assert!(!members.peer_port_serves("server").await);
        assert!(members.serves(0, &members.connector("ann")).await);
        assert!(!members.serves(0, &members.connector("peer")).await);
        members.kill();
    }
}

#[tokio::test]
#[ignore = "ci: needs openssl"]
async fn a_peer_must_call_from_a_host_of_its_certificate() {
    let Some(members) = Members::with_certificates(1) else { return };
    for (name, hosts) in [
        ("far", "IP:127.0.0.9"),
        ("own", "IP:127.0.0.9"),
        ("named", "IP:127.0.0.9,DNS:localhost"),
        ("hostless", "email:ann@db.example"),
    ] {
        members.issue_for(name, "ca", BOTH, hosts);
    }
    let flags = format!("{FLAGS} --peer-client-cert-file own.crt --peer-client-key-file own.key");
    let is_peer = async |members: &Members, name: &str| {
        let timeouts = Timeouts::new(TIMEOUT, TIMEOUT);
        let client = synod_net::http::Client::new(members.connector(name), timeouts);
        let address = format!("127.0.0.1:{}", members.ports[0] + 1);
        client.send(&address, &Request::get("/members")).await.unwrap().status() == 200
    };

    let mut members = members.run(&flags).await;
    for name in ["peer", "own", "named", "hostless"] {
        assert!(is_peer(&members, name).await, "{name}");
    }
    assert!(!is_peer(&members, "far").await);
    assert!(members.serves(0, &members.connector("far")).await, "clients are not compared");

    for (more, expected) in
        [("", false), ("--experimental-peer-skip-client-san-verification", true)]
    {
        members.kill();
        members = members.run(&format!("{flags} {more}")).await;
        assert_eq!(is_peer(&members, "far").await, expected, "{more}");
    }

    // Releases 0.1.5 and 0.1.6 wrote a key that is now ignored. Templates often spell out the default.
    members.kill();
    let file = "m0.etcd/synod-members.json";
    let old = members.read(file).replacen('{', "{\n  \"compares_peer_addresses\": true,", 1);
    members.write(file, &old);
    let members = members.run(&format!("{flags} --peer-skip-client-san-verification=false")).await;
    assert!(!is_peer(&members, "far").await);
}

#[tokio::test]
#[ignore = "ci: needs openssl"]
async fn an_http_url_beside_an_https_one_has_its_own_rules() {
    let Some(members) = Members::with_certificates(1) else { return };
    let (port, plain) = (members.ports[0], crate::cluster::three_ports());
    let urls = format!("--listen-client-urls {},http://127.0.0.1:{plain}", members.url(0));
    let members = members.run(&format!("{FLAGS} {urls}")).await;
    let client = Client::connect(&format!("127.0.0.1:{plain}")).await.unwrap();
    client.call(&put("a", "1")).await.unwrap();

    for path in ["/health", "/metrics"] {
        assert_eq!(gateway::get(port, path).await.unwrap().0, 400, "{path}");
    }
    let anonymous = Tls::client(Files::trusting(members.dir.path().join("ca.crt"))).unwrap();
    assert!(!members.serves(0, &Connector::new(anonymous)).await);
    assert!(members.serves(0, &members.connector("ann")).await);
}

#[tokio::test]
#[ignore = "ci: needs openssl"]
async fn certificates_and_their_authority_are_replaced_without_a_restart() {
    let Some(members) = Members::with_certificates(2) else { return };
    let issue = |members: &Members, authority| {
        for (name, usage) in [("server", BOTH), ("peer", "serverAuth"), ("out", "clientAuth")] {
            members.issue(name, authority, usage);
        }
    };
    issue(&members, "ca");
    members.create_authority("new");
    members.issue("bo", "new", "clientAuth");
    members.write("old.crt", members.read("ca.crt"));
    let flags = format!("{FLAGS} --peer-client-cert-file out.crt --peer-client-key-file out.key");
    let members = members.run(&flags).await;
    let caller =
        |authority, name| Connector::new(Tls::client(members.files(authority, name)).unwrap());
    let all_serve = async |caller: Connector| {
        let both = async || members.serves(0, &caller).await && members.serves(1, &caller).await;
        until("both members serve the caller", async || both().await.then_some(())).await;
    };

    members.write("ca.crt", members.read("old.crt") + &members.read("new.crt"));
    all_serve(caller("old", "bo")).await;
    issue(&members, "new");
    all_serve(caller("new", "ann")).await;

    // The link between the members still has the old certificates, so they must connect again.
    members.write("ca.crt", members.read("new.crt"));
    let ann = caller("new", "ann");
    until("ann is refused", async || (!members.serves(0, &ann).await).then_some(())).await;
    let has_reconnected = async || {
        let sessions = members.metric(members.ports[0] + 2, "synod_peer_sessions_total").await;
        (sessions >= 2.0).then_some(())
    };
    until("the members have connected again", has_reconnected).await;
    all_serve(caller("new", "bo")).await;
}

#[tokio::test]
#[ignore = "ci: needs openssl"]
async fn a_member_with_a_damaged_log_rejoins_with_its_peer_certificate() {
    let Some(members) = Members::with_certificates(3) else { return };
    let mut members = members.run(FLAGS).await;
    let ann = members.connector("ann");
    let client = Client::connect_with(&ann, &members.url(0)).await.unwrap();
    until("the key is written", async || client.call(&put("a", "kept")).await.ok()).await;

    members.kill();
    let dir = members.dir.path().join("m0.etcd/synod");
    crate::rejoin::damage_log(&dir);
    members.spawn(FLAGS);
    crate::rejoin::until_rejoined(&dir, 1).await;
    members.kill_one(1);
    let read = until("the member serves with its own vote", async || {
        let client = Client::connect_with(&ann, &members.url(0)).await.ok()?;
        client.call(&super::range("a", "")).await.ok()
    });
    assert_eq!(read.await.kvs[0].value, "kept");
}
