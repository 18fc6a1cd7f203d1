//! The command line of `synod queue`.

use std::ffi::OsString;
use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use synod_cli::listing::EscapeArgs;
use synod_cli::target::ClusterArgs;
use synod_error::ErrorMessage;
use synod_io::duration;
use synod_queue_core::{Name, State};

const EXAMPLE: &str = "\
Examples:
  synod queue limit 5 --queue images
  synod queue push cat.jpg --queue images
  synod queue work --queue images -- ./resize
  synod queue list --dead --queue images";

const WORK_HELP: &str = "\
The command gets the task on standard input, and SYNOD_QUEUE_NAME, SYNOD_QUEUE_TASK and
SYNOD_QUEUE_ATTEMPT. No shell is involved. Exit code 0 finishes the task; any other gives it back.
If the attempt is lost, the command gets SIGTERM, and SIGKILL within five seconds.
Processes that the command leaves behind are killed. --timeout limits calls to the cluster;
`-- timeout 60 COMMAND` limits a task.

After SIGTERM or Ctrl-C, the worker finishes its task and exits with code 0. A second signal stops
the command, and gives the task back without counting the attempt. So does a signal to all of the
worker's processes, whatever the command's exit code.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLE)]
pub(crate) struct QueueArgs {
    #[command(flatten)]
    pub(super) cluster: ClusterArgs,
    /// The queue, which exists while it has tasks or a limit [default: default]
    #[arg(long, short, value_name = "NAME", global = true)]
    pub(super) queue: Option<Name>,
    #[command(subcommand)]
    pub(super) command: Command,
}

#[derive(Subcommand, Debug)]
pub(super) enum Command {
    /// Add a task, and print its number
    #[command(visible_aliases = ["put", "set"])]
    Push {
        /// The description of the task, as text; `-` reads it from standard input
        #[arg(allow_negative_numbers = true)]
        work: String,
        #[arg(hide = true, value_name = "WORD")]
        #[arg(value_parser = refuse("quote a task of several words; --queue names a queue"))]
        _second_word: Option<String>,
        /// Time before the task is offered
        #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = duration::parse)]
        delay: Duration,
    },
    /// Run a command for each task, one at a time
    #[command(after_help = WORK_HELP, alias = "worker")]
    Work(WorkArgs),
    /// Take the oldest task, and print the attempt's number, a tab and the description; exit code 1
    /// if no task is waiting
    Take {
        /// Time without `working`, `done` or `fail` after which the task is offered again
        #[arg(long, value_name = "DURATION", default_value = "30s")]
        #[arg(value_parser = duration::parse_nonzero)]
        silence: Duration,
        /// Maximum time to wait for a task
        #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = duration::parse)]
        wait: Duration,
        #[command(flatten)]
        escape: EscapeArgs,
        #[command(flatten)]
        _name: MisplacedName,
    },
    /// Keep a task for another period of --silence; exit code 1 if the attempt has ended
    #[command(aliases = ["touch", "extend"])]
    Working {
        /// The number that `take` printed
        attempt: u64,
    },
    /// Remove a finished task; exit code 1 if the attempt has ended, so that another worker may have
    /// the task
    #[command(visible_alias = "ack")]
    Done {
        /// The number that `take` printed
        attempt: u64,
    },
    /// Give a task back, and print its new state; exit code 1 if the attempt has ended
    #[command(visible_alias = "nack", alias = "release")]
    Fail {
        /// The number that `take` printed
        attempt: u64,
        /// Time before the task is offered again
        #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = duration::parse)]
        delay: Duration,
        /// A text that `list` shows with the task
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Print the numbers of waiting, taken, delayed and dead tasks
    #[command(visible_alias = "size")]
    Status(MisplacedName),
    /// List the queues; with --queue or any of the flags below, list the tasks of one queue
    #[command(visible_alias = "ls")]
    List(ListArgs),
    /// Limit the attempts of each task. A task that fails that often is kept as dead
    Limit {
        /// A number, or `none`
        #[arg(value_parser = parse_limit)]
        attempts: MaxAttempts,
    },
    /// Make dead tasks wait again; exit code 1 if the named task is not dead
    #[command(aliases = ["kick", "requeue"])]
    Retry {
        /// The number that `push` or `list` printed [default: all dead tasks]
        #[arg(value_parser = parse_task)]
        task: Option<u64>,
    },
    /// Remove the queue's tasks, also those that workers have; exit code 1 if the named task is not there
    #[command(alias = "clear")]
    Purge {
        /// The number that `push` or `list` printed [default: all tasks]
        #[arg(value_parser = parse_task)]
        task: Option<u64>,
        #[command(flatten)]
        only: StateArgs,
    },
}

#[derive(Args, Debug)]
pub(super) struct WorkArgs {
    /// Time after which the task is offered again if this worker dies; keep it longer than a failover
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_silence)]
    pub(super) silence: Duration,
    /// Time before a task that failed is offered again
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration::parse)]
    pub(super) delay: Duration,
    /// Exit with code 0 once no task has come for this long [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    pub(super) wait: Option<Duration>,
    #[arg(hide = true, value_name = "WORD")]
    #[arg(value_parser = refuse("put the command after `--`; --queue names a queue"))]
    _early_word: Option<String>,
    /// The command to run, with its arguments
    #[arg(last = true, required = true)]
    pub(super) command: Vec<OsString>,
}

#[derive(Args, Debug)]
pub(super) struct ListArgs {
    #[command(flatten)]
    pub(super) only: StateArgs,
    /// List only the tasks after this one
    #[arg(long, value_name = "TASK")]
    pub(super) after: Option<u64>,
    /// Maximum number of tasks [default: 100]
    #[arg(long, value_name = "N")]
    pub(super) limit: Option<NonZeroUsize>,
    #[command(flatten)]
    _name: MisplacedName,
}

#[derive(Args, Clone, Copy, Debug)]
pub(super) struct StateArgs {
    /// Only the tasks in this state
    #[arg(long, value_parser = state_parser())]
    state: Option<State>,
    /// Short for `--state dead`
    #[arg(long, conflicts_with = "state")]
    dead: bool,
}

impl StateArgs {
    pub(super) fn state(self) -> Option<State> {
        self.state.or(self.dead.then_some(State::Dead))
    }
}

// Other queues' tools take the name as an argument, so that mistake gets an error that names the flag.
#[derive(Args, Debug)]
pub(super) struct MisplacedName {
    #[arg(hide = true, value_name = "WORD", value_parser = refuse("--queue names a queue"))]
    _word: Option<String>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct MaxAttempts(pub(super) Option<NonZeroU32>);

/// The parser of an argument that is always a mistake.
fn refuse(advice: &'static str) -> impl TypedValueParser<Value = String> {
    move |_: &str| Err::<String, _>(advice)
}

fn state_parser() -> impl TypedValueParser<Value = State> {
    PossibleValuesParser::new(State::ALL.map(State::name)).map(|name| {
        let state = State::ALL.into_iter().find(|state| state.name() == name);
        state.expect("clap has checked the name")
    })
}

fn parse_limit(text: &str) -> Result<MaxAttempts, &'static str> {
    match text.parse() {
        Ok(attempts) => Ok(MaxAttempts(Some(attempts))),
        Err(_) if text == "none" => Ok(MaxAttempts(None)),
        Err(_) => Err("expected a number above 0, or `none`; --queue names a queue"),
    }
}

fn parse_task(text: &str) -> Result<u64, &'static str> {
    text.parse().map_err(|_| "expected the number of a task; --queue names a queue")
}

/// A shorter period would often end before the worker can extend it.
fn parse_silence(text: &str) -> Result<Duration, ErrorMessage> {
    let silence = duration::parse(text)?;
    if silence < Duration::from_secs(1) { Err("the minimum is 1s".into()) } else { Ok(silence) }
}
