//! With a roster, the authority's key alone admits nobody.

use std::fs;

use super::changes::of_node;
use super::*;
use crate::NODE;
use crate::issuing::{Key, Order, Signer, with_roster};

struct Site {
    dir: TempDir,
    authority: String,
    signer: Signer,
}

impl Site {
    fn new() -> Self {
        let key = Key::generate().unwrap();
        let authority = Signer::found(&key, YEAR).unwrap();
        Self {
            dir: tempfile::tempdir().unwrap(),
            signer: Signer::new(&authority, key).unwrap(),
            authority,
        }
    }

    fn roster(&self, keys: &[(&Key, &str)]) -> String {
        let keys = Vec::from_iter(keys.iter().map(|(key, name)| (key.public(), name)));
        with_roster(
            [&*self.authority],
            keys.iter().map(|(key, name)| (&**key, name.to_string(), u64::MAX)),
        )
    }

    fn files(&self, name: &str, roster: &str, chain: &str, key: &Key) -> Files {
        let [ca, cert, own] =
            ["ca", "pem", "key"].map(|end| self.dir.path().join(format!("{name}.{end}")));
        for (path, text) in [(&ca, roster), (&cert, chain), (&own, &key.pem())] {
            fs::write(path, text).unwrap();
        }
        Files { ca, own: Some((cert, own)), revoked: None }
    }

    fn issue(&self, key: &Key, name: &str, hosts: Option<&[String]>) -> String {
        self.signer.issue(&key.public(), Order { name, unit: None, hosts, valid: YEAR }).unwrap()
    }
}

#[tokio::test]
async fn a_certificate_counts_only_for_the_name_under_which_its_key_is_recorded() {
    let site = Site::new();
    let [member, ann, thief] = [(); 3].map(|()| Key::generate().unwrap());
    let roster = site.roster(&[(&member, NODE), (&ann, "ann")]);
    let files = site.files("member", &roster, &of_node(&site.signer, &member, YEAR), &member);
    let node = Tls::node(files, Mode::Require).unwrap();

    for (key, name, counts) in [(&ann, "ann", true), (&ann, "root", false), (&thief, NODE, false)] {
        let caller =
            client(site.files("caller", &site.authority, &site.issue(key, name, None), key));
        assert_eq!(handshake(&caller, Some(&node)).await.is_ok(), counts, "{name}");
    }

    // Nor does a node take the thief for a peer.
    let files = site.files("thief", &site.authority, &of_node(&site.signer, &thief, YEAR), &thief);
    let thief = Tls::node(files, Mode::Require).unwrap();
    let [why, _] = handshake(&Connector::new(node), Some(&thief)).await.unwrap_err();
    assert!(why.contains("is revoked"), "{why}");
}

#[tokio::test]
async fn a_connection_outlasts_its_certificate_but_not_its_record() {
    let site = Site::new();
    let [one, two] = [(); 2].map(|()| Key::generate().unwrap());
    let roster = site.roster(&[(&one, NODE), (&two, NODE)]);
    let [node, peer] =
        [("one", &one, YEAR), ("two", &two, Duration::from_secs(2))].map(|(name, key, valid)| {
            Tls::node(
                site.files(name, &roster, &of_node(&site.signer, key, valid), key),
                Mode::Require,
            )
            .unwrap()
        });
    let (_dialled, mut accepted) = handshake(&Connector::new(peer), Some(&node)).await.unwrap();

    tokio::time::sleep(Duration::from_millis(3_100)).await;
    node.trust(roster + "\n");
    accepted.write_all(b"?").await.unwrap();
    node.trust(site.roster(&[(&one, NODE)]));
    assert_eq!(accepted.write_all(b"?").await.unwrap_err().kind(), ErrorKind::ConnectionAborted);
}

#[tokio::test]
async fn a_worker_is_accepted_only_at_its_own_host() {
    let site = Site::new();
    let [member, worker] = [(); 2].map(|()| Key::generate().unwrap());
    let roster = site.roster(&[(&member, NODE), (&worker, "fs:2")]);
    let files = site.files("member", &roster, &of_node(&site.signer, &member, YEAR), &member);
    let node = Connector::new(Tls::node(files, Mode::Require).unwrap());

    for (host, counts) in [("127.0.0.1", true), ("elsewhere.example", false)] {
        let chain = site.issue(&worker, "fs:2", Some(&[host.to_owned()]));
        let server =
            Tls::node(site.files("worker", &roster, &chain, &worker), Mode::Require).unwrap();
        assert_eq!(handshake(&node, Some(&server)).await.is_ok(), counts, "{host}");
    }
}
