//! The definition of an app. `run` takes it from flags and `apply` from a file, with the same
//! names, units and defaults.

use std::time::Duration;

use clap::{Args, FromArgMatches};
use serde_json::{Value, json};
use synod_io::{duration, random, size};
use synod_tasks_client::write::{nanoseconds, sparse};

use crate::files::{self, FileSpec};

pub(crate) const RESTART_POLICIES: [&str; 3] = ["always", "on-failure", "never"];

#[derive(Args, Debug)]
pub(crate) struct Definition {
    /// Cores for each instance
    #[arg(long, default_value = "0.1", value_parser = cores)]
    pub(crate) cpus: f64,
    /// Memory for each instance: 512M, 2G
    #[arg(long, default_value = "256M", value_parser = mebibytes)]
    pub(crate) mem: u64,
    /// Disk space for the sandbox of each instance, with its logs [default: the agent's limit, 1G]
    #[arg(long, value_parser = mebibytes)]
    pub(crate) disk: Option<u64>,
    /// Number of ports per instance, passed as $PORT or $PORT0, $PORT1 and so on
    #[arg(long, default_value_t = 0)]
    pub(crate) ports: u32,
    /// Number of instances
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) instances: u32,
    /// When an instance that has ended is started again [default: on-failure; with --wait, never]
    #[arg(long, value_parser = RESTART_POLICIES)]
    pub(crate) restart: Option<String>,
    /// The role whose share and quota the app counts against
    #[arg(long, default_value = "*")]
    pub(crate) role: String,
    /// Only on agents with this attribute; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    pub(crate) on: Vec<(String, String)>,
    /// An environment variable for the program; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    pub(crate) env: Vec<(String, String)>,
    /// The user who runs the program [default: the agent's user]
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) user: Option<String>,
    /// A file or archive to put into the sandbox, where the program then runs; may be repeated
    #[arg(long = "file", value_name = "SOURCE", long_help = files::HELP)]
    pub(crate) files: Vec<FileSpec>,
    /// Time from TERM to KILL
    #[arg(long, default_value = "5s", value_parser = duration::parse)]
    pub(crate) grace: Duration,
    /// A shell command that exits with 0 while the instance is healthy; three failures in a row
    /// kill the instance
    #[arg(long, value_name = "COMMAND")]
    pub(crate) health_command: Option<String>,
    /// Like --health-command, with a path at the first port that must answer with 200 to 399
    #[arg(long, value_name = "PATH", conflicts_with = "health_command")]
    pub(crate) health_http: Option<String>,
    /// Interval between health checks. A new instance has thirty times as long to pass its first
    #[arg(long, default_value = "2s", value_parser = duration::parse)]
    pub(crate) health_interval: Duration,
}

/// The program of an app.
#[derive(Debug)]
pub(crate) enum Program {
    /// A program and its arguments. The list is not empty.
    Arguments(Vec<String>),
    /// A command line for `/bin/sh`.
    Shell(String),
}

impl Default for Definition {
    /// The defaults of the flags.
    fn default() -> Self {
        let matches = Self::augment_args(clap::Command::new("run")).get_matches_from(["run"]);
        Self::from_arg_matches(&matches).expect("no flag is required")
    }
}

impl Definition {
    /// The body of `/tasks/run` and `/tasks/apply`. `uris` are the submitted [`files`](Self::files).
    pub(crate) fn body(&self, name: &str, program: &Program, uris: Vec<Value>) -> Value {
        let mut command = match program {
            Program::Arguments(words) => {
                json!({ "shell": false, "value": words[0], "arguments": words })
            }
            Program::Shell(line) => json!({ "shell": true, "value": line }),
        };
        let variables =
            self.env.iter().map(|(name, value)| json!({ "name": name, "value": value }));
        command["environment"] = json!({ "variables": Value::from_iter(variables) });
        if let Some(user) = &self.user {
            command["user"] = json!(user);
        }
        if !uris.is_empty() {
            command["uris"] = uris.into();
        }
        let policy = json!({ "grace_period": nanoseconds(milliseconds(self.grace)) });
        json!({
            "name": name,
            // 52 bits, which a JSON double holds exactly.
            "request": random::u64() >> 12,
            "role": self.role,
            "resources": sparse(json!({ "cpus": self.cpus, "mem": self.mem, "disk": self.disk })),
            "ports": self.ports.max(self.health_http.is_some().into()),
            "instances": self.instances,
            "restart": self.restart.as_deref().unwrap_or("on-failure"),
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

pub(crate) fn milliseconds(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}

pub(crate) fn cores(text: &str) -> Result<f64, String> {
    text.parse()
        .ok()
        .filter(|cores| (0.001..=1e6).contains(cores))
        .ok_or_else(|| "expected a number from 0.001 to 1000000".into())
}

pub(crate) fn mebibytes(text: &str) -> Result<u64, String> {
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
