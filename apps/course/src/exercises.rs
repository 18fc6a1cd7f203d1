//! The exercises of the course, and the check of each.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Args, Parser, value_parser};

use crate::arguments::{OutputArgs, TestCommand};
use crate::course_files::find_solution;
use crate::tester::{RealTime, Tester, shell_word};
use crate::{Error, Outcome};

pub(crate) struct Exercise {
    /// The name of the exercise's files, without an extension.
    pub(crate) name: &'static str,
    /// The arguments of `synod lab test` that check the exercise.
    check: &'static str,
    seeds: u64,
}

pub(crate) const EXERCISES: &[Exercise] = &[
    Exercise { name: "ex01_echo", check: "echo --node-count 1 --availability total", seeds: 10 },
    Exercise {
        name: "ex02_unique_ids",
        check: "unique-ids --node-count 3 --nemesis partition,kill",
        seeds: 50,
    },
    Exercise {
        name: "ex03_broadcast",
        check: "broadcast --node-count 9 --recovery 2 --availability total --max-messages-per-op 10",
        seeds: 20,
    },
    Exercise {
        name: "ex04_gossip",
        check: "broadcast --nemesis partition,one-way,loss,duplicate --recovery 2 --availability total --max-messages-per-op 10",
        seeds: 50,
    },
    Exercise {
        name: "ex05_counter",
        check: "pn-counter --node-count 3 --nemesis partition,loss,delay,duplicate,kill --recovery 2",
        seeds: 50,
    },
    Exercise {
        name: "ex06_log",
        check: "kafka --node-count 3 --rate 40 --time-limit 2 --nemesis kill,pause --recovery 1",
        seeds: 50,
    },
    Exercise {
        name: "ex07_election",
        check: "election --nemesis partition,one-way,loss,delay,duplicate,pause",
        seeds: 100,
    },
    Exercise {
        name: "ex08_replication",
        check: "lin-kv --node-count 3 --nemesis partition,loss,delay,duplicate,pause",
        seeds: 200,
    },
    Exercise {
        name: "ex09_persistence",
        check: "lin-kv --node-count 3 --nemesis partition,loss,delay,kill",
        seeds: 200,
    },
    Exercise {
        name: "ex10_retries",
        check: "retry-kv --node-count 3 --nemesis partition,loss,delay,kill",
        seeds: 100,
    },
];

/// The arguments of `synod lab check`.
#[derive(Args, Debug)]
pub struct CheckArgs {
    /// The number of the exercise
    #[arg(value_parser = value_parser!(u8).range(1..=EXERCISES.len() as i64))]
    exercise: u8,
    /// Your solution, in any language [default: the exercise's file in the current folder]
    #[arg(long, value_name = "PROGRAM")]
    bin: Option<PathBuf>,
    /// The number of seeds to run [default: what the exercise asks for]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    #[command(flatten)]
    output: OutputArgs,
    /// Arguments for the program
    #[arg(last = true, value_name = "ARGUMENT")]
    arguments: Vec<OsString>,
}

pub(crate) fn check(args: &CheckArgs, tester: &mut Tester<'_>) -> Result<Outcome, Error> {
    let Exercise { name, check, seeds } = EXERCISES[usize::from(args.exercise) - 1];
    let bin = match &args.bin {
        Some(bin) => bin.clone(),
        None => find_solution(Path::new("."), args.exercise.into())?,
    };

    let words = ["test", "--bin", name].into_iter().chain(check.split(' '));
    let mut test = TestCommand::try_parse_from(words).expect("the table has valid arguments").args;
    test.bin = bin;
    test.seeds = Some(args.seeds.unwrap_or(seeds));
    test.output = args.output.clone();
    test.arguments.clone_from(&args.arguments);
    (tester.print)(&format!(
        "Exercise {}: synod lab test {check} --bin {}",
        args.exercise,
        shell_word(&test.bin)
    ));
    tester.test(&test, if args.seeds.is_some() { RealTime::RefuseSeeds } else { RealTime::RunOnce })
}
