//! Workers that are killed or stopped, a coordinator that is killed, a task that hangs.

use std::process::Child;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal};
use serde_json::Value;

use super::{SPLIT, SUM, Site};

fn signal(pid: u64, signal: Signal) {
    // The process may have exited already.
    crate::signals::send(Pid::from_raw(pid as i32).unwrap(), signal).ok();
}

/// Starts to count words, slowly. It does not end before there is a file `go`, so that no fault comes too late.
fn slow_count(site: &Site) -> Child {
    site.program("map", &format!("sleep 0.3\n{SPLIT}"));
    site.program("reduce", &format!("while [ -e map ] && [ ! -e go ]; do sleep 0.05; done\n{SUM}"));
    let run = ["run", "--map", "./map", "--reduce", "./reduce", "--whole-files", "--workers", "2"];
    site.start(&[&run[..], &["-i", "book-*.txt", "-o", "out"]].concat())
}

/// The process of a worker that is at a task.
fn busy(status: &Value) -> Option<u64> {
    let workers = status["workers"].as_array()?;
    let busy = workers.iter().find(|worker| worker["attempt"].is_string())?;
    busy["pid"].as_u64().filter(|pid| *pid > 0)
}

fn finished(site: &Site, job: Child) {
    site.write("go", "");
    let ended = job.wait_with_output().unwrap();
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
    assert_eq!(site.output("out"), site.counted());
}

#[test]
#[ignore = "ci: starts real processes"]
fn what_a_killed_worker_was_at_is_done_by_another() {
    let site = Site::with_books();
    let job = slow_count(&site);
    for _ in 0..5 {
        let pid = site.until("a worker works", busy);
        signal(pid, Signal::KILL);
    }
    finished(&site, job);
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_worker_that_stands_still_is_given_up() {
    let site = Site::with_books();
    let job = slow_count(&site);
    let pid = site.until("a worker works", busy);
    signal(pid, Signal::STOP);
    finished(&site, job);
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_killed_coordinator_is_followed_by_one_that_goes_on() {
    let site = Site::with_books();
    let mut job = slow_count(&site);
    site.until("two maps are done", |status| (status["maps"]["done"].as_u64()? >= 2).then_some(()));
    job.kill().unwrap();
    job.wait().unwrap();
    assert_eq!(site.status()["state"], "interrupted");
    site.write("go", "");
    let ended = site.run(&["resume"]);
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
    assert_eq!(site.output("out"), site.counted());
    // Epochs are in the names of attempts: what was done is not done again.
    let logs = std::fs::read_dir(site.path("jobs/1")).unwrap().count();
    assert!(logs > 0);
    assert_eq!(site.status()["state"], "done");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_straggler_costs_no_more_than_another_task() {
    let site = Site::with_books();
    // The first attempt hangs.
    site.program("map", &format!("mkdir first 2>/dev/null && sleep 120\nsleep 0.5\n{SPLIT}"));
    let run = ["run", "--map", "./map", "--reduce", SUM, "--whole-files", "--workers", "2"];
    let began = Instant::now();
    let output = site.done(&[&run[..], &["-i", "book-*.txt", "-o", "out"]].concat());
    assert_eq!(output, site.counted());
    assert!(began.elapsed() < Duration::from_secs(120), "{:?}", began.elapsed());
}

#[test]
#[ignore = "ci: needs root, to mount a small disk"]
fn a_full_disk_ends_the_job_and_no_output_is_there() {
    let site = Site::with_books();
    let small = site.path("small");
    std::fs::create_dir(&small).unwrap();
    let mut mount = std::process::Command::new("mount");
    let mounted = mount.args(["-t", "tmpfs", "-o", "size=64k", "tmpfs"]).arg(&small).output();
    if !mounted.is_ok_and(|mounted| mounted.status.success()) {
        synod_skip::skipped("no file system could be mounted");
        return;
    }
    let run = ["run", "--map", "cat", "--reduce", "cat", "-i", "book-*.txt", "-o", "small/out"];
    let ran = site.run(&run);
    let left = std::fs::read_dir(&small).unwrap().map(|entry| entry.unwrap().file_name());
    let left: Vec<_> = left.collect();
    let cancelled = site.run(&["cancel"]);
    let is_empty = std::fs::read_dir(&small).unwrap().next().is_none();
    // A child that another test is starting may still share the descriptor of the listing.
    let unmounted = std::process::Command::new("umount").arg("--lazy").arg(&small).status();
    assert!(unmounted.unwrap().success(), "the file system stays");
    let stderr = String::from_utf8(ran.stderr).unwrap();
    assert!(stderr.contains("no room to write"), "{stderr}");
    assert!(!left.contains(&"out".into()), "{left:?}");
    assert!(cancelled.status.success() && is_empty, "its room is given back");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_cancelled_job_leaves_nothing() {
    let site = Site::with_books();
    let job = slow_count(&site);
    site.until("a worker works", busy);
    assert!(site.run(&["cancel"]).status.success());
    assert_eq!(job.wait_with_output().unwrap().status.code(), Some(3));
    assert!(!site.path("out").exists() && site.working_folders().is_empty());
    assert_eq!(site.status()["state"], "cancelled");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_stopped_job_keeps_its_finished_tasks_and_can_be_stopped_again() {
    let site = Site::with_books();
    let job = slow_count(&site);
    site.until("all maps are done", |status| (status["maps"]["done"] == 8).then_some(()));
    for _ in 0..2 {
        let stopped: Value = serde_json::from_slice(&site.printed(&["stop", "--json"])).unwrap();
        assert_eq!(stopped["state"], "interrupted");
    }
    assert_eq!(job.wait_with_output().unwrap().status.code(), Some(3));

    // A map that ran again would fail now.
    site.program("map", "exit 1");
    site.write("go", "");
    assert_eq!(site.done(&["resume"]), site.counted());
    assert_eq!(site.printed(&["stop"]), b"job 1 is done\n");
}
