//! The API over TLS: on a secure synod cluster, and with the certificates of an etcd cluster.

use std::path::Path;
use std::process::Command;

use synod_kv_etcd::client::Client;
use synod_kv_etcd::messages::{
    AuthDisableRequest, AuthRoleGetRequest, AuthStatusRequest, SnapshotRequest,
};
use synod_kv_etcd::{Code, Status};
use synod_tls::{Connector, Files, Tls};

use super::{Members, auth, peer, put, range};
use crate::cluster::{run, synod, until};
use crate::secure::Secure;

/// Connects with the authority in `certs`, and with the certificate of this name.
async fn connect(certs: &Path, name: Option<&str>, address: &str) -> Client {
    let own =
        name.map(|name| ["pem", "key"].map(|ending| certs.join(format!("{name}.{ending}"))).into());
    let tls = Tls::client(Files { own, ..Files::trusting(certs.join("ca.pem")) }).unwrap();
    Client::connect_with(&Connector::new(tls), address).await.unwrap()
}

#[tokio::test]
#[ignore = "ci: needs etcd"]
async fn a_secure_cluster_applies_its_users_and_roles_to_the_api() {
    let secure = Secure::start(1, r#""kv", "etcd""#).await;
    let (certs, address) = (secure.0.path("certs"), &secure.0.clients[0]);
    secure.done("roles grant writers read,write kv a/");
    secure.done("users add ann --role writers");
    let [root, ann, bo] = ["root", "ann", "bo"].map(|name| connect(&certs, Some(name), address));
    let (root, ann) = (root.await, ann.await);
    ann.call(&put("a/1", "")).await.unwrap();
    assert_eq!(ann.call(&put("b", "")).await, Err(Status::PERMISSION_DENIED));
    assert_eq!(bo.await.call(&put("a/1", "")).await, Err(Status::PERMISSION_DENIED));
    let anonymous = connect(&certs, None, address).await;
    assert_eq!(anonymous.call(&range("a/1", "")).await.unwrap_err().code, Code::InvalidArgument);
    assert!(root.call(&AuthStatusRequest {}).await.unwrap().enabled);
    assert_eq!(root.call(&AuthDisableRequest {}).await.unwrap_err().code, Code::FailedPrecondition);
    let granted = root.call(&AuthRoleGetRequest { role: "writers".into() }).await.unwrap().perm;
    assert_eq!((granted.len(), &granted[0].range_end[..]), (1, &b"a0"[..]));

    let snapshot = async || {
        let (mut sender, mut pieces) = ann.stream().await.unwrap();
        sender.send(&SnapshotRequest {}).unwrap();
        pieces.next().await
    };
    assert_eq!(snapshot().await.err(), Some(Status::PERMISSION_DENIED));
    secure.done("roles grant writers admin backup");
    until("the snapshot is allowed", async || snapshot().await.ok().flatten()).await;

    if let Some(etcdctl) = peer("etcdctl") {
        let line = format!(
            "--endpoints https://{address} --cacert ca.pem --cert root.pem --key root.key \
             --command-timeout 60s role grant-permission writers write m p"
        );
        let ran = run(Command::new(etcdctl).current_dir(&certs).env_clear().args(line.split(' ')));
        assert_eq!(ran.code, Some(0), "{ran:?}");
        assert!(secure.done("roles list").contains(r#"write on kv from "m" to "p""#));
        let ann = [("SYNOD_CERT", "certs/ann.pem")];
        assert_eq!(secure.with(&ann, "kv put n 1", "").code, Some(0));
        assert!(secure.with(&ann, "kv put p 1", "").err.contains("permission denied"));
    }
}

#[tokio::test]
#[ignore = "ci: needs openssl"]
async fn the_command_line_takes_certificates_of_any_name_and_leaves_no_plain_way_in() {
    let mut members = Members::of_synod(2);
    members.scheme = "https";
    for words in ["init", "client root", "client ann"] {
        assert_eq!(members.synod(&format!("certs {words}")).code, Some(0));
    }
    let certs = members.dir.path().join("certs");
    let issue = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -CA ca.pem -CAkey ca.key \
        -subj /CN=db -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE -keyout db.key -out db.pem";
    let issued = Command::new("openssl").current_dir(&certs).args(issue.split(' ')).output();
    if !issued.is_ok_and(|issued| issued.status.success()) {
        return synod_skip::skipped("openssl 3 is not installed");
    }
    let flags = ["", "peer-"].map(|side| {
        format!(
            "--{side}cert-file certs/db.pem --{side}key-file certs/db.key \
             --{side}trusted-ca-file certs/ca.pem --{side}client-cert-auth"
        )
    });
    let members = members.run(&flags.join(" ")).await;
    let ann = connect(&certs, Some("ann"), &members.url(0)).await;
    ann.call(&put("z", "1")).await.unwrap();
    assert!(connect(&certs, None, &members.url(0)).await.call(&range("z", "")).await.is_err());
    assert_eq!(super::gateway::get(members.ports[0], "/kv/z").await.unwrap().0, 400);
    let client_port = format!("127.0.0.1:{}", members.ports[0]);
    assert!(Client::connect(&client_port).await.unwrap().call(&range("z", "")).await.is_err());
    let removal = ["members", "remove", "2", "--cluster", &client_port];
    let removed = run(synod(members.dir.path()).args(removal));
    assert!(removed.err.contains("etcd's API only"), "{removed:?}");

    // synod's own commands work at the peer port, and only with a certificate.
    let mut command = synod(members.dir.path());
    command.args(["kv", "get", "z", "--cluster", &format!("127.0.0.1:{}", members.ports[0] + 1)]);
    assert_ne!(run(command.env("SYNOD_CA", "certs/ca.pem")).code, Some(0));
    assert_eq!(run(command.env("SYNOD_CERT", "certs/db.pem")).out, "1\n");

    let has_warned =
        || members.read("m0.log").contains("clients and peers have the same authority");
    assert!(!has_warned());
    auth::enable(&connect(&certs, Some("root"), &members.url(0)).await).await;
    until("the shared authority is reported", async || has_warned().then_some(())).await;
    ann.call(&put("a", "")).await.unwrap();
    assert_eq!(ann.call(&range("z", "")).await, Err(Status::PERMISSION_DENIED));

    let target = Members::start(1).await;
    let import = format!("kv import --etcd {} --cacert {}/ca.pem", members.url(0), certs.display());
    let with =
        |name| format!("{import} --cert {0}/{name}.pem --key {0}/{name}.key", certs.display());
    assert!(target.synod(&with("ann")).err.contains("permission denied"));
    assert!(target.synod(&with("root")).err.contains("--accept tls,users"));
    let ran = target.synod(&(with("root") + " --accept tls,users"));
    assert!(ran.out.ends_with("\nimported 2 keys and 0 leases at revision 3\n"), "{ran:?}");

    // This target has TLS for its clients, and none at the peer port, which the command uses.
    let mut target = Members::of_synod(1);
    let (port, own) = (target.ports[0], certs.join("db").display().to_string());
    target.spawn(&format!(
        "--cert-file {own}.pem --key-file {own}.key --listen-client-urls https://127.0.0.1:{port} \
         --advertise-client-urls https://127.0.0.1:{port}"
    ));
    let check = with("root") + " --accept users --check";
    until("no gap is left", async || (target.synod(&check).code == Some(0)).then_some(())).await;
}
