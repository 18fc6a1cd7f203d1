//! The command-line arguments of `synod tasks`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use synod_cli::absent::AbsentArgs;
use synod_io::{random, size};
use synod_tasks_client::write::{nanoseconds, sparse};

/// The arguments of `synod tasks`.
#[derive(Args, Debug)]
pub struct TasksArgs {
    /// A cluster.toml, or any addresses of nodes: `host:port,host:port` [default: the running `synod up`]
    #[arg(long, value_name = "FILE|ADDRESSES", env = "SYNOD_CLUSTER", global = true)]
    pub(crate) cluster: Option<String>,
    /// Maximum wait for the master, and for tasks to start or end, in milliseconds
    #[arg(long, global = true, default_value_t = 15_000, value_parser = clap::value_parser!(u64).range(1..=86_400_000))]
    pub(crate) timeout_ms: u64,
    /// Print JSON, for programs
    #[arg(long, global = true)]
    pub(crate) json: bool,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run a program on any machine that has room, and keep it running
    Run(Box<Run>),
    /// Show tasks
    #[command(visible_aliases = ["list", "ls"])]
    Ps {
        /// Show only the tasks of this app, framework or task
        name: Option<String>,
        /// Also show tasks that have ended
        #[arg(long, short)]
        all: bool,
    },
    /// Show the agents or, with a name, the tasks of an app, including those that have ended
    Status {
        /// An app, a framework or a task; exit code 1 if there is none
        name: Option<String>,
    },
    /// Print the output of one task, or of all tasks of an app
    #[command(visible_alias = "log")]
    Logs {
        /// An app or a task
        name: String,
        /// Keep printing until the tasks have ended
        #[arg(long, short)]
        follow: bool,
    },
    /// End all instances of an app: TERM, and KILL after the grace period. Exit code 1 if there is
    /// no such app
    #[command(visible_aliases = ["kill", "cancel"], aliases = ["delete", "del", "rm"])]
    Stop {
        /// The app
        name: String,
        #[command(flatten)]
        absent: AbsentArgs,
    },
    /// Change how many instances an app has
    Scale {
        /// The app
        name: String,
        /// The new number of instances
        instances: u32,
    },
    /// Print `host:port` of each healthy task of an app
    Address {
        /// The app
        name: String,
    },
    /// Show the machines that run tasks, and their free resources
    Agents,
    /// Explain why an app or a framework gets no resources, or why a task has ended
    Explain {
        /// An app, a framework or a task
        name: String,
    },
    /// Run tasks on this machine, which need not be a node of the cluster
    Agent {
        /// The agent's directory, with its tasks and tasks.toml
        #[arg(long, default_value = "synod-agent")]
        dir: PathBuf,
    },
    /// Run as an agent's process; only its supervisor uses this command
    #[command(hide = true)]
    AgentProcess { parent: u32, placement: String },
}

#[derive(Args, Debug)]
pub(crate) struct Run {
    /// The app's name: letters, digits, - and _ [default: the program's name and a random suffix]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Cores for each instance
    #[arg(long, default_value = "0.1", value_parser = cores)]
    cpus: f64,
    /// Memory for each instance: 512M, 2G
    #[arg(long, default_value = "256M", value_parser = mebibytes)]
    mem: u64,
    /// Disk space for the sandbox of each instance, with its logs [default: the agent's limit, 1G]
    #[arg(long, value_parser = mebibytes)]
    disk: Option<u64>,
    /// Number of ports per instance, passed as $PORT or $PORT0, $PORT1 and so on
    #[arg(long, default_value_t = 0)]
    ports: u32,
    /// Number of instances
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    instances: u32,
    /// When an instance that has ended is started again [default: on-failure; with --wait, never]
    #[arg(long, value_parser = ["always", "on-failure", "never"])]
    restart: Option<String>,
    /// The role whose share and quota the app counts against
    #[arg(long, default_value = "*")]
    role: String,
    /// Only on agents with this attribute; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    on: Vec<(String, String)>,
    /// An environment variable for the program; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    env: Vec<(String, String)>,
    /// Run the program in its sandbox. Otherwise it runs in the current directory on machines where that exists
    #[arg(long)]
    sandbox: bool,
    /// Time from TERM to KILL
    #[arg(long, default_value = "5s", value_parser = humantime::parse_duration)]
    grace: Duration,
    /// A shell command that exits with 0 while the instance is healthy; three failures in a row
    /// kill the instance
    #[arg(long, value_name = "COMMAND")]
    health_command: Option<String>,
    /// Like --health-command, with a path at the first port that must answer with 200 to 399
    #[arg(long, value_name = "PATH", conflicts_with = "health_command")]
    health_http: Option<String>,
    /// Interval between health checks. A new instance has thirty times as long to pass its first
    #[arg(long, default_value = "2s", value_parser = humantime::parse_duration)]
    health_interval: Duration,
    /// Print the program's output until it has ended; exit code 1 if it failed
    #[arg(long)]
    wait: bool,
    /// Like --wait, and exit with the program's own code, or with 128 plus the signal that killed it
    #[arg(long)]
    pub(crate) exit_code: bool,
    /// The program and its arguments. No shell reads them, and no file is copied
    #[arg(last = true, required = true, value_name = "PROGRAM")]
    command: Vec<String>,
}

impl Run {
    /// Whether the command waits for the app's end.
    pub(crate) fn waits(&self) -> bool {
        self.wait || self.exit_code
    }

    /// A new name for an app that has none, such as `echo-3f9a1c07`.
    pub(crate) fn default_name(&self) -> String {
        let program = Path::new(&self.command[0]).file_stem().unwrap_or_default().to_string_lossy();
        let is_allowed = |letter: &char| letter.is_ascii_alphanumeric() || "-_".contains(*letter);
        let stem: String = program.chars().filter(is_allowed).take(40).collect();
        let stem = if stem.starts_with(char::is_alphanumeric) { &stem } else { "app" };
        format!("{stem}-{:08x}", random::u64() as u32)
    }

    /// The body of `/tasks/run`.
    pub(crate) fn app(&self, name: &str) -> Value {
        let here = std::env::current_dir().ok().filter(|_| !self.sandbox);
        let workdir =
            here.and_then(|dir| Some(("SYNOD_WORKDIR".to_owned(), dir.to_str()?.to_owned())));
        let variables = self
            .env
            .iter()
            .chain(&workdir)
            .map(|(name, value)| json!({ "name": name, "value": value }));
        let command = json!({
            "shell": false,
            "value": self.command[0],
            "arguments": self.command,
            "environment": { "variables": Value::from_iter(variables) },
        });
        let policy = json!({ "grace_period": nanoseconds(self.grace.as_millis().try_into().unwrap_or(u64::MAX)) });
        json!({
            "name": name,
            // 52 bits, which a JSON double holds exactly.
            "request": random::u64() >> 12,
            "role": self.role,
            "resources": sparse(json!({ "cpus": self.cpus, "mem": self.mem, "disk": self.disk })),
            "ports": self.ports.max(self.health_http.is_some().into()),
            "instances": self.instances,
            "restart": self.restart.as_deref().unwrap_or(if self.waits() { "never" } else { "on-failure" }),
            "attributes": Value::from_iter(self.on.iter().cloned()),
            "task": sparse(json!({ "command": command, "kill_policy": policy, "health_check": self.health_check() })),
        })
    }

    fn health_check(&self) -> Option<Value> {
        let mut check = match (&self.health_command, &self.health_http) {
            (Some(command), _) => json!({ "type": "COMMAND", "command": { "value": command } }),
            (None, path) => json!({ "type": "HTTP", "http": { "path": path.as_ref()? } }),
        };
        let interval = self.health_interval.as_secs_f64();
        check["delay_seconds"] = 0.into();
        (check["interval_seconds"], check["grace_period_seconds"]) =
            (interval.into(), (30.0 * interval).into());
        Some(check)
    }
}

fn cores(text: &str) -> Result<f64, String> {
    text.parse()
        .ok()
        .filter(|cores| (0.001..=1e6).contains(cores))
        .ok_or_else(|| "expected a number from 0.001 to 1000000".into())
}

fn mebibytes(text: &str) -> Result<u64, String> {
    const MIB: u64 = 1 << 20;
    let bytes =
        size::parse(text).ok().filter(|bytes| (MIB..=1_000_000_000_000 * MIB).contains(bytes));
    Ok(bytes.ok_or("expected a size of at least 1M, such as 512M or 2G")?.div_ceil(MIB))
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (key, value) =
        text.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or("expected KEY=VALUE")?;
    Ok((key.into(), value.into()))
}
