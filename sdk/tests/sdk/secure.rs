//! Replicated services with TLS.

use std::path::Path;
use std::time::Duration;

use synod_sdk::{ErrorKind, Tls};
use synod_tls::authority::{Authority, Subject};

use crate::group::Command::Push;
use crate::group::{Group, client};

fn identity(certs: &Path, name: &str) -> Tls {
    let file = |extension| certs.join(format!("{name}.{extension}"));
    Tls::trusting(certs.join("ca.pem")).with_certificate(file("pem"), file("key"))
}

fn start(certs: &Path) -> Group {
    let valid = Duration::from_hours(24);
    let authority = Authority::create(certs, valid).unwrap();
    authority.issue("ann", Subject::User, valid).unwrap();
    Group::start(2, |config, address| {
        let (host, _) = address.split_once(':').unwrap();
        let name = format!("node-{}", address.replace(['.', ':'], "-"));
        authority.issue(&name, Subject::Node(&[host.into()]), valid).unwrap();
        config.tls = Some(identity(certs, &name));
    })
}

#[tokio::test]
async fn groups_in_one_process_admit_only_the_clients_of_their_own_authority() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let certs = [dirs[0].path(), dirs[1].path()];
    let groups = certs.map(start);
    for own in 0..2 {
        let with = |tls| client(&groups[own].cluster().with_tls(tls).unwrap());
        let ann = with(identity(certs[own], "ann"));
        ann.write(Push(own as u64)).await.unwrap();

        let anonymous = Tls::trusting(certs[own].join("ca.pem"));
        let other = certs[1 - own];
        for stranger in [
            client(&groups[own].cluster()),
            with(identity(other, "ann")),
            with(anonymous.clone()),
            with(anonymous.with_certificate(other.join("ann.pem"), other.join("ann.key"))),
            with(identity(certs[own], "ann").with_token("unused")),
        ] {
            assert_eq!(stranger.write(Push(9)).await.unwrap_err().kind(), ErrorKind::Refused);
        }
        assert_eq!(ann.remove_member(2).await.unwrap_err().kind(), ErrorKind::Refused);
        assert_eq!(ann.read(()).await.unwrap(), [own as u64]);
    }
}

#[tokio::test]
async fn a_directory_that_ran_with_tls_starts_without_it_only_on_request() {
    let certs = tempfile::tempdir().unwrap();
    let mut group = start(certs.path());
    group.nodes.clear();
    let config = group.configs.get_mut(&1).unwrap();
    config.tls = None;
    let refused = (group.program)(config).err().unwrap().to_string();
    assert!(refused.contains("has run with TLS"), "{refused}");

    std::fs::remove_file(group.dir.path().join("1/requires-tls")).unwrap();
    group.restart(1);
}
