//! Files that change while they are in use, and certificates near their ends.

use std::fs;
use std::time::SystemTime;

use rcgen::{CertificateParams, DistinguishedName, DnType, date_time_ymd};
use synod_io::clock;

use super::*;
use crate::issuing::{Key, Order, Signer};

const DAY: Duration = Duration::from_secs(86_400);

async fn is_revoked(cluster: &Cluster, user: &str, node: &Tls) -> bool {
    let user = client(Files { revoked: None, ..cluster.files(user) });
    handshake(&user, Some(node)).await.is_err_and(|[_, why]| why.contains("is revoked"))
}

#[tokio::test]
async fn a_certificate_without_its_key_holds_up_no_revocation() {
    let cluster = Cluster::new();
    let node = cluster.node("one");
    cluster.issue_node("renewed", "127.0.0.1", YEAR);
    fs::copy(cluster.path("renewed.pem"), cluster.path("one.pem")).unwrap();
    cluster.authority.revoke("ann").unwrap();

    assert!(node.refresh().unwrap().is_err());
    assert!(is_revoked(&cluster, "ann", &node).await);
    assert!(node.rejection().unwrap().to_string().contains("one.key: it is not the key of"));

    fs::copy(cluster.path("renewed.key"), cluster.path("one.key")).unwrap();
    assert!(node.refresh().unwrap().is_ok() && node.rejection().is_none());
}

#[test]
fn a_damaged_list_holds_up_no_renewal() {
    let cluster = Cluster::new();
    let node = cluster.node("one");
    fs::write(cluster.path(REVOKED), "nothing").unwrap();
    cluster.issue_node("one", "db.example", YEAR);
    assert!(node.refresh().unwrap().is_err() && node.is_for("db.example"));
}

#[tokio::test]
async fn an_older_list_undoes_no_revocation() {
    let cluster = Cluster::new();
    let read = || fs::read_to_string(cluster.path(REVOKED)).unwrap();
    let older = read();
    cluster.authority.revoke("ann").unwrap();
    fs::write(cluster.path(REVOKED), older.clone() + &read()).unwrap();
    let node = cluster.node("one");
    assert!(is_revoked(&cluster, "ann", &node).await);

    fs::write(cluster.path(REVOKED), older).unwrap();
    assert!(node.refresh().unwrap().is_ok());
    assert!(is_revoked(&cluster, "ann", &node).await);
}

/// Writes a new authority, and returns it with the files for a node that has the returned key.
fn own_authority(dir: &TempDir, valid: Duration) -> (Signer, Key, Files) {
    let key = Key::generate().unwrap();
    let certificate = Signer::found(&key, valid).unwrap();
    let [ca, cert, own] = ["ca.pem", "own.pem", "own.key"].map(|name| dir.path().join(name));
    let own_key = Key::generate().unwrap();
    fs::write(&ca, &certificate).unwrap();
    fs::write(&own, own_key.pem()).unwrap();
    (
        Signer::new(&certificate, key).unwrap(),
        own_key,
        Files { ca, own: Some((cert, own)), revoked: None },
    )
}

pub(super) fn of_node(signer: &Signer, key: &Key, valid: Duration) -> String {
    let hosts = ["127.0.0.1".to_owned()];
    let order = Order { name: crate::NODE, unit: None, hosts: Some(&hosts), valid };
    signer.issue(&key.public(), order).unwrap()
}

#[test]
fn a_certificate_that_arrives_early_is_used_once_it_is_valid() {
    let dir = tempfile::tempdir().unwrap();
    let (signer, key, files) = own_authority(&dir, YEAR);
    fs::write(dir.path().join("own.pem"), of_node(&signer, &key, DAY)).unwrap();
    let node = Tls::node(files, Mode::Require).unwrap();

    let mut params = CertificateParams::new(["early.example".to_owned()]).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, crate::NODE);
    params.not_before = date_time_ymd(1970, 1, 1) + clock::now() + Duration::from_secs(3);
    fs::write(dir.path().join("own.pem"), params.signed_by(&key.0, &signer.issuer).unwrap().pem())
        .unwrap();
    assert!(node.refresh().unwrap().unwrap_err().to_string().contains("not valid yet"));

    std::thread::sleep(Duration::from_secs(3));
    assert!(node.refresh().unwrap().is_ok() && node.is_for("early.example"));
}

#[test]
fn an_intermediate_certificate_counts_for_the_expiry() {
    let dir = tempfile::tempdir().unwrap();
    let (root, key, files) = own_authority(&dir, YEAR);
    let middle_key = Key::generate().unwrap();
    let name = crate::issuing::new_name().unwrap();
    let depth = rcgen::BasicConstraints::Unconstrained;
    let params = crate::issuing::authority_params(&name, depth, 2 * DAY).unwrap();
    let link = params.signed_by(&middle_key.0, &root.issuer).unwrap().pem();

    // Another program lets a certificate outlast its issuer.
    let unlimited =
        crate::Certificate { name, serial: Vec::new(), expires: SystemTime::now() + YEAR };
    let middle = Signer::of(unlimited, middle_key).unwrap();
    fs::write(dir.path().join("own.pem"), of_node(&middle, &key, 100 * DAY) + &link).unwrap();

    let node = Tls::node(files, Mode::Require).unwrap();
    assert!(
        node.first_to_expire().expires < SystemTime::now() + 3 * DAY
            && node.authority_expires_first()
    );
}

#[test]
fn no_certificate_outlives_its_authority() {
    let issue = |valid| {
        let dir = tempfile::tempdir().unwrap();
        Authority::create(dir.path(), valid).unwrap().issue("ann", Subject::User, YEAR)
    };
    assert!(issue(DAY).unwrap().expires <= SystemTime::now() + DAY);
    assert!(
        issue(Duration::ZERO)
            .unwrap_err()
            .to_string()
            .contains("authority's certificate has expired")
    );
}

#[tokio::test]
async fn the_public_certificate_is_for_the_names_that_only_it_has() {
    let (ours, public) = (Cluster::new(), Cluster::new());
    public.issue_node("web", "localhost", YEAR);
    let policy = crate::Policy { public: public.files("web").own, ..crate::Policy::default() };
    let node = Tls::node_with(ours.files("one"), Mode::Require, policy).unwrap();

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for (host, cluster) in [("localhost", &public), ("127.0.0.1", &ours)] {
        let address = format!("{host}:{}", listener.local_addr().unwrap().port());
        let client = client(Files::trusting(cluster.path(CA)));
        let listen = async { accept(Some(&node), listener.accept().await.unwrap().0).await };
        let (dialled, accepted) = tokio::join!(client.connect(&address), listen);
        assert!(dialled.is_ok() && accepted.is_ok(), "{host}: {dialled:?}");
    }
}

/// Rewrites a list as version 1, without extensions. The signature is then wrong, which etcd ignores.
fn as_version_1(list: &[u8]) -> Vec<u8> {
    /// The length of a value's tag and length, and that of its contents.
    fn lengths(value: &[u8]) -> (usize, usize) {
        match value[1] {
            0x81 => (3, value[2].into()),
            0x82 => (4, u16::from_be_bytes([value[2], value[3]]).into()),
            short => (2, short.into()),
        }
    }
    let signed = &list[lengths(list).0..];
    let (head, length) = lengths(signed);
    let (mut rest, mut kept) = (&signed[head..head + length], Vec::new());
    while !rest.is_empty() {
        let (head, length) = lengths(rest);
        // The version is an integer, and the extensions have the tag 0xa0.
        if ![0x02, 0xa0].contains(&rest[0]) {
            kept.extend(&rest[..head + length]);
        }
        rest = &rest[head + length..];
    }
    let sequence = |all: &[u8]| [&[0x30, 0x81, u8::try_from(all.len()).unwrap()], all].concat();
    sequence(&sequence(&kept))
}

#[tokio::test]
async fn under_etcds_rule_lists_count_in_every_form_and_an_older_one_undoes_a_revocation() {
    use base64::prelude::{BASE64_STANDARD, Engine};
    use rustls::pki_types::CertificateRevocationListDer;
    use rustls::pki_types::pem::PemObject;

    let cluster = Cluster::new();
    let path = cluster.path(REVOKED);
    let older = fs::read(&path).unwrap();
    cluster.authority.issue("bo", Subject::User, YEAR).unwrap();
    cluster.authority.revoke("bo").unwrap();
    let version_2 = CertificateRevocationListDer::from_pem_file(&path).unwrap().to_vec();
    let version_1 = as_version_1(&version_2);
    let pem = |list: &[u8]| {
        let text = BASE64_STANDARD.encode(list);
        format!("-----BEGIN X509 CRL-----\n{text}\n-----END X509 CRL-----\n").into_bytes()
    };
    let policy =
        crate::Policy { requires_certificate: true, revokes_by_serial: true, ..Default::default() };
    let start = || Tls::server_with(cluster.files("one"), policy.clone());

    for list in [pem(&version_1), pem(&version_2), version_1, version_2.clone()] {
        fs::write(&path, list).unwrap();
        let server = start().unwrap();
        assert!(is_revoked(&cluster, "bo", &server).await);
        let ann = client(Files { revoked: None, ..cluster.files("ann") });
        assert!(handshake(&ann, Some(&server)).await.is_ok());

        fs::write(&path, &older).unwrap();
        server.refresh().unwrap().unwrap();
        assert!(!is_revoked(&cluster, "bo", &server).await);
    }

    fs::write(&path, &version_2[..version_2.len() - 1]).unwrap();
    assert!(start().unwrap_err().to_string().contains("no revocation list in DER or in PEM"));
}
