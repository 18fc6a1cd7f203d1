//! Network namespaces that stand for machines, and a switch between them. Nothing here touches the
//! interfaces of the real machine.

use std::fs::{self, File};
use std::io::Read;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;

use rustix::process::{Pid, Signal};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::sandbox::wait_for;
use crate::signals;

/// A network namespace. Dropping it kills the processes in it.
pub(crate) struct Namespace {
    /// The process that created the namespace. It ends when the test does.
    holder: Child,
    file: File,
    name: PathBuf,
}

fn namespace_of(pid: impl std::fmt::Display) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{pid}/ns/net")).ok()
}

impl Namespace {
    /// Returns `None` without the programs or the privileges.
    pub(crate) fn new() -> Option<Self> {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", "ip link set lo up && echo && exec cat"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut holder = command.spawn().ok()?;
        if holder.stdout.take()?.read_exact(&mut [0]).is_err() {
            holder.wait().unwrap();
            return None;
        }
        let file = File::open(format!("/proc/{}/ns/net", holder.id())).unwrap();
        Some(Self { name: namespace_of(holder.id()).unwrap(), holder, file })
    }

    /// Runs `work` in the namespace. The sockets and processes that it creates stay there.
    pub(crate) fn within<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let enter_and_work = || {
            move_into_link_name_space(self.file.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            work()
        };
        thread::scope(|scope| scope.spawn(enter_and_work).join().unwrap())
    }

    pub(crate) fn shell(&self, script: &str) {
        let status = self.within(|| Command::new("sh").args(["-ec", script]).status().unwrap());
        assert!(status.success(), "{script}");
    }

    pub(crate) fn has(&self, pid: impl std::fmt::Display) -> bool {
        namespace_of(pid).as_ref() == Some(&self.name)
    }

    /// Sends a signal to the processes in the namespace. Returns their number.
    pub(crate) fn signal(&self, signal: Signal) -> usize {
        let names = fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.file_name());
        let pids = names.filter_map(|name| name.to_str()?.parse().ok());
        let inside = pids.filter(|pid: &i32| self.has(pid)).filter_map(Pid::from_raw);
        inside.filter(|pid| signals::send(*pid, signal).is_ok()).count()
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        wait_for("processes to end", || (self.signal(Signal::KILL) == 0).then_some(()));
        self.holder.wait().unwrap();
    }
}

/// A switch for 10.77.0.0/24. It is also the router 10.77.0.254, which leads to 10.77.1.0/24.
pub(crate) struct Switch(Namespace);

impl Switch {
    pub(crate) fn new() -> Option<Self> {
        let namespace = Namespace::new()?;
        namespace.shell(
            "ip link add switch address 02:00:00:00:00:fe up type bridge
             ip address add 10.77.0.254/24 dev switch
             echo 1 > /proc/sys/net/ipv4/ip_forward",
        );
        Some(Self(namespace))
    }

    /// Plugs in a new machine with the address 10.77.0.`number`.
    pub(crate) fn plug(&self, number: usize, interface: &str) -> Namespace {
        let machine = Namespace::new().unwrap();
        self.0.shell(&format!(
            "ip link add port{number} master switch up type veth \
                 peer name {interface} address 02:00:00:00:00:{number:02x} netns {}",
            machine.holder.id()
        ));
        machine.shell(&format!(
            "ip address add 10.77.0.{number}/24 dev {interface}; ip link set {interface} up"
        ));
        machine
    }

    /// Gives a machine the second interface `guest0`, which has no address of its own.
    pub(crate) fn plug_second(&self, number: usize, machine: &Namespace) {
        self.0.shell(&format!(
            "ip link add second{number} master switch up type veth peer name guest0 netns {}",
            machine.holder.id()
        ));
        // Without ARP, the machine's own traffic stays on its first interface.
        machine.shell("ip link set guest0 arp off up");
    }

    /// Sets the switch's end of a second link `up` or `down`.
    pub(crate) fn set_second(&self, number: usize, state: &str) {
        self.0.shell(&format!("ip link set second{number} {state}"));
    }

    /// Creates a machine behind the router. The small MTU of its link requires path MTU discovery.
    pub(crate) fn plug_behind_router(&self) -> Namespace {
        let machine = Namespace::new().unwrap();
        self.0.shell(&format!(
            "ip link add far up type veth peer name eth0 netns {}
             ip address add 10.77.1.254/24 dev far noprefixroute
             ip route add 10.77.1.0/24 dev far mtu lock 1300",
            machine.holder.id()
        ));
        machine.shell("ip address add 10.77.1.1/24 dev eth0; ip link set eth0 up; ip route add default via 10.77.1.254");
        machine
    }

    /// Has the switch send every frame to every port.
    pub(crate) fn flood(&self) {
        self.0.shell("ip link set switch type bridge ageing_time 0");
    }

    pub(crate) fn unplug(&self, number: usize) {
        self.0.shell(&format!("ip link set port{number} down"));
    }

    /// Removes the port of a machine that was unplugged.
    pub(crate) fn remove(&self, number: usize) {
        self.0.shell(&format!("ip link delete port{number}"));
    }
}
