//! The command-line arguments of `synod tasks`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use jiff::Timestamp;
use synod_cli::absent::AbsentArgs;
use synod_io::{duration, random};

use crate::definition::{Definition, Program};
use crate::logs;

/// The arguments of `synod tasks`.
#[derive(Args, Debug)]
pub(crate) struct TasksArgs {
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
    /// Create apps from files, or update them without downtime
    ///
    /// All files are checked first. They are applied in order, until one fails.
    /// An update that fails is rolled back, and the exit code is 3.
    /// An app with a volume stays at the failed version, and the exit code is 1.
    /// With restart = "never", the command waits for the job; exit code 1 if it fails.
    /// The file is TOML. It has `name`, `command`, and the flags of `run` as keys:
    ///
    ///   include = ["shared.toml"]
    ///   name = "web"
    ///   command = ["python3", "server.py"]
    ///   files = ["server.py"]
    ///   instances = 3
    ///   mem = "100M"
    ///   health_http = "/"
    ///   env = { GREETING = "hello" }
    #[command(verbatim_doc_comment)]
    Apply(Apply),
    /// Cancel an app's update, or return to the version before the last one
    Rollback {
        /// The app
        name: String,
        /// Return to this version. `show` lists those that are kept
        #[arg(long, value_name = "VERSION")]
        to: Option<u32>,
        #[command(flatten)]
        follow: Follow,
    },
    /// Start all apps that a restore has stopped, with their former numbers of instances
    Resume {
        #[command(flatten)]
        follow: Follow,
    },
    /// Replace an app's tasks one by one, with fresh secrets; run a periodic or finished app now
    Restart {
        /// The app
        name: String,
        /// Start instances elsewhere, without their volumes on dead or drained machines
        #[arg(long)]
        abandon_volumes: bool,
        #[command(flatten)]
        follow: Follow,
    },
    /// Show an app's definition, versions and use of resources
    #[command(visible_aliases = ["inspect", "describe"])]
    Show {
        /// The app
        name: String,
    },
    /// Run a program beside a task, with its user, folder and variables, and exit with its code
    ///
    /// The program has no terminal. It is killed when this command or the task ends.
    Exec {
        /// A task, or an app for its first running task
        name: String,
        /// Pass standard input on even if it is a terminal
        #[arg(long, short = 'i')]
        stdin: bool,
        /// The program and its arguments. No shell reads them
        #[arg(required = true, trailing_var_arg = true, value_name = "PROGRAM")]
        command: Vec<String>,
    },
    /// Show tasks and updates
    #[command(visible_aliases = ["list", "ls"])]
    Ps {
        /// Only this app, framework or task
        name: Option<String>,
        /// Also show tasks that have ended
        #[arg(long, short)]
        all: bool,
    },
    /// Show the agents and all apps, or an app's running and ended tasks
    Status {
        /// An app, a framework or a task; exit code 1 if there is none
        name: Option<String>,
    },
    /// Print the output of one task, or of all tasks of an app
    #[command(visible_alias = "log")]
    Logs(Logs),
    /// End an app's instances with TERM, and KILL after the grace period; exit code 1 if there is
    /// none
    #[command(visible_aliases = ["kill", "cancel"])]
    Stop {
        /// The app
        name: String,
        #[command(flatten)]
        absent: AbsentArgs,
    },
    /// Stop an app, and remove its definition and its uploaded files
    #[command(visible_aliases = ["del", "rm"])]
    Delete {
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
    /// Print `host:port` of each instance of an app that should get requests
    Address {
        /// The app
        name: String,
        /// Print the list as one line whenever it changes
        #[arg(long, short)]
        watch: bool,
    },
    /// Show the machines that run tasks, and their free resources
    Agents,
    /// Replace an agent's tasks elsewhere, and give it no new ones
    Drain {
        /// The agent's name, host name, id or node number
        agent: String,
        #[command(flatten)]
        follow: Follow,
    },
    /// End a drain, so that the agent takes tasks again
    Undrain {
        /// The agent's name, host name, id or node number
        agent: String,
    },
    /// Explain why an app or a framework gets no resources, or why a task has ended
    Explain {
        /// An app, a framework or a task
        name: String,
    },
    /// Run tasks on this machine, which need not be a node
    Agent {
        /// The agent's directory, with its tasks and tasks.toml
        #[arg(long, default_value = "synod-agent")]
        dir: PathBuf,
        /// As root: run the agent for this user's node or agent in --dir, as synod-agent.service does
        #[arg(long = "for", value_name = "USER", conflicts_with_all = ["insecure", "local_users"])]
        for_user: Option<String>,
        /// With --for: further accounts that tasks may name
        #[arg(long, value_name = "USER,...", value_delimiter = ',', requires = "for_user")]
        users: Vec<String>,
        /// The host that `synod join` has proved. It counts unless tasks.toml has a hostname
        #[arg(long, hide = true, conflicts_with = "for_user")]
        advertise: Option<String>,
        #[command(flatten)]
        access: synod_cli::access::AccessArgs,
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
    /// Run the program once with the files, variables and secrets of this app.toml, and exit with its code
    #[arg(long, value_name = "FILE", conflicts_with = "Definition")]
    pub(crate) from: Option<PathBuf>,
    #[command(flatten)]
    definition: Definition,
    /// Run the program in its sandbox. Otherwise, unless it has files or a volume, it runs in the current directory on machines where that exists
    #[arg(long)]
    sandbox: bool,
    /// Print the program's output until it has ended; exit code 1 if it failed
    #[arg(long, conflicts_with = "schedule")]
    wait: bool,
    /// Like --wait, and exit with the program's code. After a signal, that is 128 plus its number
    #[arg(long, conflicts_with = "schedule")]
    pub(crate) exit_code: bool,
    /// The program and its arguments. No shell reads them, and only --file copies files
    #[arg(last = true, required = true, value_name = "PROGRAM")]
    pub(crate) command: Vec<String>,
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

    /// The app's definition and program, with the defaults that depend on other flags.
    pub(crate) fn into_app(self) -> (Definition, Program) {
        let (waits, mut definition) = (self.waits(), self.definition);
        if waits {
            definition.restart.get_or_insert_with(|| "never".into());
        }
        if !self.sandbox && definition.files.is_empty() && definition.volume.is_none() {
            let here = std::env::current_dir().ok();
            let here = here.and_then(|dir| dir.into_os_string().into_string().ok());
            definition.env.extend(here.map(|dir| ("SYNOD_WORKDIR".into(), dir)));
        }
        (definition, Program::Arguments(self.command))
    }
}

#[derive(Args, Debug, Default)]
pub(crate) struct Logs {
    /// An app or a task
    pub(crate) name: String,
    /// Keep printing until the tasks have ended
    #[arg(long, short)]
    pub(crate) follow: bool,
    /// Begin with this many last lines of each log
    #[arg(long, short = 'n', value_name = "LINES")]
    pub(crate) tail: Option<u32>,
    /// Begin each line with the time at which it was written, in UTC
    #[arg(long, short)]
    pub(crate) timestamps: bool,
    /// Only output that is younger than a duration, such as 10m, or from a time on, such as 2027-01-08T17:00Z
    #[arg(long, value_name = "DURATION|TIME", value_parser = logs::parse_since)]
    pub(crate) since: Option<Timestamp>,
    /// Print the output of the last task that failed; exit code 1 if there is none
    #[arg(long, visible_alias = "previous", conflicts_with = "follow")]
    pub(crate) failed: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Apply {
    /// The definitions of the apps, such as app.toml; `-` is standard input
    #[arg(required = true, value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
    /// Print what would change, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) follow: Follow,
}

/// The flags of commands that start a long operation, which the cluster completes on its own.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Follow {
    /// Return at once. The cluster goes on
    #[arg(long, short)]
    pub(crate) detach: bool,
    /// Exit with code 4 after this time without progress. The cluster goes on
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration::parse_nonzero, conflicts_with = "detach")]
    pub(crate) progress_timeout: Duration,
}
