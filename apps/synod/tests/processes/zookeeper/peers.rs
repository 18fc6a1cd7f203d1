//! ZooKeeper's files and clients: moving in and out, `zkCli.sh`, Curator and kazoo.

use std::fs;
use std::path::Path;
use std::process::Command;

use synod_zookeeper_client::{Client, Error, Options, Request, Response};

use super::differential::{FLAGS, Requests, Side};
use super::ensemble::{Ensemble, JAR, Program, has_zookeeper, java};
use super::{EPHEMERAL, SEQUENTIAL, ask, children, client, create, options, read};
use crate::cluster::{run, until};

/// The data, metadata and ACL of every node below `/t`.
async fn dump(address: String) -> Vec<(String, [Result<Response, Error>; 2])> {
    let logins = vec![("digest".into(), "super:test".into())];
    let client = Client::new(vec![address], Options { logins, ..options() });
    let (mut paths, mut nodes) = (vec!["/t".to_owned()], Vec::new());
    while let Some(path) = paths.pop() {
        paths.extend(children(&client, &path).await.iter().map(|name| format!("{path}/{name}")));
        let data = ask(&client, &Request::GetData { path: &path, watch: false }).await;
        let acl = ask(&client, &Request::GetAcl { path: &path }).await;
        nodes.push((path, [data, acl]));
    }
    client.close().await;
    nodes
}

#[tokio::test]
#[ignore = "ci: needs ZooKeeper"]
async fn the_tree_and_the_sessions_move_in_and_out() {
    if !has_zookeeper() {
        return;
    }
    // ZooKeeper writes snapshots while the requests run, and ends without a last one.
    let flags = format!("{FLAGS} -Dzookeeper.snapCount=300");
    let lines = "maxSessionTimeout=600000";
    let mut first = Ensemble::standalone(Program::ZooKeeper, &flags, lines).await;
    let (mut side, mut requests) = (Side::open(first.address(1)).await, Requests::new(2));
    for (session, request) in (0..1_500).map(|_| requests.next()) {
        drop(side.send(session, &request).await);
    }
    let holder = client(&[first.address(1)]);
    create(&holder, "/lock", b"", EPHEMERAL).await;
    let (session, expected) = (holder.session(), dump(first.address(1)).await);
    assert!(expected.len() > 10, "{expected:?}");

    first.kill(1);
    first.start(1, Program::Synod);
    assert_eq!(dump(first.address(1)).await, expected);
    assert_eq!(read(&holder, "/lock").await.unwrap().1.ephemeral_owner, session);

    let imported = Ensemble::standalone(Program::Synod, FLAGS, lines).await;
    imported.synod(1, &["import", first.data(1).to_str().unwrap()]);
    assert_eq!(dump(imported.address(1)).await, expected);

    let mut last = Ensemble::new(1);
    last.flags = flags;
    last.configure(1, lines);
    first.synod(1, &["export", last.data(1).to_str().unwrap()]);
    last.start(1, Program::ZooKeeper);
    last.wait_for(1, "standalone").await;
    assert_eq!(dump(last.address(1)).await, expected);

    let next = async |ensemble: &Ensemble| match ask(
        &client(&[ensemble.address(1)]),
        &Request::create("/t/n", b"", SEQUENTIAL),
    )
    .await
    {
        Ok(Response::Path(path, _)) => path,
        other => panic!("{other:?}"),
    };
    assert_eq!(next(&first).await, next(&last).await);
}

#[tokio::test]
#[ignore = "ci: needs ZooKeeper"]
async fn the_digests_of_zookeeper_show_a_missing_epoch() {
    if !has_zookeeper() {
        return;
    }
    // Each start of an ensemble begins an epoch and a log. The second one touches only its own subtree.
    let mut old = Ensemble::new(1);
    old.flags = FLAGS.into();
    old.configure(1, &format!("standaloneEnabled=false\n{}", old.lines([1])));
    for paths in [&["/a", "/b"][..], &["/a/lost"], &["/b/last"]] {
        old.start(1, Program::ZooKeeper);
        old.wait_for(1, "leader").await;
        if paths[0] == "/a" {
            let (mut side, mut requests) = (Side::open(old.address(1)).await, Requests::new(3));
            for (session, request) in (0..300).map(|_| requests.next()) {
                drop(side.send(session, &request).await);
            }
        }
        for path in paths {
            create(&client(&[old.address(1)]), path, b"v", 0).await;
        }
        old.kill(1);
    }

    // Without the later snapshots, all logs are replayed.
    let folder = old.data(1).join("version-2");
    let files = |prefix: &str| {
        let names = fs::read_dir(&folder).unwrap().map(|file| file.unwrap().file_name());
        let names = names.map(|name| name.into_string().unwrap());
        let mut names = Vec::from_iter(names.filter(|name| name.starts_with(prefix)));
        names.sort();
        Vec::from_iter(names.iter().map(|name| folder.join(name)))
    };
    files("snapshot.")[1..].iter().for_each(|file| fs::remove_file(file).unwrap());
    let second = &files("log.")[1];
    fs::rename(second, old.path("aside")).unwrap();
    old.start(1, Program::Synod);
    until("the start is refused", async || {
        let log = fs::read_to_string(old.path("log")).unwrap();
        log.contains("does not match the log's digest").then_some(())
    })
    .await;
    old.kill(1);

    fs::rename(old.path("aside"), second).unwrap();
    old.start(1, Program::Synod);
    read(&client(&[old.address(1)]), "/a/lost").await.unwrap();
}

#[tokio::test]
#[ignore = "ci: needs ZooKeeper"]
async fn the_shell_of_zookeeper_works_with_sasl() {
    if !has_zookeeper() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    let jaas = format!(
        "Server {{ {module} user_ann=\"pw\"; }};\nClient {{ {module} username=\"ann\" password=\"pw\"; }};"
    );
    fs::write(dir.path().join("jaas"), jaas).unwrap();
    let flag = format!("-Djava.security.auth.login.config={}/jaas", dir.path().display());
    let server = Ensemble::standalone(Program::Synod, &flag, "enforceQuota=true").await;

    let script = "create /a v sasl:ann:cdrwa\ncreate -s /a/n\nls -R /a\ngetAcl /a\nwhoami\nsetquota -N 2 /a\n\
                  create /a/over\naddWatch /a\nset /a w\ndeleteall /a\nls /\nquit\n";
    fs::write(dir.path().join("script"), script).unwrap();
    let mut shell = java(JAR);
    shell.args([&flag, "org.apache.zookeeper.ZooKeeperMain", "-server", &server.address(1)]);
    let ran = run(shell.stdin(fs::File::open(dir.path().join("script")).unwrap()));
    let output = format!("{}{}", ran.out, ran.err);
    for text in [
        "/a/n0000000000",
        "'sasl,'ann",
        "sasl: ann",
        "Quota has exceeded",
        "NodeDataChanged",
        "[zookeeper]",
    ] {
        assert!(output.contains(text), "{text}: {output}");
    }
}

#[tokio::test]
#[ignore = "ci: needs Curator"]
async fn the_recipes_of_curator_work() {
    if !has_zookeeper() {
        return;
    }
    let jars = ["curator-recipes", "curator-framework", "curator-client", "guava", "zookeeper"];
    let jars = jars.map(|name| format!("/usr/share/java/{name}.jar"));
    if !Path::new(&jars[0]).exists() {
        return synod_skip::skipped("Debian's package libcurator-recipes-java is not installed");
    }
    let server = Ensemble::standalone(Program::Synod, "", "").await;
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/zookeeper/Recipes.java");
    let ran = run(java(&jars.join(":")).args([source, &server.address(1)]));
    assert!(ran.code == Some(0) && ran.out.contains("all recipes work"), "{ran:?}");
}

#[test]
#[ignore = "long: takes minutes in the tests of kazoo"]
fn tests_of_kazoo_pass() {
    if std::env::var_os("SYNOD_TEST_KAZOO").is_none() {
        return synod_skip::skipped("SYNOD_TEST_KAZOO does not name the tests of kazoo");
    }
    // Elsewhere their servers would listen on fixed ports of all addresses.
    if !Command::new("unshare")
        .args(["--net", "true"])
        .status()
        .is_ok_and(|status| status.success())
    {
        return synod_skip::skipped("the tests of kazoo need a network namespace");
    }
    let mut command =
        Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/zookeeper/kazoo"));
    command.args(
        ["barrier", "counter", "election", "party", "queue"]
            .map(|name| format!("kazoo/tests/test_{name}.py")),
    );
    let ran = run(command.env("SYNOD", env!("CARGO_BIN_EXE_synod")));
    assert!(ran.code == Some(0) && ran.out.contains(" passed"), "{}\n{}", ran.out, ran.err);
}
