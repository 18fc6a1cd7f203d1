//! Mistakes in setting a cluster up are reported, and other users of the machine cannot read its data.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use super::*;
use crate::cluster::run;

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn users_change_their_own_password_and_no_other() {
    let secure = Secure::start(3, r#""kv""#).await;
    assert_eq!(secure.with(&[], "users add ann --password", "first secret\n").code, Some(0));
    let token = secure.done("users token ann ci");
    let ann = |password| [("SYNOD_USER", "ann"), ("SYNOD_PASSWORD", password)];
    for (who, words) in [
        (&ann("first secret")[..], "users password root"),
        (&ann("first secret"), "users password ann --none"),
        (&[("SYNOD_TOKEN", &*token)], "users password ann"),
        (&[("SYNOD_CERT", "certs/ann.pem")], "users password ann"),
    ] {
        let ran = secure.with(who, words, "stolen secret\n");
        assert!(ran.code == Some(3) && ran.err.contains("ann lacks admin"), "{words}: {ran:?}");
    }
    // At every node, so that some of the changes are handed on to the leader.
    let passwords = ["first secret", "second secret", "third secret", "fourth secret"];
    for (address, pair) in secure.0.https.iter().zip(passwords.windows(2)) {
        let variables = [&ann(pair[0])[..], &[("SYNOD_CA", "certs/ca.pem")]].concat();
        until("this node knows the password", async || {
            let ran = secure.with(&variables, &format!("users me --cluster {address}"), "");
            (ran.code == Some(0)).then_some(())
        })
        .await;
        let ran =
            secure.with(&variables, &format!("users password ann --cluster {address}"), pair[1]);
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }
    // Only the node that was asked has confirmed the last change.
    let variables = [&ann("fourth secret\r\n")[..], &[("SYNOD_CA", "certs/ca.pem")]].concat();
    let ran = secure.with(&variables, &format!("users me --cluster {}", secure.0.https[2]), "");
    assert_eq!(ran.code, Some(0), "the line end is no part of a password: {ran:?}");

    let ran = secure.synod("roles grant shop read KV shop/");
    assert!(ran.code == Some(3) && ran.err.contains("no service \"KV\""), "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_certificate_for_another_host_and_a_readable_key_are_reported_by_check_and_start() {
    let mut secure = Secure::make(1, TLS);
    let check = |secure: &Secure| secure.0.synod(&["node", "--check", "--config", "node1.toml"]);
    assert!(check(&secure).out.contains("ok       tls"));
    secure.done("certs node any db1");
    fs::set_permissions(secure.0.path("certs/any.key"), Permissions::from_mode(0o644)).unwrap();
    let ran = check(&secure);
    secure.0.run(1);
    for words in ["any.pem is not for 127.0.0.1", "any.key lets every user read it"] {
        assert!(ran.code == Some(0) && ran.out.contains(words), "{ran:?}");
        secure.logs(1, words).await;
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn garbage_at_the_client_port_is_logged() {
    let secure = Secure(Cluster::start(1).await);
    let mut stream = Connector::default().connect(&secure.0.clients[0]).await.unwrap();
    stream.write_all(b"SSH-2.0-OpenSSH\r\n").await.unwrap();
    secure.logs(1, "a caller at the client port does not speak its protocol").await;
}

#[tokio::test]
#[ignore = "ci: needs root and setpriv"]
async fn another_user_reads_no_data_and_no_sandbox_unless_its_task_opens_it() {
    if !rustix::process::geteuid().is_root() || Command::new("setpriv").arg("-V").output().is_err()
    {
        return synod_skip::skipped("it needs root and setpriv");
    }
    let mut cluster = Cluster::make(1, "services = [\"kv\", \"store\", \"fs\", \"tasks\"]");
    let (top, dir) = (cluster.path(""), cluster.path("node1"));
    fs::set_permissions(&top, Permissions::from_mode(0o755)).unwrap();
    let assert_private = || {
        let files = run(Command::new("grep").args(["-rlsa", "SECRET"]).arg(&dir)).out;
        assert!(files.contains("/log/") && files.contains("/stdout"), "{files}");
        assert!(files.contains("/.env"), "{files}");
        for file in files.lines() {
            let ran = run(Command::new("head").args(["-c1", file]).uid(5555).gid(5555));
            assert!(ran.code == Some(1) && ran.out.is_empty(), "{file}: {ran:?}");
        }
    };
    let opens = "umask 022; echo mine >file; chmod 711 $MESOS_SANDBOX; \
                 setpriv --reuid 5555 --regid 5555 --clear-groups cat $MESOS_SANDBOX/file";
    let run_task = |cluster: &Cluster| {
        let words = "tasks --timeout-ms 60000 run --name a --wait --sandbox -- sh -c";
        for (script, out) in [("umask 022; echo SECRET | tee .env", "SECRET\n"), (opens, "mine\n")]
        {
            let ran = cluster.synod(&words.split(' ').chain([script]).collect::<Vec<_>>());
            assert_eq!(ran.out, out, "{ran:?}");
        }
    };
    cluster.run(1);
    cluster.ready().await;
    run_task(&cluster);
    assert_private();

    // Earlier releases left everything readable.
    cluster.kill(1);
    let open = ["-name", "stdout", "-o", "-exec", "chmod", "go+rX", "{}", "+"];
    assert_eq!(run(Command::new("find").arg(&dir).args(open)).code, Some(0));
    cluster.run(1);
    cluster.ready().await;
    run_task(&cluster);
    assert_private();
}
