//! Servers on machines of their own, each a network namespace. The test runs on a further machine.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::cluster::{Ran, run, until};
use crate::conformance::namespace::is_isolated;

const BRIDGE: &str =
    "ip link add hub type bridge && ip address add 10.9.0.9/24 dev hub && ip link set hub up";
const HOSTS: &str = "127.0.0.1 localhost\n10.9.0.1 zk1.nodes.test\n10.9.0.2 zk2.nodes.test\n10.9.0.3 zk3.nodes.test\n";

/// The machine of the test. Machine `N` has the address `10.9.0.N`.
pub(crate) const OUTSIDE: usize = 9;

pub(crate) struct Machines {
    dir: TempDir,
    /// The processes that hold the namespaces of the machines 1 to 3.
    holders: Vec<Child>,
    servers: BTreeMap<usize, Child>,
}

impl Machines {
    /// `None` in the process that has run the test in a namespace, or has skipped it.
    pub(crate) async fn new() -> Option<Self> {
        if !is_isolated(BRIDGE, "several machines need network namespaces") {
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        let mut machines = Self { dir, holders: Vec::new(), servers: BTreeMap::new() };
        fs::write(machines.path("hosts"), HOSTS).unwrap();
        for machine in 1..=3 {
            let script = format!("mount --bind hosts /etc/hosts && touch up{machine} && exec cat");
            let mut holder = machines.command(OUTSIDE, "unshare");
            holder.args(["--net", "--mount", "sh", "-c", &script]).stdin(Stdio::piped());
            let holder = holder.spawn().unwrap();
            let pid = holder.id();
            machines.holders.push(holder);
            let up = machines.path(&format!("up{machine}"));
            until("the machine exists", async || up.exists().then_some(())).await;

            machines.shell(&format!(
                "ip link add to{machine} type veth peer name eth0 netns {pid}
                 ip link set to{machine} master hub up
                 nsenter -t {pid} -n sh -ec 'ip link set lo up
                 ip address add 10.9.0.{machine}/24 dev eth0; ip link set eth0 up'"
            ));
        }
        Some(machines)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn command(&self, machine: usize, program: &str) -> Command {
        let mut command = Command::new(if machine == OUTSIDE { program } else { "nsenter" });
        if let Some(holder) = self.holders.get(machine - 1) {
            command.args(["-t", &holder.id().to_string(), "--net", "--mount", "--wd", program]);
        }
        command.current_dir(self.path("")).env("XDG_RUNTIME_DIR", self.path(""));
        command.env_remove("SYNOD_CLUSTER").stdin(Stdio::null());
        command
    }

    pub(super) fn shell(&self, script: &str) {
        run(self.command(OUTSIDE, "sh").args(["-ec", script])).expect_code(0);
    }

    /// Runs `synod` with words that are separated by spaces.
    pub(crate) fn synod(&self, machine: usize, words: &str) -> Ran {
        run(self.command(machine, env!("CARGO_BIN_EXE_synod")).args(words.split(' ')))
    }

    /// Starts `synod` in the background, in place of what ran there before.
    pub(crate) fn spawn(&mut self, machine: usize, words: &str, flags: &str) {
        let mut command = self.command(machine, env!("CARGO_BIN_EXE_synod"));
        // `zookeeper serve` must found its ensemble without the variable.
        command.envs(words.starts_with("node ").then_some(("SYNOD_FOUND_WHEN_EMPTY", "true")));
        self.start(machine, command.args(words.split(' ')).env("JVMFLAGS", flags));
    }

    /// Starts a [command](Self::command) of this machine, in place of what ran there before.
    pub(crate) fn start(&mut self, machine: usize, command: &mut Command) {
        self.stop(machine);
        let log = fs::File::create(self.path(&format!("{machine}.log"))).unwrap();
        let child = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        self.servers.insert(machine, child);
    }

    /// Starts a server. In `lines` and `flags`, `$ID` stands for its number.
    pub(super) fn serve(&mut self, machine: usize, lines: &str, flags: &str) {
        let id = machine.to_string();
        fs::create_dir_all(self.path(&format!("data{id}"))).unwrap();
        fs::write(self.path(&format!("data{id}/myid")), &id).unwrap();
        let text = format!("dataDir=data$ID\ntickTime=2000\ninitLimit=10\nsyncLimit=5\n{lines}");
        fs::write(self.path(&format!("{id}.cfg")), text.replace("$ID", &id)).unwrap();
        self.spawn(machine, &format!("zookeeper serve {id}.cfg"), &flags.replace("$ID", &id));
    }

    pub(crate) fn stop(&mut self, machine: usize) {
        if let Some(mut child) = self.servers.remove(&machine) {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    pub(super) fn log(&self, machine: usize) -> String {
        fs::read_to_string(self.path(&format!("{machine}.log"))).unwrap_or_default()
    }

    /// Waits until one of these machines has logged `text`.
    pub(crate) async fn logs(&self, machines: &[usize], text: &str) {
        let is_logged = || machines.iter().any(|machine| self.log(*machine).contains(text));
        until(text, async || is_logged().then_some(())).await;
    }

    /// Checks that the operator's commands work on a server's machine, and that its files are private.
    pub(super) async fn is_operable(&self, machine: usize) {
        let cluster = format!("--cluster data{machine}/synod-cluster.toml");
        let mut doctor = None;
        until("the doctor finds no problem", async || {
            let ran = doctor.insert(self.synod(machine, &format!("doctor {cluster}")));
            eprintln!("{ran:?}");
            (ran.code == Some(0)).then_some(())
        })
        .await;
        for words in ["backup saved.backup", "zookeeper export exported"] {
            self.synod(machine, &format!("{words} {cluster}")).expect_code(0);
        }
        for entry in fs::read_dir(self.path(&format!("data{machine}"))).unwrap().map(Result::unwrap)
        {
            let is_private = entry.metadata().unwrap().permissions().mode().trailing_zeros() >= 6;
            assert!(is_private || entry.file_name() == "myid", "{entry:?}");
        }
    }

    /// Checks that commands from outside get nothing at either port of the first server.
    pub(super) fn is_closed(&self) {
        for port in [2888, 3888] {
            for words in
                ["backup stolen", "zookeeper export stolen", "kv put a b", "members remove 2"]
            {
                let target = format!("--timeout-ms 300 --cluster 10.9.0.1:{port}");
                let ran = self.synod(OUTSIDE, &format!("{words} {target}"));
                assert!(!matches!(ran.code, Some(0 | 2)), "{words} at {port}: {ran:?}");
            }
        }
        assert!(!self.path("stolen").exists());
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        for child in self.servers.values_mut().chain(&mut self.holders) {
            child.kill().ok();
            child.wait().ok();
        }
        if std::thread::panicking() {
            for machine in [1, 2, 3, OUTSIDE] {
                eprintln!("machine {machine}:\n{}", self.log(machine));
            }
        }
        crate::panics::assert_none_logged(&self.path(""));
    }
}
