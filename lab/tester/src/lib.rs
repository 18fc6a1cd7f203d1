//! Tests a student's program, and holds the exercises of the lab's course.
//!
//! The program is one node of a cluster. It speaks the protocol of Maelstrom (Kingsbury): a JSON
//! message on each line of its standard input and output. This crate is the network, the clients
//! and the services around it. A program runs in one of two ways:
//!
//! - In *real time*, it uses its own clock and threads. The test is one run, which is recorded.
//! - In *virtual time*, it takes timers, random numbers and storage from the lab, and ends each
//!   step with `done`. A plan then determines the run. Many seeds are tried, and a failure is
//!   shrunk and replayed.
//!
//! | module | job |
//! |---|---|
//! | `arguments`, `options` | the flags, and the settings that result |
//! | `shape`, `plan`, `nemesis` | the settings, requests and faults of a seed |
//! | `schedules` | directed runs, for situations that seeds rarely reach |
//! | `run` | the event loop: nodes, network, clients and faults |
//! | `process`, `message`, `services` | pipes, the protocol, and the stores that nodes may use |
//! | `workloads`, `history`, `raft`, `raft_rules`, `state_machines` | requests and their checks; invariants of reported states |
//! | `search`, `shrink` | many seeds, and a short failure |
//! | `tester`, `figures`, `problem` | the verdict |
//! | `trace`, `transcript`, `recording` | the steps of a run, its output, and its file |
//! | `exercises`, `course_files` | the check of each exercise; the files of the course |
//! | `skeleton`, `cargo` | skeletons from solutions; the build of a program in Rust |
//! | `submissions` | the checks of a whole class, as one table |
//! | `invocation` | the command that hints name |
//!
//! `docs/reference/lab-protocol.md` specifies the protocol, and `lab/DESIGN.md` gives the reasons.

mod arguments;
mod cargo;
mod course_files;
mod exercises;
mod figures;
mod history;
mod invocation;
mod message;
mod nemesis;
mod options;
mod plan;
mod problem;
mod process;
mod raft;
mod raft_rules;
mod recording;
mod run;
mod schedules;
mod search;
mod services;
mod shape;
mod shrink;
mod skeleton;
mod state_machines;
mod submissions;
mod tester;
mod trace;
mod transcript;
mod workloads;

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use clap::{Args, Subcommand};

use arguments::{OutputArgs, TestArgs};
use course_files::CourseArgs;
use exercises::CheckArgs;
pub use recording::read_recording;
use submissions::CheckAllArgs;
use tester::Tester;

/// The subcommands of `synod lab` that test programs.
#[derive(Subcommand, Debug)]
#[non_exhaustive]
pub enum Command {
    /// Test your own program, in any language, with Maelstrom's protocol and workloads
    Test(Box<TestArgs>),
    /// Write the course into a folder: exercises in Rust and Python, from echo to Raft, MapReduce and Paxos
    Course(CourseArgs),
    /// Check your solution of an exercise of the course
    Check(CheckArgs),
    /// Check a folder of students' solutions, and print one CSV table; exit with 1 unless all pass
    CheckAll(CheckAllArgs),
    /// Run the requests and faults of a recorded run again, for example after a fix
    Replay(ReplayArgs),
}

/// The arguments of `synod lab replay`.
#[derive(Args, Debug)]
pub struct ReplayArgs {
    /// A run in virtual time that `lab test` or `lab check` has recorded
    file: PathBuf,
    /// The program to test. A `.rs` file is built first
    #[arg(long, value_name = "PROGRAM")]
    bin: PathBuf,
    #[command(flatten)]
    output: OutputArgs,
    /// Arguments for the program
    #[arg(last = true, value_name = "ARGUMENT")]
    arguments: Vec<OsString>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Passed,
    /// The program is correct, but not as available or as frugal as the flags ask.
    GoalMissed,
    /// The history or the reported states violate a safety property.
    Violation,
    /// Nodes that could reach each other served no request, or deposed a healthy leader.
    Stalled,
    /// The program exited, hung, flooded, or did not follow the protocol.
    BrokenProgram,
    /// The test proves nothing: it missed a situation, the machine was overloaded, or the history
    /// was too long to check.
    Undecided,
    /// Two runs of one seed differed.
    Nondeterministic,
}

#[derive(Debug)]
#[non_exhaustive]
pub struct Outcome {
    /// The result of the test. A command that tests nothing has passed.
    pub verdict: Verdict,
    /// The recording that the user wants to see in a browser.
    pub to_open: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An argument, or a file that it names, cannot be used.
    #[error("{0}")]
    Usage(String),
    /// The user stopped the test. All processes of the program were killed.
    #[error("the test was interrupted")]
    Interrupted,
}

impl Error {
    fn file(action: &str, path: &Path, error: impl Into<io::Error>) -> Self {
        Self::Usage(format!("cannot {action} {}: {}", path.display(), error.into()))
    }
}

impl Command {
    /// Runs the command, and calls `print` with each line of its report. Setting `interrupted` ends
    /// it early.
    /// Errors: see [`Error`]. A program that fails its test is no error.
    pub fn run(
        &self,
        print: &mut dyn FnMut(&str),
        interrupted: &AtomicBool,
    ) -> Result<Outcome, Error> {
        let mut tester = Tester { print, interrupted };
        match self {
            Self::Test(args) => tester.test(args, None),
            Self::Course(args) => course_files::write_course(args, tester.print),
            Self::Check(args) => exercises::check(args, &mut tester),
            Self::CheckAll(args) => submissions::check_all(args, &mut tester),
            Self::Replay(args) => tester.replay(args),
        }
    }
}
