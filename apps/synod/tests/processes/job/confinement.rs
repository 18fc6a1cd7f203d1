//! The limits of a job's program: its own folder, its memory, and the lifetime of its processes.

use std::fs;

use rustix::process::{Pid, Signal};

use super::Site;
use super::cluster::{start, wait_for_workers, worker};
use crate::cluster::{until, words};

/// A mapper that fails if another attempt has used its folder, and that needs a scratch file.
const SCRATCH: &str = "mkdir mine || exit 9; cat > scratch.txt; cat scratch.txt side.txt";

fn write_scratch_job(site: &Site) {
    for (name, text) in
        [("a", "1\n"), ("b", "2\n"), ("side.txt", "side\n"), ("scratch.txt", "mine\n")]
    {
        site.write(name, text);
    }
    site.program("map.sh", SCRATCH);
}

/// The pids of the machine's processes that run `sleep` with this argument.
fn sleepers(seconds: &str) -> Vec<i32> {
    let wanted = format!("sleep\0{seconds}\0");
    let pids = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| {
        fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line == wanted.as_bytes())
    })
    .collect()
}

/// A time for `sleep` that no other test uses, and a script that leaves such a process behind.
fn escape() -> (String, String) {
    let seconds = format!("100.{}", synod_io::random::u64());
    let script =
        format!("setsid sh -c 'touch up; exec sleep {seconds}' < /dev/null > /dev/null 2>&1 &");
    (seconds, script + " until [ -e up ]; do sleep 0.01; done; cat")
}

#[test]
#[ignore = "ci: starts real processes"]
fn each_attempt_of_a_hadoop_job_has_its_own_folder_and_overwrites_no_file_of_the_user() {
    for files in ["", "-files map.sh,side.txt "] {
        let site = Site::new();
        write_scratch_job(&site);
        let job =
            format!("hadoop jar streaming.jar {files}-input a,b -output out -mapper ./map.sh");
        assert_eq!(site.done(&words(&job)), ["1\t", "2\t", "side\t", "side\t"]);
        assert_eq!(fs::read_to_string(site.path("scratch.txt")).unwrap(), "mine\n");
        assert!(!site.path("mine").exists());
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn on_a_cluster_an_attempt_has_its_own_folder_and_limited_memory_and_leaves_no_process() {
    for switch_user in [true, false] {
        let settings =
            format!("slots = 1\nmemory_bytes = 100_000_000\nswitch_user = {switch_user}");
        let (_cluster, site) = start(1, &settings).await;
        write_scratch_job(&site);
        let printed = site.printed(&["run", "--map", "./map.sh side.txt", "-i", "a", "-i", "b"]);
        assert_eq!(printed, b"1\nside\n2\nside\n");
        if !cfg!(target_os = "linux") {
            continue;
        }

        let (seconds, script) = escape();
        site.printed(&["run", "--map", &script, "-i", "a"]);
        assert_eq!(sleepers(&seconds), [0; 0]);

        // `tail` keeps the whole line in memory, and waits for its end.
        let greedy = "(head -c 150000000 /dev/zero; sleep 60) | tail -n 1";
        let refusal = site.refused(&["run", "--map", greedy, "-i", "a", "--max-attempts", "1"]);
        assert!(refusal.contains("more than its 95 MiB of memory"), "{refusal}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn no_program_outlives_a_cancelled_job_or_a_killed_worker() {
    if !cfg!(target_os = "linux") {
        return synod_skip::skipped("only Linux lets a process adopt orphans");
    }
    let (mut cluster, site) = start(1, "slots = 1").await;
    let run_until_started = async || {
        let (seconds, script) = escape();
        let job = site.start(&["run", "--map", &(script + "; sleep 60"), "-i", "book-0.txt"]);
        until("the program runs", async || sleepers(&seconds).pop()).await;
        (seconds, job)
    };
    let wait_for_end = async |(seconds, mut job): (String, std::process::Child)| {
        until("the program is gone", async || sleepers(&seconds).is_empty().then_some(())).await;
        job.kill().unwrap();
        job.wait().unwrap();
    };

    let running = run_until_started().await;
    site.printed(&words("cancel 1"));
    wait_for_end(running).await;

    let running = run_until_started().await;
    cluster.kill(1);
    wait_for_end(running).await;

    // A worker that does not isolate programs has no namespace that could end them.
    fs::write(cluster.path("node1/jobs.toml"), "worker = false").unwrap();
    cluster.run(1);
    cluster.ready().await;
    site.printed(&words("cancel 2"));
    let outside = worker(&cluster, "outside", "");
    wait_for_workers(&site, 1).await;
    let running = run_until_started().await;
    crate::signals::send(Pid::from_raw(outside.pid() as i32).unwrap(), Signal::KILL).unwrap();
    wait_for_end(running).await;
}
