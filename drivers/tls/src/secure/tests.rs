//! Tests of loopback connections, and of both sides' error messages.

mod changes;
mod roster;

use std::io::{ErrorKind, Read};
use std::path::PathBuf;
use std::time::Duration;

use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::authority::{Authority, CA, REVOKED, Subject};
use crate::{Connector, Files, Mode, Stream, Tls, accept};

const YEAR: Duration = Duration::from_secs(365 * 86_400);

struct Cluster {
    dir: TempDir,
    authority: Authority,
}

impl Cluster {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        drop(Authority::create(dir.path(), 10 * YEAR).unwrap());
        let cluster = Self { authority: Authority::open(dir.path()).unwrap(), dir };
        cluster.issue_node("one", "127.0.0.1", YEAR);
        cluster.authority.issue("ann", Subject::User, YEAR).unwrap();
        cluster
    }

    fn issue_node(&self, name: &str, host: &str, valid: Duration) {
        self.authority.issue(name, Subject::Node(&[host.into()]), valid).unwrap();
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn files(&self, name: &str) -> Files {
        let own = (self.path(&format!("{name}.pem")), self.path(&format!("{name}.key")));
        Files { ca: self.path(CA), own: Some(own), revoked: Some(self.path(REVOKED)) }
    }

    fn node(&self, name: &str) -> Tls {
        Tls::node(self.files(name), Mode::Require).unwrap()
    }
}

#[test]
fn new_keys_use_the_curve_with_cheap_handshakes() {
    let cluster = Cluster::new();
    for name in ["ca.key", "one.key", "ann.key"] {
        let text = std::fs::read_to_string(cluster.path(name)).unwrap();
        let key = rcgen::KeyPair::from_pem(&text).unwrap();
        assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256, "{name}");
    }
}

fn client(files: Files) -> Connector {
    Connector::new(Tls::client(files).unwrap())
}

/// Connects and exchanges a byte. Returns both streams, or both error messages.
async fn handshake(
    client: &Connector,
    server: Option<&Tls>,
) -> Result<(Stream, Stream), [String; 2]> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let dial = async {
        let mut stream = client.connect(&address).await?;
        stream.write_all(b"?").await?;
        stream.read_u8().await.map(|_| stream)
    };
    let listen = async {
        let accepted = accept(server, listener.accept().await.unwrap().0).await;
        let mut stream = accepted.map_err(|refused| refused.why().unwrap().to_owned())?;
        stream.read_u8().await.unwrap();
        stream.write_all(b"!").await.unwrap();
        Ok::<_, String>(stream)
    };
    match tokio::join!(dial, listen) {
        (Ok(here), Ok(there)) => Ok((here, there)),
        (here, there) => Err([here.unwrap_err().to_string(), there.unwrap_err()]),
    }
}

#[tokio::test]
async fn both_sides_report_why_a_handshake_failed() {
    let (ours, theirs) = (Cluster::new(), Cluster::new());
    ours.issue_node("elsewhere", "db.example", YEAR);
    ours.authority.issue("old", Subject::User, Duration::ZERO).unwrap();
    ours.authority.issue("bo", Subject::User, YEAR).unwrap();
    ours.authority.revoke("bo").unwrap();
    ours.issue_node("stolen", "127.0.0.1", YEAR);
    ours.authority.revoke("stolen").unwrap();
    // A node does not start with a certificate that has expired, so this one must stay valid until
    // the node has started.
    ours.issue_node("aging", "127.0.0.1", Duration::from_secs(4));
    let aging = ours.node("aging");
    tokio::time::sleep(Duration::from_millis(5_100)).await;
    let (ann, one) = (client(ours.files("ann")), ours.node("one"));
    let foreign = Files { own: theirs.files("ann").own, ..ours.files("ann") };
    for (client, server, client_error, server_error) in [
        (
            &ann,
            Some(&ours.node("elsewhere")),
            "is not for 127.0.0.1, but for [db.example]",
            "is for another host",
        ),
        (
            &ann,
            Some(&theirs.node("one")),
            "is from another authority",
            "authority that it does not know",
        ),
        (
            &ann,
            Some(&ours.node("stolen")),
            "its certificate is revoked",
            "this side, which is revoked",
        ),
        (&ann, Some(&aging), "its certificate has expired", "this side, which has expired"),
        (&ann, None, "the peer does not use TLS", "has no [tls]"),
        (
            &client(ours.files("old")),
            Some(&one),
            "this side, which has expired",
            "its certificate has expired",
        ),
        (
            &client(ours.files("bo")),
            Some(&one),
            "this side, which is revoked",
            "its certificate is revoked",
        ),
        (
            &client(foreign),
            Some(&one),
            "authority that it does not know",
            "is from another authority",
        ),
    ] {
        let [here, there] = handshake(client, server).await.unwrap_err();
        assert!(here.contains(client_error) && there.contains(server_error), "{here}; {there}");
    }
    let [_, there] = handshake(&Connector::default(), Some(&one)).await.unwrap_err();
    assert!(there.contains("does not use TLS, which is required"), "{there}");
}

#[tokio::test]
async fn a_node_takes_any_node_of_its_cluster_by_whatever_name_and_no_other() {
    let (ours, theirs) = (Cluster::new(), Cluster::new());
    for name in ["elsewhere", "stolen"] {
        ours.issue_node(name, "db.example", YEAR);
    }
    theirs.issue_node("elsewhere", "db.example", YEAR);
    ours.authority.revoke("stolen").unwrap();
    let one = Connector::new(ours.node("one"));
    let (here, there) = handshake(&one, Some(&ours.node("elsewhere"))).await.unwrap();
    assert!(here.certificate().unwrap().is_node() && there.certificate().unwrap().is_node());
    // Ignoring the host name must not hide other faults of a certificate.
    for (other, why) in
        [(ours.node("stolen"), "revoked"), (theirs.node("elsewhere"), "another authority")]
    {
        let [client_error, _] = handshake(&one, Some(&other)).await.unwrap_err();
        assert!(client_error.contains(why), "{client_error}");
    }
}

#[tokio::test]
async fn new_files_are_used_at_once_and_a_revocation_ends_what_is_open() {
    let cluster = Cluster::new();
    let (ann, one) = (client(cluster.files("ann")), cluster.node("one"));
    let (mut here, mut there) = handshake(&ann, Some(&one)).await.unwrap();
    assert_eq!(there.certificate().unwrap().name, "ann");
    assert!(one.refresh().is_none() && one.first_to_expire().warning().is_none());

    std::fs::copy(cluster.path("ann.key"), cluster.path("one.key")).unwrap();
    assert!(one.refresh().unwrap().unwrap_err().to_string().contains("is not the key of"));
    handshake(&ann, Some(&one)).await.expect("the old files stay in use");

    cluster.issue_node("one", "127.0.0.1", YEAR / 36);
    one.refresh().unwrap().unwrap();
    let (renewed, _) = handshake(&ann, Some(&one)).await.unwrap();
    assert!(renewed.certificate().unwrap().warning().unwrap().ends_with("expires in 10 days"));
    here.write_all(b"1").await.unwrap();
    assert_eq!(there.read_u8().await.unwrap(), b'1');

    cluster.authority.revoke("ann").unwrap();
    one.refresh().unwrap().unwrap();
    here.write_all(b"2").await.unwrap();
    assert_eq!(there.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionAborted);
}

#[tokio::test]
async fn what_a_write_leaves_behind_goes_out_while_the_writer_reads_and_a_thread_misses_nothing() {
    let cluster = Cluster::new();
    let (mut here, mut there) =
        handshake(&client(cluster.files("ann")), Some(&cluster.node("one"))).await.unwrap();
    let mut sent = Vec::new();
    // Until neither the socket nor the stream takes any more.
    loop {
        let piece = [sent.len() as u8; 9_999];
        let Ok(count) = here.try_write(&piece) else { break };
        sent.extend_from_slice(&piece[..count]);
    }
    let mut got = vec![0; sent.len()];
    there.read_exact(&mut got[..10]).await.unwrap();
    let mut there = there.into_blocking().unwrap();
    let thread = std::thread::spawn(move || {
        there.read_exact(&mut got[10..]).unwrap();
        there.send(b"!").unwrap();
        got
    });
    assert_eq!(here.read_u8().await.unwrap(), b'!');
    assert!(thread.join().unwrap() == sent);
}

#[test]
fn files_that_are_of_no_use_are_named() {
    let (ours, theirs) = (Cluster::new(), Cluster::new());
    let fault = |files: Files| Tls::node(files, Mode::Require).unwrap_err().to_string();
    for (files, why) in [
        (ours.files("ann"), "ann.pem: its common name is \"ann\""),
        (ours.files("nobody"), "cannot read"),
        (
            Files { ca: theirs.path(CA), ..ours.files("one") },
            "one.pem: its certificate is from another",
        ),
        (Files { ca: ours.path("one.key"), ..ours.files("one") }, "one.key: it has no certificate"),
        (
            Files { revoked: Some(ours.path(CA)), ..ours.files("one") },
            "ca.pem: it has no revocation list",
        ),
    ] {
        assert!(fault(files.clone()).contains(why), "{}", fault(files));
    }
    let text = std::fs::read_to_string(ours.path(CA)).unwrap();
    std::fs::write(ours.path(CA), format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"))).unwrap();
    let files = ours.files("one");
    assert!(Tls::node(files, Mode::Require).is_ok(), "as Windows saves it");
}

#[test]
fn the_listed_suites_of_tls_1_2_are_the_implemented_ones() {
    let suites = rustls::crypto::ring::ALL_CIPHER_SUITES.iter();
    let suites = suites.filter(|suite| suite.tls13().is_none());
    let mut names = Vec::from_iter(suites.filter_map(|suite| suite.suite().as_str()));
    names.sort_unstable();
    assert_eq!(names, crate::Policy::TLS12_SUITES);
}

#[test]
fn a_node_knows_the_hosts_of_its_certificate() {
    let node = Cluster::new().node("one");
    assert!(node.is_for("127.0.0.1") && !node.is_for("127.0.0.2") && !node.is_for("db1"));
}

#[test]
#[ignore = "ci: needs openssl"]
fn keys_and_certificates_that_are_not_supported_are_refused_by_name() {
    let cluster = Cluster::new();
    let openssl = |words: &str| {
        let mut command = std::process::Command::new("openssl");
        let ran = command.args(words.split(' ')).current_dir(cluster.dir.path()).output().ok()?;
        assert!(ran.status.success(), "{words}: {ran:?}");
        String::from_utf8(ran.stdout).ok()
    };
    if openssl("version").is_none() {
        return synod_skip::skipped("openssl is not installed");
    }
    let refusal = |certificate: &str, key: &str| {
        let own = Some((cluster.path(certificate), cluster.path(key)));
        Tls::client(Files { own, ..cluster.files("ann") }).unwrap_err().to_string()
    };
    for (make, words) in [
        ("pkey -in ann.key -aes128 -passout pass:secret -out bad.key", "the key is encrypted"),
        ("ec -in ann.key -aes128 -passout pass:secret -out bad.key", "the key is encrypted"),
        ("genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-521 -out bad.key", "not P-521"),
    ] {
        openssl(make);
        assert!(refusal("ann.pem", "bad.key").contains(words), "{make}");
    }

    openssl("req -x509 -key bad.key -subj /CN=other -out p521.pem");
    openssl("req -new -key one.key -subj /CN=node -out one.csr");
    std::fs::write(cluster.path("v3"), "subjectAltName=DNS:db1").unwrap();
    let sign = "x509 -req -in one.csr -set_serial 1 -out one.pem";
    openssl(&format!("{sign} -CA p521.pem -CAkey bad.key -extfile v3"));
    let files = Files { ca: cluster.path("p521.pem"), revoked: None, ..cluster.files("one") };
    let why = Tls::node(files, Mode::Require).unwrap_err().to_string();
    assert!(why.contains("not P-521"), "{why}");

    openssl(&format!("{sign} -CA ca.pem -CAkey ca.key"));
    if !openssl("x509 -in one.pem -text").unwrap().contains("Version: 1") {
        return synod_skip::skipped("this openssl makes no certificates of version 1");
    }
    assert!(refusal("one.pem", "one.key").contains("X.509 version 1"));
}
