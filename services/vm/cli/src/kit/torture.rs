//! The torture workload for the virtual machine.
//!
//! Each round runs `examples/counter.wasm` in a new machine. Each client keeps one connection to it
//! for the whole round, while primaries and backups are killed, suspended and moved. The machine
//! tolerates one fault at a time, so a fault begins only while it has a backup.

use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::de::DeserializeOwned;
use synod_engine::Random;
use synod_error::ErrorMessage;
use synod_harness::workload::{Calls, Live, Outcome, Server, Workload};
use synod_io::process::{Monitor, Signal};
use synod_kit::torture::{
    Checked, Descendant, Kind, Program, Service, Target, Verdict, describe_end, keep_violation,
    log_uniform,
};
use synod_sim::Rng;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::documents::{Machine, Process, Replayed};

mod checker;

const GUEST: &[u8] = include_bytes!("../../counter.wasm");

/// The failure timeout is longer than the default. On a busy machine, a false suspicion could
/// otherwise remove one replica just before a fault kills the other.
const RUN: &str = "vm run --timeout-ms 2000 --tcplisten 127.0.0.1:0 counter.wasm";

/// The longest process pause that replicas must tolerate, well below their timeout.
const MAX_SHORT_PAUSE_MS: u64 = 400;

/// Time limit for the machine to start and get its first backup.
const START_TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The virtual machine of one round.
pub(crate) struct Vm {
    program: Program,
    relay: OnceLock<Monitor>,
    /// The address of the guest's socket.
    address: OnceLock<String>,
    /// Held from the start of a fault until the machine has a backup again.
    fault_lock: Mutex<()>,
    /// The error of the first connection that broke.
    broken: OnceLock<String>,
}

/// Returns the refusal of a `synod` executable that lacks the WebAssembly engine.
pub(crate) async fn check_engine(executable: &Path) -> Result<(), ErrorMessage> {
    let dir = tempfile::tempdir().map_err(ErrorMessage::new)?;
    let program = Program { executable: executable.into(), dir: dir.path().into() };
    let listed = program.run(&["vm", "ps"]).await;
    listed.map(drop).map_err(|why| why.trim_start_matches("error: ").into())
}

impl Vm {
    pub(crate) fn new(program: Program) -> Self {
        let (relay, address, broken) = (OnceLock::new(), OnceLock::new(), OnceLock::new());
        Self { program, relay, address, fault_lock: Mutex::default(), broken }
    }

    fn relay(&self) -> &Monitor {
        self.relay.get().expect("the round has begun")
    }

    /// The processes of the replicas. Each is started by a primary, so few are children of the relay.
    fn replicas(&self) -> Vec<Descendant> {
        Descendant::all_in(&self.program.dir, "replica")
    }

    /// Runs a command, and reads its output.
    async fn ask<T: DeserializeOwned>(&self, arguments: &[&str]) -> Result<T, String> {
        let printed = self.program.run(arguments).await?;
        serde_json::from_value(printed).map_err(|error| format!("unexpected output: {error}"))
    }

    /// Waits until the output of `synod vm ps --json` satisfies `condition`, and returns it.
    async fn wait_for(&self, condition: impl Fn(&Machine) -> bool) -> Machine {
        loop {
            match self.ask(&["vm", "ps", "--json"]).await {
                Ok(machine) if condition(&machine) => return machine,
                Ok(_) | Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Waits until the machine has a backup, and the replica `former` is not part of it.
    async fn wait_for_backup(&self, former: Option<u64>) -> Machine {
        let is_replaced = |machine: &Machine| former.is_none_or(|id| !has_replica(machine, id));
        self.wait_for(|machine| machine.state == "protected" && is_replaced(machine)).await
    }

    fn relay_exit(&self) -> Option<String> {
        Some(describe_end("the relay", self.relay().status()?, &self.program.dir.join("log")))
    }

    /// Switches the machine off, and checks that a replay of its log reaches the same state.
    async fn stop_and_replay(&self) -> Result<(), Verdict> {
        self.relay().signal(Signal::TERM);
        if !self.relay().wait().await.is_ok_and(|status| status.success()) {
            return Err(Verdict::Died(self.relay_exit().unwrap_or_default()));
        }
        let ended: Machine = self.ask(&["vm", "ps", "--json"]).await.map_err(Verdict::Died)?;
        let replayed = self.ask(&["vm", "replay", "--json", "counter"]).await;
        let Replayed { hash: replayed_hash, .. } =
            replayed.map_err(|why| Verdict::Violation(format!("replay failed: {why}")))?;
        let hash = ended.hash.as_deref().unwrap_or("none");
        if hash == replayed_hash {
            return Ok(());
        }
        let what = format!("the guest ended with hash {hash}, but its replay with {replayed_hash}");
        Err(Verdict::Violation(what))
    }
}

/// Whether the replica `id` is the primary or the backup.
fn has_replica(machine: &Machine, id: u64) -> bool {
    machine.primary.iter().chain(&machine.backup).any(|replica| replica.id == id)
}

impl Drop for Vm {
    /// Kills the replicas of a round that has failed, because they outlive their relay.
    fn drop(&mut self) {
        let suspensions: Vec<_> = self.replicas().into_iter().map(Descendant::suspend).collect();
        self.replicas().into_iter().for_each(Descendant::kill);
        drop(suspensions);
    }
}

impl Workload for Vm {
    type Call = ();
    /// A line that the guest printed.
    type Answer = String;
    /// Whether the client has made a call.
    type Client = bool;

    fn client(&self, _: u64) -> bool {
        false
    }

    fn draw(&self, _: &mut bool, _: &mut Rng) {}

    fn is_read(&self, (): &()) -> bool {
        false
    }
}

impl Live for Vm {
    type Connection = Mutex<BufReader<TcpStream>>;

    async fn connect(&self, _: &[Server], _: u64) -> Result<Self::Connection, String> {
        let address = self.address.get().expect("the round has begun");
        let stream = TcpStream::connect(address).await;
        Ok(BufReader::new(stream.map_err(|error| format!("{address}: {error}"))?).into())
    }

    async fn call(&self, connection: &Self::Connection, (): &()) -> Outcome<String> {
        let (mut stream, mut line) = (connection.lock().await, String::new());
        let exchange = async {
            stream.write_all(b"\n").await?;
            stream.read_line(&mut line).await?;
            if line.ends_with('\n') { Ok(()) } else { Err(io::Error::other("the relay closed it")) }
        };
        match exchange.await {
            Ok(()) => Outcome::Done(line.trim_end().into()),
            Err(error) => Outcome::Unknown(self.broken.get_or_init(|| error.to_string()).clone()),
        }
    }
}

impl Service for Vm {
    async fn begin(&self, _: &[Server]) -> Result<(), String> {
        let (dir, arguments) = (&self.program.dir, Vec::from_iter(RUN.split(' ')));
        let relay = std::fs::write(dir.join("counter.wasm"), GUEST)
            .and_then(|()| self.program.spawn(&arguments, &dir.join("log")))
            .map_err(|error| format!("the machine cannot be started: {error}"))?;
        let relay = self.relay.get_or_init(|| relay);
        let machine = tokio::select! {
            machine = timeout(START_TIMEOUT, self.wait_for_backup(None)) => machine,
            _ = relay.wait() => return Err(self.relay_exit().unwrap_or_default()),
        };
        let machine =
            machine.map_err(|_| format!("the machine has no backup after {START_TIMEOUT:?}"))?;
        let listener = machine.listeners.iter().flatten().next();
        self.address.get_or_init(|| listener.map(ToString::to_string).unwrap_or_default());
        Ok(())
    }

    /// A failover is quick, so faults are frequent.
    fn mean_gap(&self, kind: Kind) -> Duration {
        kind.mean_gap() / 3
    }

    async fn inject(
        &self,
        kind: Kind,
        target: &Target,
        random: &mut Random,
    ) -> Result<(), Verdict> {
        let _lock = self.fault_lock.lock().await;
        let machine = self.wait_for_backup(None).await;
        let (role, process) = if kind == Kind::Lead || random.below(3) > 0 {
            ("primary", machine.primary)
        } else {
            ("backup", machine.backup)
        };
        let Some(Process { id, pid, .. }) = process else { return Ok(()) };
        let replica = self.replicas().into_iter().find(|replica| replica.pid == pid);
        let Some(replica) = replica else { return Ok(()) };
        if target.is_healing() {
            return Ok(());
        }

        let fault = target.timeline.fault(kind, format!("the {role}, replica {id}"));
        match kind {
            Kind::Kill => replica.kill(),
            Kind::Lead => {
                let moved = self.program.run(&["vm", "move", "counter"]).await;
                moved.map_err(|why| Verdict::Stalled(format!("the guest cannot move: {why}")))?;
            }
            _ if random.below(2) == 0 => {
                let _suspension = replica.suspend();
                sleep(log_uniform(random, 20, MAX_SHORT_PAUSE_MS)).await;
                return Ok(());
            }
            _ => {
                fault.add(", until it is replaced");
                let _suspension = replica.suspend();
                self.wait_for(|machine| machine.primary.is_some() && !has_replica(machine, id))
                    .await;
            }
        }
        self.wait_for_backup(Some(id)).await;
        Ok(())
    }

    fn poll_failure(&self) -> Option<Verdict> {
        let broken = |why| Verdict::Violation(format!("a client's connection broke: {why}"));
        self.relay_exit().map(Verdict::Died).or_else(|| self.broken.get().map(broken))
    }

    async fn wait_until_healthy(&self, _: &Target, unmet: &mut String) {
        *unmet = "the machine has no backup".into();
        self.wait_for_backup(None).await;
    }

    /// One last call reveals a line that the guest has received twice.
    fn final_call(&self, has_called: &mut bool) -> Option<()> {
        (!std::mem::replace(has_called, true)).then_some(())
    }

    async fn inspect(
        &self,
        _: &[Server],
        _: &[Arc<Self::Connection>],
        within: Duration,
    ) -> Result<(), Verdict> {
        timeout(within, self.stop_and_replay()).await.unwrap_or_else(|_| {
            Err(Verdict::Stalled(format!("stop and replay took more than {within:?}")))
        })
    }

    fn check(&self, calls: Calls<Self>, kept: &Path) -> Checked {
        Checked::new(&calls, keep_violation(checker::check(&calls), &calls, kept))
    }
}
