//! The delivery of submitted files. `downloads` has the files of web servers and of the agent's machine.

mod downloads;
pub(super) mod web;

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Stdio;

use serde_json::{Value, json};
use synod_io::random;
use synod_net::http::{Client, Request, Timeouts};
use synod_tls::Connector;

use super::{done, json, start, tasks};
use crate::cluster::{Cluster, until};
use crate::members::{members, up};
use crate::volumes::shell;

const DOWNLOAD: &str = "/tasks/files/download";

fn sha256(cluster: &Cluster, file: &str) -> String {
    shell(cluster, &format!("sha256sum {file}"))[..64].into()
}

async fn post(cluster: &Cluster, path: &str, body: &Value) -> u16 {
    post_to(&cluster.https[0], path, body).await
}

/// Returns the status code.
async fn post_to(address: &str, path: &str, body: &Value) -> u16 {
    let minute = std::time::Duration::from_secs(60);
    let client = Client::new(Connector::default(), Timeouts::new(minute, minute));
    let request = Request::post_json(path, body.to_string());
    client.send(address, &request).await.unwrap().status().as_u16()
}

async fn is_stored(cluster: &Cluster, sha256: &str) -> bool {
    post(cluster, DOWNLOAD, &json!({ "sha256": sha256 })).await == 200
}

async fn until_printed(cluster: &Cluster, name: &str, expected: &str) {
    let has_printed =
        async || (tasks(cluster, &format!("logs {name}"), "").out == expected).then_some(());
    until(&format!("{name} has printed {expected:?}"), has_printed).await;
}

fn noise(bytes: usize) -> Vec<u8> {
    let mut random = synod_engine::Random::new(1);
    (0..bytes / 8).flat_map(|_| random.bits().to_le_bytes()).collect()
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn files_folders_and_archives_of_the_submitter_arrive_in_the_sandbox() {
    let cluster = start(1, "").await;
    shell(
        &cluster,
        "mkdir -p site/empty lib; echo page >site/index; echo library >lib/a; echo not-a-zip >app.jar
         printf '#!/bin/sh\\necho started\\n' >start; chmod +x start; : >nothing
         ln -s a lib/link; chmod 750 lib/a; tar czf lib.tgz lib; gzip -c site/index >page.gz",
    );
    symlink("index", cluster.path("site/home")).unwrap();
    let files = "--file start --file site --file site#to=. --file app.jar#to=jars/ --file nothing \
                 --file lib.tgz#to=vendor --file lib.tgz#extract=false --file page.gz";
    let script = "./start; cat site/home index jars/app.jar vendor/lib/link page nothing
                  stat -c %a vendor/lib/a; ls -d site/empty *.tgz; [ $PWD = $MESOS_SANDBOX ]";
    assert_eq!(
        done(&cluster, &format!("run --name all --wait {files}"), script),
        "started\npage\npage\nnot-a-zip\nlibrary\npage\n750\nlib.tgz\nsite/empty\n"
    );

    let overwrite = "cat app.jar; echo spoiled >app.jar";
    for name in ["first", "second"] {
        let words = format!("run --name {name} --wait --file app.jar");
        assert_eq!(done(&cluster, &words, overwrite), "not-a-zip\n");
    }

    shell(
        &cluster,
        "head -c 3000000 /dev/zero >zeros; tar czf zeros.tgz zeros; cp app.jar bad.zip",
    );
    fs::File::create(cluster.path("huge")).unwrap().set_len((1 << 30) + 1).unwrap();
    for (flags, code, message) in [
        ("--file bad.zip", 1, "cannot fetch bad.zip: not a valid zip"),
        (
            "--file zeros.tgz --disk 1M",
            1,
            "zeros.tgz: the files exceed the task's disk limit of 1.0 MiB",
        ),
        ("--file zeros --disk 1M", 1, "zeros: the files exceed the task's disk limit"),
        ("--file app.jar#to=stdout", 1, "the name stdout is reserved"),
        ("--file missing", 2, "missing: No such file"),
        ("--file huge", 2, "huge: it is larger than 1.0 GiB"),
        ("--file app.jar#to=../up", 2, "must be a relative path within the sandbox"),
        ("--file app.jar#extract", 2, "can be extracted"),
        ("--file page.gz#to=x.tar", 2, "cannot be decompressed to a .tar file"),
        ("--file app.jar#mode=7", 2, "no option `mode`"),
        (&format!("--file app.jar#sha256={}", "0".repeat(64)), 2, "its checksum is"),
        ("--file s3://bucket/key", 2, "the scheme s3:// is not supported"),
        ("--file http://127.0.0.1/file", 2, "a URL needs the checksum"),
    ] {
        let ran = tasks(&cluster, &format!("run --name bad --wait {flags}"), "true");
        assert!(ran.code == Some(code) && ran.err.contains(message), "{flags}: {ran:?}");
    }
}

#[tokio::test]
#[ignore = "ci: needs root and namespaces"]
async fn a_task_owns_its_copies_and_reads_local_files_with_its_own_rights() {
    if !super::programs::can_switch_users() {
        return;
    }
    let cluster = start(1, "").await;
    shell(&cluster, "mkdir site; echo page >site/index");
    let script =
        "stat -c %U site site/index; ls $MESOS_SANDBOX/../../cache 2>/dev/null || echo closed";
    let printed = done(&cluster, "run --name own --wait --user nobody --file site", script);
    assert_eq!(printed, "nobody\nnobody\nclosed\n");

    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
    for (mode, outcome) in [(0o644, "exit code 0"), (0o600, "Permission denied")] {
        let path = dir.path().join(format!("{mode:o}"));
        fs::write(&path, "contents").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
        let command = json!({ "value": "true", "user": "nobody", "uris": [{ "value": path }] });
        let message = run_to_end(&cluster, command).await;
        assert!(message.contains(outcome), "{message}");
    }
}

/// Runs a `CommandInfo` once, and returns the message of its end.
async fn run_to_end(cluster: &Cluster, command: Value) -> String {
    let name = format!("t{}", random::u64());
    let task = json!({ "command": command });
    let app =
        json!({ "name": name, "restart": "never", "resources": { "cpus": 0.1 }, "task": task });
    assert_eq!(post(cluster, "/tasks/run", &app).await, 200);
    let ended = async || {
        let mut tasks = json(cluster, &format!("ps {name} --all")).into_iter();
        Some(tasks.find(|task| task["has_ended"] == true)?["message"].as_str()?.to_owned())
    };
    until("the task has ended", ended).await
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_version_is_pinned_to_its_contents_until_no_app_needs_them() {
    let mut cluster = start(1, "[files]\nunused_ms = 10000\ncache_bytes = 0").await;
    let app = "name = 'web'\ncommand = 'cat site/page; exec sleep 600'\nfiles = [{ source = 'site' }]\n\
               [update]\nmin_healthy = '10ms'\nunlist = '10ms'\n";
    fs::create_dir_all(cluster.path("app/site")).unwrap();
    fs::write(cluster.path("app/app.toml"), app).unwrap();
    let apply = |cluster: &Cluster, page: &str| {
        fs::write(cluster.path("app/site/page"), page).unwrap();
        let applied = done(cluster, "apply app/app.toml --json", "");
        serde_json::from_str::<Value>(&applied).unwrap()["version"].clone()
    };
    assert_eq!(["one", "one", "two", "three"].map(|page| apply(&cluster, page)), [1, 1, 2, 3]);
    until_printed(&cluster, "web", "three").await;

    // A finished run releases its file. The removal shows that the files of all versions have
    // survived a collection.
    fs::write(cluster.path("other"), "other").unwrap();
    done(&cluster, "run --name other --wait --file other", "true");
    let other = sha256(&cluster, "other");
    until("it is removed", async || (!is_stored(&cluster, &other).await).then_some(())).await;
    fs::remove_dir_all(cluster.path("app")).unwrap();
    done(&cluster, "rollback web --to 1", "");
    until_printed(&cluster, "web", "one").await;

    assert_eq!(cluster.synod_with_long_timeout(&["backup", "saved"]).code, Some(0));
    done(&cluster, "stop web", "");
    cluster.kill(1);
    let restored = cluster.synod(&["restore", "saved", "--dir", "new", "--port", "0", "--json"]);
    fs::copy(cluster.path("node1/tasks.toml"), cluster.path("new/node1/tasks.toml")).unwrap();
    crate::backup::move_in(&mut cluster, &serde_json::from_str(&restored.out).unwrap()).await;
    let is_reported = || cluster.synod(&["doctor"]).out.contains("synod tasks resume");
    until("doctor names the stopped app", async || is_reported().then_some(())).await;
    assert!(done(&cluster, "resume", "").contains("1 of 1 ready"));
    until_printed(&cluster, "web", "one").await;
    assert!(!is_reported());
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_oldest_versions_make_room_for_an_upload_only_if_it_then_fits() {
    let cluster = start(1, "[files]\nstored_bytes = 3500000\nunused_ms = 2000").await;
    let app =
        "name = 'web'\ncommand = 'exec sleep 600'\nfiles = ['jar']\nupdate.min_healthy = '0s'";
    fs::write(cluster.path("app.toml"), app).unwrap();
    let apply = |mask: u8, bytes| {
        let contents = Vec::from_iter(noise(bytes).iter().map(|byte| byte ^ mask));
        fs::write(cluster.path("jar"), contents).unwrap();
        tasks(&cluster, "apply app.toml", "").code
    };
    let kept = || json(&cluster, "show web")[0]["apps"][0]["earlier_versions"].clone();
    assert_eq!([1, 2, 3].map(|mask| apply(mask, 1 << 20)), [Some(0); 3]);

    // A file that was just uploaded is never removed.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    assert_eq!((apply(4, 3 << 20), kept()), (Some(3), json!([2, 1])));
    assert_eq!((apply(4, 1 << 20), kept()), (Some(0), json!([3, 2])));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn versions_share_their_pieces_and_a_full_store_refuses_more() {
    let cluster = start(1, "[files]\nstored_bytes = 3500000\nunused_ms = 600000").await;
    let mut contents = noise(2 << 20);
    for name in ["first", "second"] {
        contents.insert(100, 0);
        fs::write(cluster.path("app.jar"), &contents).unwrap();
        let printed = done(
            &cluster,
            &format!("run --name {name} --wait --file app.jar"),
            "sha256sum app.jar",
        );
        assert_eq!(printed[..64], sha256(&cluster, "app.jar"));
    }
    contents.reverse();
    fs::write(cluster.path("app.jar"), &contents).unwrap();
    let ran = tasks(&cluster, "run --name third --file app.jar", "true");
    assert!(
        ran.code == Some(3) && ran.err.contains("app.jar") && ran.err.contains("does not fit"),
        "{ran:?}"
    );
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_wrong_declaration_neither_blocks_a_file_nor_replaces_it() {
    let cluster = start(1, "").await;
    fs::write(cluster.path("file"), "right").unwrap();
    let wrong = json!({ "sha256": sha256(&cluster, "file"), "pieces": [] });
    let declare =
        async || (post(&cluster, "/tasks/files/declare", &wrong).await == 200).then_some(());
    until("it is declared", declare).await;
    assert_eq!(done(&cluster, "run --wait --file file", "cat file"), "right");

    until("it is declared again", declare).await;
    let uri = json!({ "value": format!("stored://{}/file", sha256(&cluster, "file")) });
    let command = json!({ "value": "grep right file", "uris": [uri] });
    assert_eq!(run_to_end(&cluster, command).await, "exit code 0");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_file_survives_the_loss_of_the_leader_and_reaches_a_standalone_agent_and_a_new_node() {
    let mut cluster = start(3, "").await;
    fs::write(cluster.path("app.jar"), noise(1 << 20)).unwrap();
    let expected = shell(&cluster, "sha256sum app.jar");
    let app =
        "name = 'far'\ncommand = 'sha256sum app.jar'\nfiles = ['app.jar']\non = { place = 'far' }";
    fs::write(cluster.path("app.toml"), app).unwrap();
    done(&cluster, "apply app.toml --detach", "");
    fs::remove_file(cluster.path("app.jar")).unwrap();
    let leader = cluster.ready().await;
    cluster.kill(leader);

    fs::create_dir(cluster.path("far")).unwrap();
    let settings = "[agent]\ncgroups = []\nreserve_bytes = 0\nattributes = { place = 'far' }";
    fs::write(cluster.path("far/tasks.toml"), settings).unwrap();
    let mut agent =
        tokio::process::Command::from(cluster.command(&["tasks", "agent", "--dir", "far"]));
    let _agent = agent.stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    until_printed(&cluster, "far", &expected).await;

    let new = cluster.join();
    up(&cluster, new).await;
    members(&cluster, &["replace", &leader.to_string(), &cluster.clients[new - 1]]).await;
    let file = json!({ "sha256": expected[..64] });
    let has_file =
        async || (post_to(&cluster.https[new - 1], DOWNLOAD, &file).await == 200).then_some(());
    until("the new node has the file", has_file).await;
}
