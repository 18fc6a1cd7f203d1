//! Jobs on a cluster: its workers, its faults, and its commands.

use std::fs;
use std::process::{Command, Stdio};

use serde_json::Value;
use synod_io::process::BlockingGroup;

use super::{SPLIT, SUM, Site};
use crate::cluster::{Cluster, Ran, STEADY, TIMEOUT, synod_of, until, words};
use crate::two_foundings::swap_volumes;

const SERVICES: &str = r#"services = ["kv", "fs", "jobs"]"#;
/// The setting for programs that share files with the test.
pub(super) const SHARING: &str = "switch_user = false";

/// Starts nodes whose `jobs.toml` has these settings, and makes a site whose jobs run there.
pub(super) async fn start(nodes: usize, settings: &str) -> (Cluster, Site) {
    start_with(nodes, settings, SERVICES).await
}

/// Like [`start`], without elections. A new coordinator may repeat the tasks that are running.
pub(super) async fn start_steady(nodes: usize, settings: &str) -> (Cluster, Site) {
    start_with(nodes, settings, &format!("{SERVICES}\n{STEADY}")).await
}

async fn start_with(nodes: usize, settings: &str, node_settings: &str) -> (Cluster, Site) {
    let mut cluster = Cluster::make(nodes, node_settings);
    for node in 1..=nodes {
        fs::create_dir_all(cluster.path(&format!("node{node}"))).unwrap();
        fs::write(cluster.path(&format!("node{node}/jobs.toml")), settings).unwrap();
    }
    cluster.run_all();
    cluster.ready().await;
    let Site(folder, _) = Site::with_books();
    let site = Site(folder, Some(cluster.path("cluster.toml")));
    wait_for_workers(&site, if settings.contains("worker = false") { 0 } else { nodes }).await;
    until("all chunk servers are up", async || {
        let servers = synod_fs_client::Client::new(cluster.https.clone(), Default::default());
        let servers = servers.servers().await.ok()?;
        (servers.values().filter(|server| server.is_up).count() == nodes).then_some(())
    })
    .await;
    (cluster, site)
}

pub(super) async fn wait_for_workers(site: &Site, count: usize) {
    until("the workers are connected", async || {
        let ran = site.run(&["workers", "--json"]);
        let lines = ran.stdout.iter().filter(|byte| **byte == b'\n').count();
        (ran.status.success() && lines == count).then_some(())
    })
    .await;
}

/// Starts `synod job worker` after these shell commands. It is killed when the result is dropped.
pub(super) fn worker(cluster: &Cluster, name: &str, setup: &str) -> BlockingGroup {
    let mut command: Command = synod_of("/bin/sh".as_ref(), &cluster.path(""));
    let flags = "--cluster cluster.toml --slots 1 --no-switch-user --pass-env WORKER";
    let script = format!("{setup}\nexec \"$0\" job worker {flags} --dir {name}");
    command.args(["-c", &script, env!("CARGO_BIN_EXE_synod")]).env("WORKER", name);
    BlockingGroup::spawn(command.stderr(Stdio::null())).unwrap()
}

fn fs_done(cluster: &Cluster, line: &str) -> String {
    let ran = cluster.synod_with_long_timeout(&words(&format!("fs {line}")));
    assert_eq!(ran.code, Some(0), "{line}: {ran:?}");
    ran.out
}

/// Waits until neither the file system nor any node's worker has files of a job.
async fn wait_until_clean(cluster: &Cluster, directory: &str) {
    let files = synod_fs_client::Client::new(cluster.https.clone(), Default::default());
    let directory = directory.parse().unwrap();
    until("the files of all jobs are gone", async || {
        let is_empty = |node| {
            let scratch = fs::read_dir(cluster.path(&format!("node{node}/jobs/scratch")));
            scratch.into_iter().flatten().next().is_none()
        };
        let names = files.list(&directory).await.ok()?;
        let is_clean = names.iter().all(|(name, _)| !name.starts_with(".job-"))
            && files.trash(&directory).await.ok()?.is_empty()
            && (1..=cluster.https.len()).all(is_empty);
        is_clean.then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn results_have_the_bytes_of_a_local_run_and_maps_run_beside_their_chunks() {
    let (cluster, site) = start(3, "slots = 2").await;
    let lines = (0..40_000).map(|line| format!("key{}\tvalue {line}\n", line * 7_919 % 101));
    fs::write(cluster.path("big"), lines.collect::<String>()).unwrap();
    fs_done(&cluster, "put big /big --copies 1 --chunk-bytes 65536");
    // Without a reducer, the values of a key appear in the order of the input.
    for (name, job) in [("count", "count"), ("sort", "sort"), ("regroup", "run --map cat")] {
        for place in ["local", "cluster"] {
            let line = format!(
                "job {job} -i synod:///big -o synod:///{name}-{place} --reduces 4 --run-on {place} --json"
            );
            let ran = crate::cluster::run(cluster.command(&words(&line)).env("SYNOD_JOBS", "jobs"));
            assert_eq!(ran.code, Some(0), "{line}: {ran:?}");
        }
        for part in 0..4 {
            let read = |place| fs_done(&cluster, &format!("cat /{name}-{place}/mr-out-{part}"));
            assert!(read("local") == read("cluster"), "{name}, part {part}");
        }
    }
    let status = site.status();
    let (maps, local) =
        (status["maps"]["tasks"].as_u64().unwrap(), status["local_maps"].as_u64().unwrap());
    assert_eq!(maps, fs::metadata(cluster.path("big")).unwrap().len().div_ceil(65_536));
    // A busy machine may make a worker wait long enough to take another's map.
    assert!(local * 4 >= maps * 3, "{status}");
    wait_until_clean(&cluster, "/").await;

    let printed = String::from_utf8(site.printed(&["count", "book-*.txt"])).unwrap();
    assert_eq!(printed.lines().collect::<Vec<_>>(), site.counted());
    wait_until_clean(&cluster, "/.jobs").await;
}

#[tokio::test]
async fn a_job_outlives_its_submitter_and_the_leader_and_keeps_its_finished_reduces() {
    let (mut cluster, site) = start(3, &format!("slots = 1\n{SHARING}")).await;
    let wait = "[ $mapreduce_task_partition = 0 ] || until [ -e go ]; do sleep 0.1; done";
    site.shared_program(
        "reduce",
        &format!("echo $mapreduce_task_partition >> started\n{wait}\n{SUM}"),
    );
    let run = words("run --reduce ./reduce --reduces 3 --no-backups -i book-*.txt -o out --map");
    let mut submitter = site.start(&[&run[..], &[SPLIT]].concat());
    site.until("a reduce is done", |status| (status["reduces"]["done"] == 1).then_some(()));
    submitter.kill().unwrap();
    submitter.wait().unwrap();
    // Only the leader accepts a worker's link, and all other nodes redirect.
    let client = synod_net::http::Client::new(Default::default(), TIMEOUTS);
    let request = synod_net::http::Request::post("/jobs/link", "").upgrade("synod-jobs/1");
    let request = request.header("synod-isolates".parse().unwrap(), "false");
    let leader = until("a node leads the jobs", async || {
        for (address, node) in cluster.https.iter().zip(1..) {
            if client.send(address, &request).await.ok()?.status() == 101 {
                return Some(node);
            }
        }
        None
    });
    let leader = leader.await;
    cluster.kill(leader);
    site.write("go", "");
    assert_eq!(site.done(&["resume", "1"]), site.counted());
    let started = fs::read_to_string(site.path("started")).unwrap();
    assert_eq!(started.lines().filter(|line| *line == "0").count(), 1, "{started}");
}

const TIMEOUTS: synod_net::http::Timeouts = synod_net::http::Timeouts::new(TIMEOUT, TIMEOUT);

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn other_machines_join_and_the_maps_of_a_dead_one_are_redone() {
    let (cluster, site) = start(1, "worker = false").await;
    let first = worker(&cluster, "first", "");
    wait_for_workers(&site, 1).await;
    site.shared_program("map", &format!("echo $WORKER >> mapped\n{SPLIT}"));
    site.shared_program("reduce", &format!("[ $WORKER = second ] || sleep 60\n{SUM}"));
    let run = site.start(&words("run --map ./map --reduce ./reduce -i book-*.txt -o out"));
    site.until("the maps are done", |status| (status["maps"]["done"] == 8).then_some(()));
    drop(first);
    let _second = worker(&cluster, "second", "");
    assert!(run.wait_with_output().unwrap().status.success());
    assert_eq!(site.output("out"), site.counted());
    let mapped = fs::read_to_string(site.path("mapped")).unwrap();
    assert_eq!(mapped, "first\n".repeat(8) + &"second\n".repeat(8));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_worker_with_a_full_disk_or_without_the_interpreter_does_not_fail_the_job() {
    let (cluster, site) = start(1, "worker = false").await;
    let _workers = [
        worker(&cluster, "good", ""),
        worker(&cluster, "bare", "PATH=/nowhere"),
        worker(&cluster, "full", "trap '' XFSZ; ulimit -f 1"),
    ];
    wait_for_workers(&site, 3).await;
    site.write("words.awk", r#"{ for (i = 1; i <= NF; i++) print $i "\t1" }"#);
    site.program("map", "exec awk -f words.awk");
    let run = ["run", "--map", "./map words.awk", "--reduce", SUM, "--max-attempts", "1"];
    // A backup attempt could finish before a slow worker has reported its failure.
    let rest = words("--no-backups -i book-*.txt -o out");
    assert_eq!(site.done(&[&run[..], &rest].concat()), site.counted());
    let failures = site.status()["failures"].to_string();
    assert!(failures.contains("exit code 127") && failures.contains("no room"), "{failures}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_second_worker_with_the_same_name_exits() {
    let (cluster, site) = start(1, "worker = false").await;
    let _first = worker(&cluster, "worker", "");
    wait_for_workers(&site, 1).await;
    let address = || {
        let listed = site.printed(&["workers", "--json"]);
        serde_json::from_slice::<Value>(&listed).unwrap()["address"].clone()
    };
    let before = address();

    // The lock moves with the directory, so the second worker sees what a copied machine would.
    fs::rename(cluster.path("worker"), cluster.path("moved")).unwrap();
    let mut second =
        tokio::process::Command::from(cluster.command(&words("job worker --dir worker")));
    let ended = tokio::time::timeout(TIMEOUT, second.kill_on_drop(true).output());
    let ran = Ran::of(ended.await.expect("the second worker exits").unwrap());
    assert!(ran.code == Some(3) && ran.err.contains("another process works"), "{ran:?}");
    assert_eq!(address(), before);
    let doctor = cluster.synod_with_long_timeout(&["doctor"]);
    assert!(doctor.out.contains("names of running workers"), "{doctor:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn workers_run_as_tasks_of_the_cluster_manager() {
    let (cluster, site) =
        start_with(1, "worker = false", r#"services = ["kv", "fs", "jobs", "tasks"]"#).await;
    let mut run = words("tasks run --name mapreduce --instances 2 --cpus 0.1 --mem 2G --");
    run.extend([env!("CARGO_BIN_EXE_synod"), "job", "worker", "--cluster", &cluster.https[0]]);
    cluster.synod_with_long_timeout(&run).expect_code(0);
    wait_for_workers(&site, 2).await;
    assert_eq!(site.done(&words("count book-*.txt -o out")), site.counted());
    assert_eq!(cluster.synod_with_long_timeout(&words("tasks stop mapreduce")).code, Some(0));
    wait_for_workers(&site, 0).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_short_job_does_not_wait_for_a_long_one_which_can_be_cancelled() {
    let (cluster, site) = start(1, "slots = 2").await;
    let long = site.start(&[
        "run",
        "--map",
        "cat; sleep 1",
        "--split",
        "200",
        "-i",
        "book-*.txt",
        "-o",
        "long",
    ]);
    let is_busy = |status: &Value| status["workers"].as_array().is_some_and(|all| all.len() == 2);
    site.until("the long job has both slots", |status| is_busy(status).then_some(()));
    assert_eq!(site.done(&words("count book-*.txt -o out")), site.counted());
    let first: Value = serde_json::from_slice(&site.printed(&words("status 1 --json"))).unwrap();
    assert!(first["maps"]["done"].as_u64() < first["maps"]["tasks"].as_u64(), "{first}");

    site.printed(&words("cancel 1"));
    assert_eq!(long.wait_with_output().unwrap().status.code(), Some(3));
    let list = String::from_utf8(site.printed(&["list"])).unwrap();
    assert!(list.contains("cancelled") && list.contains("done"), "{list}");
    wait_until_clean(&cluster, "/.jobs").await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_failed_job_shows_its_logs_and_resumes_with_the_corrected_program() {
    let (cluster, site) = start(1, SHARING).await;
    site.shared_program("map", &format!("echo >> mapped\n{SPLIT}"));
    site.program("reduce", "cat > /dev/null; echo the reducer is broken >&2; exit 7");
    let run = words("run --map ./map --reduce ./reduce --no-backups -i book-*.txt -o out");
    let refusal = site.refused(&run);
    assert!(
        refusal.contains("exit code 7") && refusal.contains("resume 1 --run-on cluster"),
        "{refusal}"
    );
    let logs = String::from_utf8(site.printed(&["logs"])).unwrap();
    assert!(logs.contains("== reduce-") && logs.contains("the reducer is broken"), "{logs}");

    site.program("reduce", SUM);
    // Whoever may write to the job's folder must not be able to change what runs.
    let folder = fs_done(&cluster, "ls /.jobs");
    let folder = folder.split(['/', ' ', '\n']).find(|word| word.starts_with(".job-")).unwrap();
    let bundle = format!("/.jobs/{folder}/bundle-0");
    let original = cluster.command(&["fs", "cat", &bundle]).output().unwrap().stdout;
    let forged = [&original[..original.len() - 1], b"#"].concat();
    for (bytes, is_accepted) in [(forged, false), (original, true)] {
        fs::write(cluster.path("bundle"), bytes).unwrap();
        fs_done(&cluster, &format!("put --force bundle {bundle}"));
        assert!(is_accepted || site.refused(&["resume", "1"]).contains("was changed"));
    }
    assert_eq!(site.done(&["resume", "1"]), site.counted());
    assert_eq!(fs::read_to_string(site.path("mapped")).unwrap().len(), 8, "no map ran again");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_drained_node_gets_no_tasks() {
    let (cluster, site) = start(3, &format!("slots = 1\n{SHARING}")).await;
    cluster.synod_with_long_timeout(&words("members drain 3")).expect_code(0);
    let is_seen = || String::from_utf8(site.printed(&["workers"])).unwrap().contains("draining");
    until("the leader knows of the drain", async || is_seen().then_some(())).await;
    site.program("map", "cat > /dev/null; pwd");
    let places = String::from_utf8(site.printed(&words("run --map ./map -i book-*.txt"))).unwrap();
    assert!(places.contains("/jobs/scratch/") && !places.contains("/node3/"), "{places}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_node_with_jobs_but_without_the_file_system_is_refused() {
    let cluster = Cluster::make(1, r#"services = ["kv", "jobs"]"#);
    let ran = cluster.synod(&["node", "--check", "--config", cluster.config(1).to_str().unwrap()]);
    assert!(ran.code == Some(2) && ran.out.contains("needs fs"), "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_worker_stays_with_its_founding() {
    let (mut cluster, site) = start(1, "worker = false").await;
    let _worker = worker(&cluster, "apart", "");
    wait_for_workers(&site, 1).await;

    // The node's own worker runs a job meanwhile, which gives the other time to connect.
    swap_volumes(&mut cluster, &[1]);
    cluster.ready().await;
    site.printed(&["count", "book-*.txt"]);
    let workers = String::from_utf8(site.run(&["workers", "--json"]).stdout).unwrap();
    assert!(workers.lines().count() == 1 && !workers.contains("apart"), "{workers}");

    swap_volumes(&mut cluster, &[1]);
    cluster.ready().await;
    site.printed(&["count", "book-*.txt"]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_stop_keeps_a_result_that_was_never_fetched_and_cancels_a_running_job() {
    let (_cluster, site) = start(1, SHARING).await;
    site.write("in", "a\n");
    site.shared_program("map", "until [ -e go ]; do sleep 0.05; done; cat");
    let reach = |id: &str, state: &str| {
        site.until(state, |status| (status["id"] == id && status["state"] == state).then_some(()));
    };

    let cancelled = site.start(&words("run --map ./map -i in -o out"));
    reach("1", "running");
    (0..2).for_each(|_| assert_eq!(site.printed(&words("stop 1")), b"job 1 is cancelled\n"));
    assert_eq!(cancelled.wait_with_output().unwrap().status.code(), Some(3));

    let mut killed = site.start(&words("run --map ./map -i in -o out"));
    reach("2", "running");
    killed.kill().unwrap();
    killed.wait().unwrap();
    site.write("go", "");
    reach("2", "done");
    let status = String::from_utf8(site.printed(&["status"])).unwrap();
    assert!(status.contains("resume 2 --run-on cluster` fetches it"), "{status}");
    assert_eq!(site.printed(&words("stop 2")), b"job 2 is done\n");
    assert_eq!(site.done(&words("resume 2")), ["a"]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_folder_of_the_file_system_is_read_without_its_markers() {
    let (cluster, site) = start(1, "").await;
    fs::create_dir(cluster.path("logs")).unwrap();
    for name in ["_SUCCESS", "_default.log", "app.log"] {
        fs::write(cluster.path(&format!("logs/{name}")), format!("{name}\n")).unwrap();
        fs_done(&cluster, &format!("put logs/{name} /logs/{name}"));
    }
    for input in ["synod:///logs", "synod:///logs/*"] {
        assert_eq!(site.printed(&["grep", ".", input]), b"_default.log\napp.log\n", "{input}");
    }
}
