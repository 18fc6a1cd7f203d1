//! Keeps an agent's process running. It holds the executors' port itself, so executors that connect while the agent
//! starts again wait a moment, and are not refused.

use std::fs::{self, File};
use std::io;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use synod_tasks_client::random;
use synod_tls::Connector;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// Where an agent is, and whom it serves.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Seat {
    /// It has `tasks.toml`; the agent keeps its own in `agent` below it.
    pub dir: PathBuf,
    /// Where nodes serve HTTP.
    pub masters: Vec<String>,
    /// The node that runs it, if one does.
    pub node: Option<u64>,
    /// That node's host.
    pub host: Option<String>,
}

impl Seat {
    pub(crate) fn home(&self) -> PathBuf {
        self.dir.join("agent")
    }
}

/// An agent's directory and port, taken.
pub struct Supervisor {
    seat: Seat,
    program: PathBuf,
    listener: TcpListener,
    _lock: File,
}

impl Supervisor {
    /// Takes them.
    ///
    /// # Errors
    /// If the directory cannot be used, or another agent has it.
    pub async fn take(mut seat: Seat) -> io::Result<Self> {
        if !cfg!(target_os = "linux") {
            return Err(io::Error::other("an agent needs Linux"));
        }
        seat.dir = std::path::absolute(seat.dir)?;
        fs::create_dir_all(seat.home())?;
        let lock = File::create(seat.home().join("lock"))?;
        lock.try_lock().map_err(|_| io::Error::other("another agent uses this directory"))?;
        let listener = listen(&seat.home().join("port")).await?;
        Ok(Self { seat, program: std::env::current_exe()?, listener, _lock: lock })
    }

    /// Runs the agent, and again whenever it dies, until `stop`; then waits for it to end. It dies with the thread
    /// that polls this.
    pub async fn run(self, stop: impl Future<Output = ()>) {
        let (mut stop, mut pause) = (std::pin::pin!(stop), MIN_PAUSE);
        loop {
            let begin = Instant::now();
            let ended = match self.start() {
                Ok(mut child) => tokio::select! {
                    ended = child.wait() => ended,
                    () = &mut stop => return end(child).await,
                },
                Err(error) => Err(error),
            };
            pause = if begin.elapsed() > Duration::from_secs(1) {
                MIN_PAUSE
            } else {
                MAX_PAUSE.min(2 * pause)
            };
            let how = ended.map_or_else(|error| error.to_string(), |status| status.to_string());
            tracing::warn!(how, "the agent has ended; its tasks go on, and it is started again");
            tokio::select! {
                () = sleep(pause) => {}
                () = &mut stop => return,
            }
        }
    }

    fn start(&self) -> io::Result<Child> {
        // It writes into the same log.
        let is_json = std::env::args_os().any(|word| word == "json" || word == "--log-format=json");
        Command::new(&self.program)
            .args(is_json.then_some("--log-format=json"))
            .args(["tasks", "agent-process", &std::process::id().to_string()])
            .arg(serde_json::to_string(&self.seat)?)
            .envs(Connector::current().environment())
            .stdin(OwnedFd::from(self.listener.try_clone()?))
            .stdout(Stdio::null())
            // Ctrl-C is for the supervisor; it passes on what it means.
            .process_group(0)
            .spawn()
    }
}

async fn end(mut child: Child) {
    if let Some(pid) = child.id().and_then(|it| Pid::from_raw(it as i32))
        && kill_process(pid, Signal::TERM).is_ok()
        && tokio::time::timeout(crate::driver::STOP + Duration::from_secs(1), child.wait())
            .await
            .is_err()
    {
        tracing::warn!("the agent does not stop, and is killed");
        child.kill().await.ok();
    }
}

/// Listens where executors of an earlier life look, if there was one.
async fn listen(file: &Path) -> io::Result<TcpListener> {
    if let Some(port) = fs::read_to_string(file).ok().and_then(|it| it.parse::<u16>().ok()) {
        // The last agent dies a moment after its supervisor.
        for _ in 0..100 {
            if let Ok(listener) = TcpListener::bind(("127.0.0.1", port)) {
                return Ok(listener);
            }
            sleep(MIN_PAUSE).await;
        }
        tracing::warn!(
            port,
            "the agent's port is taken; executors that look for it there will be ended"
        );
    }
    // Above those that Linux gives to outgoing connections, one of which might else take it while no agent runs.
    let bind = |_| TcpListener::bind(("127.0.0.1", 61_000 + (random() % 4_500) as u16)).ok();
    let listener =
        (0..100).find_map(bind).ok_or_else(|| io::Error::other("no port from 61000 on is free"))?;
    fs::write(file, listener.local_addr()?.port().to_string())?;
    Ok(listener)
}
