//! Ordinary programs as tasks: their memory, logs, processes and users.

use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

use super::*;

/// A shell function that holds `$1` MiB for `$2` seconds, because nothing reads the pipe.
const HOLD: &str = "hold() { dd if=/dev/zero bs=$1M count=1 2>/dev/null | sleep $2; };";
const TOO_MUCH: &str = "it used more memory than it had asked for: ";

pub(super) fn is_running(pid: Pid) -> bool {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero()));
    stat.is_ok_and(|stat| !stat.contains(") Z "))
}

/// The pid that a task writes to a file.
pub(super) async fn pid_in(file: &Path) -> Pid {
    let read = async || Pid::from_raw(fs::read_to_string(file).ok()?.trim().parse().ok()?);
    until("the pid is written", read).await
}

fn succeeds(program: &str, arguments: &[&str]) -> bool {
    Command::new(program).args(arguments).output().is_ok_and(|ran| ran.status.success())
}

/// Whether this test can run tasks as `nobody`, whatever the mode of its directory.
pub(crate) fn can_switch_users() -> bool {
    let can = rustix::process::geteuid().is_root()
        && succeeds("id", &["nobody"])
        && succeeds("unshare", &["--mount", "true"]);
    if !can {
        synod_skip::skipped("needs root, the user nobody, and mount namespaces");
    }
    can
}

fn assert_killed_for_memory(cluster: &Cluster, script: &str) {
    let ran = tasks(cluster, "run --name hog --wait --mem 40M", &format!("{HOLD} {script}"));
    let in_log = format!("synod: the task is killed, because {TOO_MUCH}");
    assert!(ran.code == Some(1) && ran.err.contains(&in_log), "{ran:?}");
    assert!(ran.err.contains(&format!("failed: {TOO_MUCH}")), "{ran:?}");
    assert!(done(cluster, "ps hog --all", "").contains("MiB of 40 MiB; raise --mem"));
}

#[tokio::test]
#[ignore = "ci: needs Python"]
async fn memory_counts_all_processes_and_only_what_they_use() {
    let cluster = start(1, "").await;
    assert_killed_for_memory(&cluster, "(hold 25 600 &); hold 25 600");
    if !succeeds("python3", &["-c", ""]) {
        return synod_skip::skipped("there is no Python");
    }
    // The workers share 60 MiB, and their threads reserve 8 MiB each.
    let program = "import os, threading, time
shared = b'x' * (60 << 20)
for _ in range(3): os.fork()
threading.stack_size(8 << 20)
for _ in range(20): threading.Thread(target=time.sleep, args=(1,)).start()";
    fs::write(cluster.path("workers.py"), program).unwrap();
    done(&cluster, "run --name workers --wait --mem 128M -- python3 workers.py", "");
}

#[tokio::test]
#[ignore = "ci: needs Java"]
async fn a_jvm_starts_with_the_defaults_and_sizes_its_heap_from_the_limit() {
    if !succeeds("java", &["-version"]) {
        return synod_skip::skipped("there is no Java");
    }
    let cluster = start(1, "").await;
    let flags = done(&cluster, "run --wait -- java -XX:+PrintCommandLineFlags -version", "");
    let heap = flags.split(' ').find_map(|flag| flag.strip_prefix("-XX:MaxHeapSize=")).unwrap();
    assert!(heap.parse::<u64>().unwrap() <= 128 << 20, "{flags}");
}

/// A new memory cgroup below the test's own, which is removed when dropped.
struct Cgroup(PathBuf);

impl Cgroup {
    fn with_limit(bytes: u64) -> Option<Self> {
        let own = fs::read_to_string("/proc/self/cgroup").ok()?;
        let name = format!("synod-test-{:x}", synod_io::random::u64());
        let version_1 = own.lines().find_map(|line| line.split_once(":memory:"));
        let (parent, file) = match version_1 {
            Some((_, path)) => (format!("memory{path}"), "memory.limit_in_bytes"),
            None => (own.trim().strip_prefix("0::/")?.to_owned(), "memory.max"),
        };
        let cgroup = Self(Path::new("/sys/fs/cgroup").join(parent).join(name));
        fs::create_dir(&cgroup.0).ok()?;
        let limit = cgroup.0.join(file);
        (limit.exists() && fs::write(limit, bytes.to_string()).is_ok()).then_some(cgroup)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let groups = fs::read_dir(&self.0).into_iter().flatten().flatten();
        for group in groups.map(|entry| entry.path()).chain([self.0.clone()]) {
            fs::remove_dir(group).ok();
        }
    }
}

#[tokio::test]
#[ignore = "ci: needs root and cgroups"]
async fn a_cgroup_limits_what_is_offered_and_what_a_task_uses() {
    let Some(cgroup) = Cgroup::with_limit(600 << 20) else {
        return synod_skip::skipped("cannot make a memory cgroup");
    };
    let mut cluster = Cluster::make(1, "services = [\"kv\", \"tasks\"]");
    fs::create_dir_all(cluster.path("node1")).unwrap();
    let settings = format!("[agent]\nreserve_bytes = 0\ncgroups = [{:?}]", cgroup.0);
    fs::write(cluster.path("node1/tasks.toml"), settings).unwrap();
    cluster.run_all();
    cluster.ready().await;
    // The script ends well, although the kernel has killed one of its processes.
    let script = "dd if=/dev/zero of=/dev/null bs=200M count=1; true";
    assert_killed_for_memory(&cluster, script);
    assert_eq!(json(&cluster, "agents")[0]["total"]["mem"].as_f64(), Some(300.0));

    let script = "(setsid env -i sleep 600 & echo $! >daemon); echo $PPID >executor; sleep 600";
    done(&cluster, "run --name hidden --restart never", script);
    let daemon = pid_in(&cluster.path("daemon")).await;
    kill_process(pid_in(&cluster.path("executor")).await, Signal::KILL).unwrap();
    has_ended(daemon).await;
    let is_empty = || fs::read_dir(&cgroup.0).unwrap().all(|entry| entry.unwrap().path().is_file());
    until("the tasks' groups are removed", async || is_empty().then_some(())).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn logs_rotate_while_the_agent_is_down_and_keep_the_newest_output() {
    let mut cluster = start(1, "log_bytes = 1048576").await;
    let script = "echo $MESOS_SANDBOX >sandbox; until [ -e go ]; do sleep 0.05; done; \
                  seq 500000; echo end >/dev/stdout; echo $$ >printed; sleep 600";
    done(&cluster, "run --name talker", script);
    cluster.kill_all();
    fs::write(cluster.path("go"), "").unwrap();
    pid_in(&cluster.path("printed")).await;
    let sandbox = fs::read_to_string(cluster.path("sandbox")).unwrap();
    let files = fs::read_dir(sandbox.trim()).unwrap();
    let sizes = files.filter_map(|entry| Some(entry.ok()?.metadata().ok()?.len()));
    assert!(sizes.sum::<u64>() <= 1 << 20);

    cluster.run_all();
    let read =
        async || Some(tasks(&cluster, "logs talker", "")).filter(|ran| ran.out.ends_with("end\n"));
    let logs = until("the log is read", read).await;
    let all: String =
        (1..=500_000).map(|line| format!("{line}\n")).chain(["end\n".into()]).collect();
    assert!(all.ends_with(&logs.out) && logs.out.len() > 400 << 10, "{}", logs.out.len());
    let dropped = format!(" {} ", all.len() - logs.out.len());
    assert!(logs.err.contains(&dropped) && logs.err.contains("were dropped"), "{}", logs.err);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn every_process_of_a_task_gets_term_and_its_time_and_none_outlives_it() {
    let cluster = start(1, "").await;
    let server = "trap 'sleep 0.3; echo $1 has drained; exit' TERM; echo $$ >$1.pid
                  while :; do sleep 0.05; done";
    fs::write(cluster.path("server"), server).unwrap();
    let script = "(setsid env -i sh server daemon &); sh server child; true";
    done(&cluster, "run --name web --grace 60s", script);
    pid_in(&cluster.path("daemon.pid")).await;
    pid_in(&cluster.path("child.pid")).await;
    assert!(done(&cluster, "stop web", "").contains("it was killed"));
    let logs = done(&cluster, "logs web", "");
    assert!(logs.contains("daemon has drained") && logs.contains("child has drained"), "{logs}");

    fs::write(cluster.path("deaf"), "trap '' TERM; echo $$ >$1; exec sleep 600").unwrap();
    done(&cluster, "run --name deaf --grace 100ms", "(setsid env -i sh deaf a &); sleep 600");
    let daemon = pid_in(&cluster.path("a")).await;
    assert!(done(&cluster, "stop deaf", "").contains("it ignored TERM"));
    assert!(!is_running(daemon));

    let script = "(setsid sh deaf b &); until [ -s b ]; do sleep 0.02; done";
    done(&cluster, "run --name leaves --wait --grace 100ms", script);
    assert!(!is_running(pid_in(&cluster.path("b")).await));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn processes_are_found_after_their_executor_and_agent_were_killed() {
    let mut cluster = start(1, "").await;
    let script = "(setsid sleep 600 & echo $! >daemon); (env -i sleep 600 & echo $! >orphan)
                  echo $$ >command; echo $PPID >executor; exec env -i sleep 600";
    done(&cluster, "run --name web --restart never", script);
    let executor = pid_in(&cluster.path("executor")).await;
    cluster.kill_all();
    kill_process(executor, Signal::KILL).unwrap();
    cluster.run_all();
    for file in ["daemon", "orphan", "command"] {
        has_ended(pid_in(&cluster.path(file)).await).await;
    }
}

#[tokio::test]
#[ignore = "ci: needs root and namespaces"]
async fn a_task_and_its_health_check_run_as_the_user_or_are_refused() {
    let cluster = start(1, "").await;
    let ran = tasks(&cluster, "run --name a --wait --user no-such-user", "echo ran");
    assert!(ran.code == Some(1) && ran.out.is_empty(), "{ran:?}");
    assert!(ran.err.contains("has no such user") && !ran.err.contains("cannot be read"), "{ran:?}");
    if !can_switch_users() {
        return;
    }
    let identity = "id; getent passwd $USER | cut -d: -f6";
    let expected =
        run(Command::new("sh").args(["-c", "id nobody; echo ~nobody; echo ~nobody"])).out;
    let script = format!(
        "set -e; {identity}; echo $HOME >/dev/stdout; touch $MESOS_SANDBOX/file; [ -e file ]
         for file in ../../journal ../../pids/$MESOS_EXECUTOR_ID ../../../tasks.toml /proc/$PPID/environ
         do if [ -r $file ] && cat $file >/dev/null 2>&1; then echo reads $file; fi; done"
    );
    for (mode, place) in [(0o700, ""), (0o711, " --sandbox")] {
        fs::set_permissions(cluster.path(""), fs::Permissions::from_mode(mode)).unwrap();
        assert_eq!(done(&cluster, &format!("run --wait --user nobody{place}"), &script), expected);
    }
    let words = "run --name b --wait --sandbox --user nobody --health-command id>checked";
    let script = "until [ -s checked ]; do sleep 0.05; done; cat checked";
    assert_eq!(done(&cluster, words, script).lines().next(), expected.lines().next());
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_agent_that_does_not_switch_refuses_apps_of_other_users() {
    let cluster = start(1, "switch_user = false").await;
    assert!(done(&cluster, "agents", "").contains("not users"));
    let own = run(Command::new("id").arg("-un")).out;
    assert_eq!(done(&cluster, &format!("run --wait --user {}", own.trim()), "id -un"), own);
    let other = if own == "root\n" { "nobody" } else { "root" };
    let ran = tasks(&cluster, &format!("run --wait --user {other}"), "echo ran");
    assert!(ran.code == Some(1) && ran.out.is_empty(), "{ran:?}");
    assert!(ran.err.contains(&format!("cannot run as the user {other}")), "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: needs root and namespaces"]
async fn only_its_own_user_may_call_the_agent_as_an_executor() {
    if !can_switch_users() {
        return;
    }
    let cluster = start(1, "").await;
    done(&cluster, "run --name other", "sleep 600");
    let other = json(&cluster, "ps other")[0]["container"].take();
    let script = r#"for executor in $MESOS_EXECUTOR_ID $OTHER; do
        call='{"type": "MESSAGE", "message": {"data": ""}, "token": "",
            "framework_id": {"value": "synod"}, "executor_id": {"value": "'$executor'"}}'
        exec 3<>/dev/tcp/${MESOS_AGENT_ENDPOINT/://}
        printf 'POST /api/v1/executor HTTP/1.0\r\ncontent-type: application/json\r\n' >&3
        printf 'content-length: %d\r\n\r\n%s' ${#call} "$call" >&3
        read -r _ code _ <&3; echo $code
    done"#;
    let other = format!("--env=OTHER={}", other.as_str().unwrap());
    let words = ["tasks", "--timeout-ms=60000", "run", "--wait", "--user=nobody", &other, "--"];
    let ran = cluster.synod(&[&words[..], &["bash", "-c", script]].concat());
    assert_eq!(ran.out, "202\n403\n", "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: needs root and namespaces"]
async fn an_executor_sends_nothing_to_another_user_on_the_port_of_its_agent() {
    if !can_switch_users() {
        return;
    }
    if !Path::new("/usr/bin/python3").exists() {
        return synod_skip::skipped("there is no Python that every user can run");
    }
    let mut cluster = start(1, "").await;
    done(&cluster, "run --name web", "sleep 600");
    cluster.kill_all();
    let port = fs::read_to_string(cluster.path("node1/agent/port")).unwrap();
    let listener = "import socket, sys
server = socket.create_server(('127.0.0.1', int(sys.argv[1])))
server.settimeout(30)
print([server.accept()[0].recv(99) for _ in range(3)])";
    let mut command = Command::new("/usr/bin/python3");
    command.args(["-c", listener, &port]).uid(65_534).gid(65_534).current_dir("/");
    let listen = async || Some(run(&mut command)).filter(|ran| ran.code == Some(0));
    assert_eq!(until("the agent's port is free", listen).await.out, "[b'', b'', b'']\n");
}

#[tokio::test]
#[ignore = "ci: needs root and namespaces"]
async fn an_agent_as_process_one_reaps_orphans_and_stops_on_sigterm() {
    let namespace = ["--pid", "--fork", "--mount-proc", "--kill-child"];
    if !succeeds("unshare", &[&namespace[..], &["true"]].concat()) {
        return synod_skip::skipped("cannot create a process namespace");
    }
    let cluster = start(1, "").await;
    fs::create_dir(cluster.path("boxed")).unwrap();
    let settings = "[agent]\ncgroups = []\nreserve_bytes = 0\nattributes = { boxed = \"yes\" }";
    fs::write(cluster.path("boxed/tasks.toml"), settings).unwrap();
    // The shell becomes synod, which thus has a child that it did not start.
    let script = "sleep 600 & echo $! >orphan; exec \"$0\" tasks --cluster $1 agent --dir boxed";
    let mut command = tokio::process::Command::new("unshare");
    command.args(namespace).args(["sh", "-c", script, env!("CARGO_BIN_EXE_synod")]);
    command.arg(&cluster.https[0]).current_dir(cluster.path("")).stderr(Stdio::null());
    let mut agent = command.kill_on_drop(true).spawn().unwrap();
    let script = "read pid <orphan; kill $pid; for try in $(seq 600); do
                  [ -e /proc/$pid ] || exit 0; sleep 0.05; done; exit 1";
    done(&cluster, "run --wait --on boxed=yes", script);
    done(
        &cluster,
        "run --on boxed=yes",
        "until [ -e stop ]; do sleep 0.05; done; kill 1; sleep 600",
    );
    fs::write(cluster.path("stop"), "").unwrap();
    let status = until("the agent stops", async || agent.try_wait().unwrap()).await;
    assert_eq!(status.code(), Some(0));
}
