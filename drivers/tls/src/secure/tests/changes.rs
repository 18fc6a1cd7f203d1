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
