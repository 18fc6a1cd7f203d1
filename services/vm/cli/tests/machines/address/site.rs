//! Three machines that run `server.c` at its own address, an arbiter and a client machine.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;

use rustix::process::Signal;
use serde_json::Value;
use synod_error::ErrorMessage;

use super::network::{Namespace, Switch};
use crate::sandbox::{Sandbox, ticket_in, wait_for};

pub(super) const SERVER: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/machines/address/server.wasm");
/// The interface of each machine. The last one must name its own.
const INTERFACES: [&str; 3] = ["eth0", "eth0", "lan0"];

pub(super) struct Site {
    machines: [Option<Namespace>; 3],
    pub(super) client: Namespace,
    _arbiter: Namespace,
    pub(super) switch: Switch,
    pub(super) ticket: String,
    children: Vec<Child>,
    sandbox: Sandbox,
}

impl Site {
    /// Starts the guest with these further flags. The arbiter is a node of the program `synod`, or
    /// without one a directory. Returns `None` if this machine cannot run the test.
    pub(super) fn start(flags: &str, synod: Option<PathBuf>) -> Option<Self> {
        let mut site = Self::create(&format!("--interface eth0 {flags} {SERVER}"), synod)?;
        (0..3).for_each(|index| site.join(index));
        Some(site)
    }

    /// Starts this module on the first `count` machines. They serve its address on a second interface.
    pub(super) fn start_on_second_links(module: &str, count: usize) -> Option<Self> {
        let mut site = Self::create(&format!("--interface eth0 --timeout-ms 2000 {module}"), None)?;
        (0..count).for_each(|index| site.join_on_second_link(index));
        Some(site)
    }

    pub(super) fn join_on_second_link(&mut self, index: usize) {
        self.switch.plug_second(index + 1, self.machine(index));
        self.spawn(index, &format!("join --interface guest0 {}", self.ticket));
    }

    /// Waits until the first machine shows this state.
    pub(super) fn wait_until(&self, state: &str) {
        wait_for(state, || self.run(0, "ps").ok()?.contains(state).then_some(()));
    }

    /// Builds the network, and starts the relay with these last arguments.
    fn create(arguments: &str, synod: Option<PathBuf>) -> Option<Self> {
        let Some(switch) = Switch::new().filter(|_| Path::new("/dev/net/tun").exists()) else {
            synod_skip::skipped("needs root, /dev/net/tun, unshare and ip");
            return None;
        };
        let (sandbox, arbiter) = (Sandbox::new(), switch.plug(9, "eth0"));
        let mut children = Vec::new();
        let mut arbiter_flags = "--arbiter arbiter";
        fs::create_dir(sandbox.path("arbiter")).unwrap();
        if let Some(synod) = synod {
            let mut node = Command::new(synod);
            node.args("node --cluster 1 --id 1 --hosts 10.77.0.9 --dir".split(' '))
                .arg(sandbox.path("store"));
            node.env("SYNOD_INSECURE", "true").env("SYNOD_FOUND_WHEN_EMPTY", "true");
            children.push(arbiter.within(|| node.stderr(Stdio::null()).spawn().unwrap()));
            wait_for("the store", || {
                arbiter.within(|| std::net::TcpStream::connect("10.77.0.9:7101").ok())
            });
            arbiter_flags = "--arbiter store --cluster 10.77.0.9:7101";
        }
        let machines = [0, 1, 2].map(|index| Some(switch.plug(index + 1, INTERFACES[index])));
        let client = switch.plug(20, "eth0");
        let mut site = Self {
            machines,
            client,
            _arbiter: arbiter,
            switch,
            ticket: String::new(),
            children,
            sandbox,
        };
        site.spawn(
            0,
            &format!(
                "run --listen 10.77.0.1:7500 {arbiter_flags} --address 10.77.0.50/24 \
             --tcplisten 0.0.0.0:7000 --tcplisten 10.77.0.50:7001 {arguments}"
            ),
        );
        site.ticket = wait_for("the ticket", || ticket_in(&site.messages(0)).map(str::to_owned));
        Some(site)
    }

    /// The standard error of a machine's commands.
    pub(super) fn messages(&self, index: usize) -> String {
        fs::read_to_string(self.sandbox.path(&format!("messages{index}"))).unwrap_or_default()
    }

    pub(super) fn machine(&self, index: usize) -> &Namespace {
        self.machines[index].as_ref().expect("the machine is on")
    }

    fn command(&self, index: usize, line: &str) -> Command {
        let mut command = self.sandbox.command(line);
        command.env("XDG_STATE_HOME", self.sandbox.path(&format!("state{index}")));
        command
    }

    fn spawn(&mut self, index: usize, line: &str) {
        let path = self.sandbox.path(&format!("messages{index}"));
        let messages = File::options().create(true).append(true).open(path).unwrap();
        let mut command = self.command(index, line);
        let child = self.machine(index).within(|| command.stderr(messages).spawn().unwrap());
        self.children.push(child);
    }

    fn join(&mut self, index: usize) {
        let interface = if INTERFACES[index] == "eth0" { "" } else { "--interface lan0" };
        self.spawn(index, &format!("join {interface} {}", self.ticket));
    }

    /// Runs a command on a machine. Returns its output, or its error message.
    pub(super) fn run(&self, index: usize, line: &str) -> Result<String, ErrorMessage> {
        let mut command = self.command(index, line);
        let output = self.machine(index).within(|| command.output().unwrap());
        let [out, err] =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        if output.status.success() { Ok(out) } else { Err(err.into()) }
    }

    /// Waits until the machine `asked` reports a primary and a backup. Returns their machines.
    pub(super) fn pair(&self, asked: usize) -> [usize; 2] {
        wait_for("a primary and a backup", || {
            let report: Value = serde_json::from_str(&self.run(asked, "ps --json").ok()?).ok()?;
            let machine_of = |role: &str| {
                let pid = &report[role]["pid"];
                self.machines
                    .iter()
                    .position(|machine| machine.as_ref().is_some_and(|machine| machine.has(pid)))
            };
            (report["state"] == "protected")
                .then_some([machine_of("primary")?, machine_of("backup")?])
        })
    }

    /// Cuts the link first, so that no process can say goodbye.
    pub(super) fn power_off(&mut self, index: usize) {
        self.switch.unplug(index + 1);
        self.machine(index).signal(Signal::KILL);
        self.switch.remove(index + 1);
        self.machines[index] = None;
    }

    /// Powers all machines off and on, and restarts the guest from the first one.
    pub(super) fn restart(&mut self) {
        (0..3).for_each(|index| self.power_off(index));
        self.machines = [0, 1, 2].map(|index| Some(self.switch.plug(index + 1, INTERFACES[index])));
        self.spawn(0, "restart server");
        let has_ticket = || self.messages(0).matches("vm join\n").count() > 1;
        wait_for("the new relay", || has_ticket().then_some(()));
        (0..3).for_each(|index| self.join(index));
    }

    /// Starts a machine with a new kernel state and its old files.
    pub(super) fn power_on(&mut self, index: usize) {
        self.machines[index] = Some(self.switch.plug(index + 1, INTERFACES[index]));
        self.join(index);
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if thread::panicking() {
            (0..3).for_each(|index| eprintln!("machine {index}:\n{}", self.messages(index)));
        }
        for child in &mut self.children {
            child.kill().and_then(|()| child.wait()).ok();
        }
    }
}
