//! Exit codes and failures of commands. A failure's message says what happened, whether anything
//! changed, and what to do.

use std::fmt;
use std::process::ExitCode;

use serde_json::json;
use synod_client::{
    ConnectError, NotAllDeleted, NotOperated, ReadError, Reason, RequestError, Trouble, WatchError,
    WriteError, mvcc,
};
use synod_runtime::StartError;
use synod_runtime::solo::BadPeers;

use crate::note;
use crate::output::print_json;

/// Shown below the help.
pub const CODES: &str = "\
Exit codes:
  0  success
  1  the answer is no: key not found, comparison failed, watched revision compacted, no damage
     found, or another value chosen
  2  invalid usage or configuration; nothing was changed
  3  not done: the request did not take effect and never will
  4  unknown: the request may or may not have taken effect
  5  no server could be reached; nothing was changed
  6  a data directory cannot be used; nothing was changed
  7  an address is in use or cannot be used; nothing was changed
  8  a node stopped because of a fatal error
  9  a simulation, check or torture run found a safety violation
 10  a simulation found no violation, but missed a required coverage point
 11  the command succeeded, but its output could not be written
 12  a simulated or tortured cluster made no progress after all faults had ended
 13  a simulation panicked, or could not restart a node
 14  a simulation, check or torture run reached no verdict
 15  a simulation is nondeterministic: two runs of one seed differed";

/// The exit code of a command. [`CODES`] explains each.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exit {
    Done = 0,
    No = 1,
    Usage = 2,
    NotDone = 3,
    Unknown = 4,
    Unreachable = 5,
    Data = 6,
    Address = 7,
    Fatal = 8,
    Violation = 9,
    Missed = 10,
    Untold = 11,
    Stalled = 12,
    Crash = 13,
    Undecided = 14,
    Parted = 15,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

impl Exit {
    /// Maps a node's exit code to this process's.
    pub fn of_node(code: Option<i32>) -> Self {
        let known = [Self::Done, Self::Usage, Self::Data, Self::Address];
        known.into_iter().find(|exit| Some(*exit as i32) == code).unwrap_or(Self::Fatal)
    }
}

#[derive(Debug)]
pub struct Failure {
    pub exit: Exit,
    /// The message: what happened, whether anything changed, and what to do.
    pub what: String,
    /// Whether to report it as JSON on standard output.
    json: bool,
}

pub type Result<T> = std::result::Result<T, Failure>;

impl Failure {
    /// Creates a failure that is reported as text.
    pub fn new(exit: Exit, what: impl fmt::Display) -> Self {
        Self { exit, what: what.to_string(), json: false }
    }

    /// A failure caused by wrong arguments or configuration.
    pub fn usage(what: impl fmt::Display) -> Self {
        Self::new(Exit::Usage, what)
    }

    /// A failure because no server could be reached.
    pub fn unreachable(why: impl fmt::Display) -> Self {
        let what = format!("{why}; nothing was changed; {}", crate::hosting::unreachable_advice());
        Self::new(Exit::Unreachable, what)
    }

    /// Sets whether the failure is reported as JSON.
    pub fn in_json(self, json: bool) -> Self {
        Self { json, ..self }
    }

    /// Prints a usage error as JSON on standard output.
    pub fn report_usage(rendered: &str) {
        let first = rendered.split("\n\n").next().unwrap_or_default();
        let what = first.trim_start_matches("error: ").trim();
        let mut error = json!({ "error": format!("{what}; nothing was changed"), "kind": "usage" });
        let tips = Vec::from_iter(rendered.lines().filter_map(|line| line.strip_prefix("  tip: ")));
        if !tips.is_empty() {
            error["tips"] = tips.into();
        }
        print_json(&error);
    }

    /// Prints the failure: as JSON on standard output, or as text on standard error.
    pub fn report(&self) {
        if !self.json {
            let red = anstyle::AnsiColor::Red.on_default().bold();
            note!("{red}error:{red:#} {}", self.what);
        } else {
            let kind = match self.exit {
                Exit::Done => "done",
                Exit::No => "no",
                Exit::Usage => "usage",
                Exit::NotDone => "not_done",
                Exit::Unknown => "unknown",
                Exit::Unreachable => "unreachable",
                Exit::Data => "data",
                Exit::Address => "address",
                Exit::Fatal => "fatal",
                Exit::Violation => "violation",
                Exit::Missed => "missed",
                Exit::Untold => "untold",
                Exit::Stalled => "stalled",
                Exit::Crash => "crash",
                Exit::Undecided => "undecided",
                Exit::Parted => "nondeterministic",
            };
            print_json(&json!({ "error": self.what, "kind": kind }));
        }
    }
}

impl From<synod_cluster::Error> for Failure {
    fn from(error: synod_cluster::Error) -> Self {
        let exit = match error.kind {
            synod_cluster::Kind::Usage => Exit::Usage,
            synod_cluster::Kind::Data => Exit::Data,
            synod_cluster::Kind::Address => Exit::Address,
            synod_cluster::Kind::System => Exit::Fatal,
        };
        Self::new(exit, error)
    }
}

/// Converts the error of a node that did not start.
impl From<StartError> for Failure {
    fn from(error: StartError) -> Self {
        let exit = match &error {
            StartError::Listen { .. } => Exit::Address,
            _ => Exit::Data,
        };
        Self::new(exit, error)
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        match error.attempts.iter().find(|(_, why)| why.is_denial()) {
            Some((address, why)) => {
                Self::new(Exit::NotDone, format!("{address}: {why}; nothing was changed"))
            }
            None => Self::unreachable(error),
        }
    }
}

impl From<WriteError> for Failure {
    fn from(error: WriteError) -> Self {
        let exit = match &error {
            WriteError::NotDone(reason) => not_done(reason),
            WriteError::Unknown(_) => Exit::Unknown,
        };
        Self::new(exit, error)
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        use mvcc::Error::{Compacted, FutureRevision, KeyNotFound, LeaseExists, LeaseNotFound};
        let exit = match &error {
            RequestError::Store(
                Compacted { .. } | FutureRevision | KeyNotFound | LeaseExists | LeaseNotFound,
            ) => Exit::No,
            RequestError::NotDone(reason) => not_done(reason),
            RequestError::Unknown(_) => Exit::Unknown,
            _ => Exit::NotDone,
        };
        Self::new(exit, error)
    }
}

impl From<NotOperated> for Failure {
    fn from(error: NotOperated) -> Self {
        let exit = match &error {
            NotOperated::Unreachable(_) => Exit::Unreachable,
            NotOperated::NotDone(_) => Exit::NotDone,
            NotOperated::Unknown(_) => Exit::Unknown,
        };
        Self::new(exit, error)
    }
}

impl From<NotAllDeleted> for Failure {
    fn from(error: NotAllDeleted) -> Self {
        Self { what: error.to_string(), ..error.why.into() }
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        Self::new(not_done(&error.0), error)
    }
}

impl From<WatchError> for Failure {
    fn from(error: WatchError) -> Self {
        let exit = match &error {
            WatchError::Compacted { .. } => Exit::No,
            WatchError::Refused(_) => Exit::NotDone,
            WatchError::Deadline | WatchError::Closed => Exit::Unreachable,
        };
        Self::new(exit, error)
    }
}

impl From<BadPeers> for Failure {
    fn from(error: BadPeers) -> Self {
        let exit = match &error {
            BadPeers::Unknown { .. } | BadPeers::Nowhere(_) => Exit::Address,
            BadPeers::Twice(_) | BadPeers::NoPort { .. } | BadPeers::Stranger(_) => Exit::Usage,
        };
        Self::new(exit, error)
    }
}

fn not_done(reason: &Reason) -> Exit {
    match reason {
        Reason::Deadline(Trouble::Unreachable(_)) | Reason::NotRepeated => Exit::Unreachable,
        _ => Exit::NotDone,
    }
}
