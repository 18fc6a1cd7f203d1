//! The definition of an app. `run` takes it from flags and `apply` from a file, with the same
//! names, units and defaults.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, FromArgMatches};
use serde_json::{Value, json};
use synod_cli::exit::{self, Exit, Failure};
use synod_error::ErrorMessage;
use synod_io::{duration, random, size};
use synod_tasks_client::api::Submit;
use synod_tasks_client::app_task::{AppTask, Secret, StopSignal, check_variable, check_volume};
use synod_tasks_client::http::Masters;
use synod_tasks_client::write::{nanoseconds, sparse};
use synod_tasks_core::Restart;

use crate::files::{self, FileSpec};
use crate::master::Master;

pub(crate) const RESTART_POLICIES: [&str; 3] = ["always", "on-failure", "never"];

#[derive(Args, Debug)]
pub(crate) struct Definition {
    /// Cores for each instance
    #[arg(long, default_value = "0.1", value_parser = cores)]
    pub(crate) cpus: f64,
    /// Memory for each instance: 512M, 2G
    #[arg(long, default_value = "256M", value_parser = mebibytes)]
    pub(crate) mem: u64,
    /// Disk space for each instance, with its logs [default: the agent's limit, 1G]
    #[arg(long, value_parser = mebibytes)]
    pub(crate) disk: Option<u64>,
    /// Number of ports per instance, passed as $PORT or $PORT0, $PORT1 and so on
    #[arg(long, default_value_t = 0)]
    pub(crate) ports: u32,
    /// A fixed port that every agent forwards to the ready instances. They listen on their first
    /// port
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) port: Option<u16>,
    /// Begin each connection from --port with the header of the PROXY protocol, which has the client's address
    #[arg(long, requires = "port")]
    pub(crate) proxy_protocol: bool,
    /// Number of instances
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) instances: u32,
    /// When an instance that has ended is started again [default: never with --wait or --schedule; else always
    /// with ports, a health check or in a file of `apply`; otherwise on-failure]
    #[arg(long, value_parser = RESTART_POLICIES)]
    pub(crate) restart: Option<String>,
    /// Time after which a task on an unreachable machine is replaced [default: 30s; never with a volume]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    pub(crate) replace_after: Option<Duration>,
    /// Run at the times of this cron expression, such as "30 2 * * *" or @hourly
    #[arg(long, value_name = "CRON")]
    pub(crate) schedule: Option<String>,
    /// The schedule's time zone, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "NAME", requires = "schedule")]
    pub(crate) time_zone: Option<String>,
    /// Time after which a scheduled run is stopped [default: no limit]
    #[arg(long, value_name = "DURATION", requires = "schedule", value_parser = duration::parse_nonzero)]
    pub(crate) time_limit: Option<Duration>,
    /// The role whose share and quota the app counts against
    #[arg(long, default_value = "*")]
    pub(crate) role: String,
    /// Only on agents with this attribute; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    pub(crate) on: Vec<(String, String)>,
    /// An environment variable; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    pub(crate) env: Vec<(String, String)>,
    /// A variable with the value of a key of `kv`; repeatable. The key is read at each start
    #[arg(long = "secret", value_name = "VARIABLE=KEY", value_parser = secret)]
    pub(crate) secrets: Vec<(String, String)>,
    /// Like --secret, but the variable names a file with the value
    #[arg(long = "secret-file", value_name = "VARIABLE=KEY", value_parser = secret)]
    pub(crate) secret_files: Vec<(String, String)>,
    /// A user whose rights the tasks get in Redis, S3 and etcd, through the variables of their clients
    #[arg(long, value_name = "USER")]
    pub(crate) identity: Option<String>,
    /// A folder that outlives an instance's tasks, and binds it to its machine
    #[arg(long, value_name = "NAME", value_parser = volume)]
    pub(crate) volume: Option<String>,
    /// The account that runs the program, or @app for a user of the app's own [default: @app on a cluster
    /// from `synod init`, otherwise the agent's user]
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) user: Option<String>,
    /// A file or archive for the sandbox, where the program then runs; repeatable
    #[arg(long = "file", value_name = "SOURCE", long_help = files::HELP)]
    pub(crate) files: Vec<FileSpec>,
    /// Time from TERM to KILL
    #[arg(long, default_value = "5s", value_parser = duration::parse)]
    pub(crate) grace: Duration,
    /// The signal in place of TERM: INT, QUIT, HUP, USR1, USR2 or WINCH
    #[arg(long, value_name = "NAME", value_parser = stop_signal)]
    pub(crate) stop_signal: Option<StopSignal>,
    /// A health check: a shell command that must exit with 0
    #[arg(long, value_name = "COMMAND")]
    pub(crate) health_command: Option<String>,
    /// A health check: this path at the first port must answer 200 to 399
    #[arg(long, value_name = "PATH", conflicts_with = "health_command")]
    pub(crate) health_http: Option<String>,
    /// A health check: the first port must accept connections [default with --port]
    #[arg(long, conflicts_with_all = ["health_command", "health_http"])]
    pub(crate) health_tcp: bool,
    /// Failed checks in a row that replace the task, or 0 for never [default: 3]. The first one
    /// takes it off the address list
    #[arg(long, value_name = "COUNT")]
    pub(crate) health_failures: Option<u32>,
    /// Passed checks in a row that put the task on the address list [default: 1]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub(crate) health_successes: Option<u32>,
    /// Time after which a check has failed [default: 20s; an instance leaves the address list after 2s
    /// without an answer]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_nonzero)]
    pub(crate) health_timeout: Option<Duration>,
    /// Interval between health checks. A new instance has thirty times as long to pass its first
    #[arg(long, default_value = "2s", value_parser = duration::parse)]
    pub(crate) health_interval: Duration,
}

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
    pub(crate) fn body(&self, name: &str, program: &Program, uris: Vec<Value>) -> Submit {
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
        let (check, own) = (self.health_check(), self.app_task());
        let ports = self.port_count();
        let restart = Restart::default_for(ports > 0 || check.is_some(), self.schedule.is_some());
        let own = (own != AppTask::default()).then_some(own);
        let task = json!({ "command": command, "kill_policy": policy, "health_check": check, "synod": own });

        let mut resources =
            BTreeMap::from([("cpus".into(), self.cpus.into()), ("mem".into(), self.mem.into())]);
        resources.extend(self.disk.map(|disk| ("disk".into(), disk.into())));
        Submit {
            name: name.into(),
            // 52 bits, which a JSON double holds exactly.
            request: Some(random::u64() >> 12),
            role: Some(self.role.as_str().into()),
            resources,
            ports,
            instances: Some(self.instances),
            restart: Some(self.restart.as_deref().unwrap_or(restart.name()).into()),
            port: self.port,
            replace_after_ms: self.replace_after.map(milliseconds),
            schedule: self.schedule.as_deref().map(Into::into),
            time_zone: self.time_zone.as_deref().map(Into::into),
            time_limit_ms: self.time_limit.map(milliseconds),
            attributes: self
                .on
                .iter()
                .map(|(key, value)| (key.as_str().into(), value.as_str().into()))
                .collect(),
            task: sparse(task),
            ..Submit::default()
        }
    }

    /// The number of ports of each task.
    pub(crate) fn port_count(&self) -> u32 {
        let needs_port = self.health_http.is_some() || self.health_tcp || self.port.is_some();
        self.ports.max(needs_port.into())
    }

    fn app_task(&self) -> AppTask {
        let mut task = AppTask::default();
        for (secrets, is_file) in [(&self.secrets, false), (&self.secret_files, true)] {
            let secrets = secrets.iter().cloned();
            task.secrets.extend(secrets.map(|(variable, key)| Secret { variable, key, is_file }));
        }
        task.identity.clone_from(&self.identity);
        task.volume.clone_from(&self.volume);
        task.proxy_protocol = self.proxy_protocol;
        task.stop_signal = self.stop_signal.filter(|signal| *signal != StopSignal::Term);
        task.health_successes = self.health_successes.filter(|count| *count > 1);
        task
    }

    /// Refuses settings that would have no effect, and secrets that do not exist. Changes nothing.
    pub(crate) async fn check(&self, master: &Master) -> exit::Result<()> {
        let has_thresholds = self.health_failures.or(self.health_successes).is_some()
            || self.health_timeout.is_some();
        if has_thresholds && self.health_check().is_none() {
            return Err(Failure::usage(
                "the thresholds of a health check need health_http, health_tcp or health_command",
            ));
        }
        if self.time_limit.is_some() && self.schedule.is_none() {
            return Err(Failure::usage("time_limit needs a schedule"));
        }

        let mut nodes = Masters::new(master.nodes.clone());
        for secret in &self.app_task().secrets {
            // If no node answers just now, the task reports a missing key.
            if let Ok(Err(why)) = secret.fetch(&mut nodes).await {
                return Err(Failure::new(Exit::NotDone, format!("{why}; nothing was changed")));
            }
        }
        Ok(())
    }

    fn health_check(&self) -> Option<Value> {
        let mut check = match (&self.health_command, &self.health_http) {
            (Some(command), _) => json!({ "type": "COMMAND", "command": { "value": command } }),
            (None, Some(path)) => json!({ "type": "HTTP", "http": { "path": path } }),
            // A fixed port forwards TCP, so a task that accepts no connection is of no use.
            (None, None) if self.health_tcp || self.port.is_some() => json!({ "type": "TCP" }),
            (None, None) => return None,
        };
        let interval = self.health_interval.as_secs_f64();
        check["delay_seconds"] = 0.into();
        (check["interval_seconds"], check["grace_period_seconds"]) =
            (interval.into(), (30.0 * interval).into());
        check["consecutive_failures"] = self.health_failures.into();
        check["timeout_seconds"] = self.health_timeout.map(|time| time.as_secs_f64()).into();
        Some(sparse(check))
    }
}

pub(crate) fn milliseconds(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}

pub(crate) fn cores(text: &str) -> Result<f64, ErrorMessage> {
    text.parse()
        .ok()
        .filter(|cores| (0.001..=1e6).contains(cores))
        .ok_or_else(|| "expected a number from 0.001 to 1000000".into())
}

pub(crate) fn mebibytes(text: &str) -> Result<u64, ErrorMessage> {
    const MIB: u64 = 1 << 20;
    let bytes =
        size::parse(text).ok().filter(|bytes| (MIB..=1_000_000_000_000 * MIB).contains(bytes));
    Ok(bytes.ok_or("expected a size of at least 1M, such as 512M or 2G")?.div_ceil(MIB))
}

pub(crate) fn volume(text: &str) -> Result<String, ErrorMessage> {
    check_volume(text)?;
    Ok(text.into())
}

pub(crate) fn stop_signal(text: &str) -> Result<StopSignal, ErrorMessage> {
    serde_json::from_value(text.trim_start_matches("SIG").into())
        .map_err(|_| "expected TERM, INT, QUIT, HUP, USR1, USR2 or WINCH".into())
}

fn secret(text: &str) -> Result<(String, String), ErrorMessage> {
    let (variable, key) = pair(text).map_err(|_| "expected VARIABLE=KEY")?;
    check_variable(&variable)?;
    Ok((variable, key))
}

fn pair(text: &str) -> Result<(String, String), ErrorMessage> {
    let (key, value) =
        text.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or("expected KEY=VALUE")?;
    Ok((key.into(), value.into()))
}
