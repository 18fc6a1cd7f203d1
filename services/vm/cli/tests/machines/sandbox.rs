//! A directory to run commands in, and a client of `examples/counter.wasm` that checks every answer.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use rustix::process::{Pid, Signal};
use serde_json::Value;
use synod_io::process::KillOnDrop;

use crate::signals;

pub(crate) const COUNTER: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../../examples/counter.wasm");
pub(crate) const GUEST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/machines/guest.wasm");
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Sandbox {
    dir: tempfile::TempDir,
    /// The replacement for `127.0.0.1:0` in commands.
    any_port: String,
}

/// A loopback address that no other test uses, so that a new relay finds the ports of a killed one
/// free. Only Linux has more than one such address.
pub(crate) fn own_loopback_address() -> Ipv4Addr {
    static COUNT: AtomicU8 = AtomicU8::new(2);
    if !cfg!(target_os = "linux") {
        return Ipv4Addr::LOCALHOST;
    }
    let [.., high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, high, low, COUNT.fetch_add(1, Ordering::Relaxed))
}

#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

pub(crate) fn wait_for<T>(what: &str, mut found: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = found() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

/// The ticket in the messages of a relay.
pub(crate) fn ticket_in(messages: &str) -> Option<&str> {
    Some(messages.split_once("SYNOD_VM_TICKET=")?.1.split_once(' ')?.0)
}

/// Waits until a command has ended, and returns its exit code.
pub(crate) fn exit_code(command: &mut KillOnDrop) -> i32 {
    wait_for("the end of a command", || command.0.try_wait().unwrap()).code().unwrap()
}

/// Sends a signal to a process that `ps --json` shows.
pub(crate) fn signal(process: &Value, signal: Signal) {
    signals::send(Pid::from_raw(process["pid"].as_i64().unwrap() as i32).unwrap(), signal).unwrap();
}

impl Sandbox {
    pub(crate) fn new() -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
            any_port: format!("{}:0", own_loopback_address()),
        }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The words of a command line, in which COUNTER and GUEST stand for these modules. All tests share one cache.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut words: Vec<_> = line.split_whitespace().collect();
        // Use a long timeout unless the test sets one, so that a busy machine causes no false
        // suspicion.
        if matches!(words[0], "run" | "up") && !line.contains("--timeout-ms") {
            words.splice(1..1, ["--timeout-ms", "10000"]);
        }
        let expand = |word| match word {
            "COUNTER" => COUNTER,
            "GUEST" => GUEST,
            "127.0.0.1:0" => self.any_port.as_str(),
            word => word,
        };
        // The test that prints pauses must time the installed program.
        let installed = std::env::var_os("TEST_ARBITER");
        let own = env!("CARGO_BIN_EXE_synod-vm");
        let mut command = Command::new(installed.as_deref().unwrap_or(own.as_ref()));
        command.args(installed.map(|_| "vm"));
        command.args(words.into_iter().map(expand)).current_dir(&self.dir);
        command.env("XDG_STATE_HOME", self.path("state")).env("XDG_RUNTIME_DIR", self.dir.path());
        command.env("XDG_CACHE_HOME", Path::new(env!("CARGO_TARGET_TMPDIR")));
        command.env_remove("SYNOD_CLUSTER").stdin(Stdio::null());
        command
    }

    pub(crate) fn run(&self, line: &str) -> Output {
        let output = self.command(line).output().unwrap();
        let [out, err] = [output.stdout, output.stderr]
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        Output { code: output.status.code().unwrap(), out, err }
    }

    #[track_caller]
    pub(crate) fn expect(&self, line: &str, code: i32, words: &str) -> Output {
        let result = self.run(line);
        assert!(
            result.code == code && (result.out.contains(words) || result.err.contains(words)),
            "{line}: {result:?}"
        );
        result
    }

    /// Starts a command whose standard error goes to the file `messages`.
    pub(crate) fn background(&self, line: &str) -> KillOnDrop {
        let messages = fs::File::create(self.path("messages")).unwrap();
        KillOnDrop(self.command(line).stderr(messages).spawn().unwrap())
    }

    pub(crate) fn wait_for_message(&self, words: &str) {
        let has_words = || fs::read_to_string(self.path("messages")).unwrap().contains(words);
        wait_for(words, || has_words().then_some(()));
    }

    /// The files and folders of all guests on the host.
    pub(crate) fn stored_files(&self) -> Vec<PathBuf> {
        fs::read_dir(self.path("state/synod/vm"))
            .unwrap()
            .map(|file| file.unwrap().path())
            .collect()
    }

    /// The output of `ps --json` for the only machine.
    pub(crate) fn ps(&self) -> Value {
        serde_json::from_str(&self.run("ps --json").out).unwrap_or_default()
    }

    pub(crate) fn wait_until(&self, state: &str) -> Value {
        wait_for(state, || Some(self.ps()).filter(|machine| machine["state"] == state))
    }

    /// Waits until the machine is protected by a newer backup than the one in `old`.
    pub(crate) fn new_backup(&self, old: &Value) -> Value {
        let is_new = |new: &Value| new["backup"]["id"].as_u64() > old["backup"]["id"].as_u64();
        wait_for("a new backup", || Some(self.wait_until("protected")).filter(is_new))
    }

    /// Waits until the output of the detached counter and its relay contains `words`.
    pub(crate) fn wait_for_output(&self, words: &str) {
        let output = self.path("state/synod/vm/counter/output");
        wait_for(words, || fs::read_to_string(&output).unwrap().contains(words).then_some(()));
    }

    /// Kills the relay and the replicas of the only machine, as a power failure would.
    pub(crate) fn kill_all(&self) {
        // A replica may start another just before it is killed.
        for _ in 0..10 {
            let machine = self.ps();
            // Children come first: the death of its parent would wake a stopped replica.
            let pids = ["backup", "primary", "relay"].map(|role| machine[role]["pid"].as_i64());
            let pids: Vec<_> =
                pids.into_iter().flatten().filter_map(|pid| Pid::from_raw(pid as i32)).collect();
            if pids.is_empty() {
                return;
            }
            for signal in [Signal::STOP, Signal::KILL] {
                pids.iter().for_each(|pid| signals::send(*pid, signal).unwrap_or_default());
            }
        }
    }

    /// Checks that replaying the ended machine's log gives the same outcome.
    pub(crate) fn assert_replay_matches(&self) {
        let machine = self.ps();
        let replayed =
            self.expect(&format!("replay --json {}", machine["name"].as_str().unwrap()), 0, "");
        let replayed: Value = serde_json::from_str(&replayed.out).unwrap();
        assert!(machine["hash"].is_string(), "{machine}");
        assert_eq!((&replayed["hash"], &replayed["calls"]), (&machine["hash"], &machine["calls"]));
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        self.kill_all();
    }
}

pub(crate) struct Client {
    socket: BufReader<TcpStream>,
    pub(crate) count: u64,
    token: String,
    clock: f64,
}

impl Client {
    pub(crate) fn new(machine: &Value) -> Self {
        let socket = TcpStream::connect(machine["listeners"][0].as_str().unwrap()).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        Self { socket: BufReader::new(socket), count: 0, token: "00000000".into(), clock: 0.0 }
    }

    /// Opens a new connection, whose answers must continue those of the old one. Returns the old one.
    pub(crate) fn reconnect(&mut self, machine: &Value) -> TcpStream {
        std::mem::replace(&mut self.socket, Self::new(machine).socket).into_inner()
    }

    pub(crate) fn send(&mut self) {
        self.socket.get_mut().write_all(b"\n").unwrap();
    }

    pub(crate) fn receive(&mut self) {
        let mut line = String::new();
        self.socket.read_line(&mut line).unwrap();
        let [count, token, "after", before, "at", clock] =
            line.split_whitespace().collect::<Vec<_>>()[..]
        else {
            panic!("{line:?}");
        };
        let (count, clock) = (count.parse().unwrap(), clock.parse().unwrap());
        assert!(count == self.count + 1 && before == self.token && clock >= self.clock, "{line}");
        (self.count, self.token, self.clock) = (count, token.into(), clock);
    }

    pub(crate) fn ask(&mut self) {
        self.send();
        self.receive();
    }

    pub(crate) fn has_answer(&mut self) -> bool {
        let socket = self.socket.get_ref();
        socket.set_nonblocking(true).unwrap();
        let has_answer = socket.peek(&mut [0]).is_ok();
        socket.set_nonblocking(false).unwrap();
        has_answer
    }

    /// Sends requests continuously while `faults` runs, and once afterwards.
    pub(crate) fn during(&mut self, faults: impl FnOnce() + Send) {
        thread::scope(|scope| {
            let faults = scope.spawn(faults);
            while !faults.is_finished() {
                self.ask();
                thread::sleep(Duration::from_millis(1));
            }
        });
        self.ask();
    }
}
