//! The program that a `TaskInfo` describes. The master parses it to reject invalid tasks early, and
//! the executor to run it.

use std::os::unix::process::CommandExt;
use std::time::Duration;

use crate::files::Uri;
use crate::read::{Field, Result};

/// A `CommandInfo`.
#[derive(Clone, Debug)]
pub struct Command {
    /// The program to run. `/bin/sh` for a shell command.
    pub program: String,
    /// All arguments, with the program's own name.
    pub arguments: Vec<String>,
    /// Environment variables in addition to the inherited ones.
    pub environment: Vec<(String, String)>,
    /// The files that are fetched into the sandbox first.
    pub uris: Vec<Uri>,
}

impl Command {
    pub fn read(info: Field<'_>) -> Result<Self> {
        let value = info.object()?.at("value").text()?.to_owned();
        let uris = Uri::read_all(info.at("uris"))?;
        info.at("user").maybe(Field::text)?;
        let (program, arguments) = match info.at("shell").flag(true)? {
            true => ("/bin/sh".into(), vec!["sh".into(), "-c".into(), value]),
            false => {
                (value, info.at("arguments").each(|argument| argument.text().map(str::to_owned))?)
            }
        };
        let variables = info.at("environment").at("variables");
        let environment = variables.each(|variable| {
            Ok((variable.at("name").name()?, variable.at("value").text()?.into()))
        })?;
        Ok(Self { program, arguments, environment, uris })
    }

    pub fn process(&self) -> std::process::Command {
        let mut process = std::process::Command::new(&self.program);
        if let Some((name, arguments)) = self.arguments.split_first() {
            process.arg0(name).args(arguments);
        }
        process.envs(self.environment.iter().cloned());
        process
    }
}

/// The method of a health check. The port defaults to the task's first port.
#[derive(Clone, Debug)]
pub enum Probe {
    /// Passes if the command exits with 0.
    Command(Command),
    /// Passes if the path responds with a status from 200 to 399.
    Http(Option<u16>, String),
    /// Passes if the port accepts a connection.
    Tcp(Option<u16>),
}

#[derive(Clone, Debug)]
pub struct HealthCheck {
    pub probe: Probe,
    /// Delay before the first check.
    pub delay: Duration,
    pub interval: Duration,
    pub timeout: Duration,
    /// Time after the start during which failures are ignored, unless a check has already passed.
    pub grace: Duration,
    /// Number of consecutive failures after which the task is killed; 0 means never.
    pub failures: u32,
}

impl HealthCheck {
    fn read(check: Field<'_>) -> Result<Self> {
        let port = |kind| check.at(kind).at("port").maybe(Field::count);
        let probe = match check.at("type").maybe(Field::text)? {
            Some("COMMAND") | None => match Command::read(check.at("command"))? {
                command if command.uris.is_empty() => Probe::Command(command),
                _ => return Err("a health check cannot have 'uris'; give them to the task".into()),
            },
            Some("HTTP")
                if check
                    .at("http")
                    .at("scheme")
                    .maybe(Field::text)?
                    .is_none_or(|scheme| scheme == "http") =>
            {
                let path = check.at("http").at("path").maybe(Field::text)?.unwrap_or_default();
                Probe::Http(port("http")?, format!("/{}", path.trim_start_matches('/')))
            }
            Some("TCP") => Probe::Tcp(port("tcp")?),
            Some(_) => {
                return Err("a health check must be COMMAND, TCP, or HTTP without TLS".into());
            }
        };
        let time = |key, default_ms| -> Result<_> {
            Ok(Duration::from_millis(
                check.at(key).maybe(Field::thousandths)?.unwrap_or(default_ms),
            ))
        };
        Ok(Self {
            probe,
            delay: time("delay_seconds", 15_000)?,
            interval: time("interval_seconds", 10_000)?.max(Duration::from_millis(50)),
            timeout: time("timeout_seconds", 20_000)?,
            grace: time("grace_period_seconds", 10_000)?,
            failures: check.at("consecutive_failures").maybe(Field::count)?.unwrap_or(3),
        })
    }
}

/// A task of the built-in executor.
#[derive(Clone, Debug)]
pub struct Launchable {
    pub command: Command,
    pub health: Option<HealthCheck>,
    /// Time from TERM to KILL, if the task specifies it.
    pub grace_ms: Option<u64>,
}

impl Launchable {
    pub fn read(task: Field<'_>) -> Result<Self> {
        Ok(Self {
            command: Command::read(task.at("command"))?,
            health: task.at("health_check").maybe(HealthCheck::read)?,
            grace_ms: task.at("kill_policy").grace_ms()?,
        })
    }
}
