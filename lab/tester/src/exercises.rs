//! The exercises of the course, and the check of each.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Args, Parser, value_parser};

use crate::arguments::{OutputArgs, TestCommand};
use crate::course_files::find_solution;
use crate::options::Task;
use crate::schedules::{
    BURSTS, ELECTIONS, LOGS, MANY_IDS, MAP_REDUCE, OUTAGE, PAXOS, POWER_CUT, PROGRESS, RETRIES,
    SNAPSHOTS, Schedule,
};
use crate::tester::{Tester, shell_word};
use crate::{Error, Outcome};

pub(crate) struct Exercise {
    /// The name of the exercise's files, without an extension.
    pub(crate) name: &'static str,
    /// The arguments of `synod lab test` that check the exercise. Other settings vary by seed.
    check: &'static str,
    pub(crate) seeds: u64,
    pub(crate) rules: Rules,
}

/// The parts of a check that no flag expresses.
pub(crate) struct Rules {
    pub(crate) task: Task,
    /// The numbers of nodes that the seeds take in turn. Without any, the flag decides.
    pub(crate) sizes: &'static [usize],
    /// Groups of directed schedules. They run before the seeds.
    pub(crate) schedules: &'static [&'static [&'static Schedule]],
    /// Whether one run in real time can pass the exercise.
    pub(crate) is_one_run_enough: bool,
}

impl Rules {
    const NONE: Self =
        Self { task: Task::Workload, sizes: &[], schedules: &[], is_one_run_enough: false };
    /// Some mistakes in counting a majority show only with four nodes, and others only with five.
    const RAFT: Self = Self {
        task: Task::Raft,
        sizes: &[3, 5, 3, 4, 3, 5],
        schedules: &[PROGRESS, LOGS, &[&POWER_CUT], ELECTIONS],
        is_one_run_enough: false,
    };
}

impl Exercise {
    /// The sizes of cluster and the flags of the check, as in "on 3 or 5 nodes: echo".
    fn summary(&self) -> String {
        let directed = self.rules.schedules.concat().into_iter().flat_map(|each| each.sizes);
        let sizes: BTreeSet<_> = directed.chain(self.rules.sizes).collect();
        let mut sizes = sizes.into_iter().map(usize::to_string).collect::<Vec<_>>().join(", ");
        if let Some(comma) = sizes.rfind(',') {
            sizes.replace_range(comma..=comma, " or");
        }

        // The flag gives only one of the sizes.
        let mut words: Vec<_> = self.check.split(' ').collect();
        if let Some(flag) = words.iter().position(|word| *word == "--node-count") {
            words.drain(flag..flag + 2);
        }
        format!("on {sizes} nodes: {}", words.join(" "))
    }
}

pub(crate) const EXERCISES: &[Exercise] = &[
    Exercise {
        name: "ex01_echo",
        check: "echo --node-count 1 --availability total",
        seeds: 10,
        rules: Rules {
            sizes: &[1, 3],
            schedules: &[&[&BURSTS]],
            is_one_run_enough: true,
            ..Rules::NONE
        },
    },
    Exercise {
        name: "ex02_unique_ids",
        check: "unique-ids --node-count 3 --nemesis partition,kill",
        seeds: 50,
        rules: Rules {
            sizes: &[3, 2, 5],
            schedules: &[&[&BURSTS, &OUTAGE, &MANY_IDS]],
            ..Rules::NONE
        },
    },
    Exercise {
        name: "ex03_broadcast",
        check: "broadcast --node-count 9 --recovery 2 --availability total --max-messages-per-op 10",
        seeds: 20,
        rules: Rules {
            task: Task::Neighbors,
            sizes: &[9, 9, 7],
            schedules: &[&[&BURSTS]],
            ..Rules::NONE
        },
    },
    Exercise {
        name: "ex04_gossip",
        check: "broadcast --nemesis partition,one-way,loss,duplicate --recovery 2 --availability total --max-messages-per-op 10",
        seeds: 50,
        rules: Rules { sizes: &[5, 5, 3], schedules: &[&[&BURSTS, &OUTAGE]], ..Rules::NONE },
    },
    Exercise {
        name: "ex05_counter",
        check: "pn-counter --node-count 3 --nemesis partition,loss,delay,duplicate,kill --recovery 2",
        seeds: 50,
        rules: Rules { sizes: &[3, 2, 5], schedules: &[&[&BURSTS, &OUTAGE]], ..Rules::NONE },
    },
    Exercise {
        name: "ex06_log",
        check: "kafka --node-count 3 --nemesis kill,pause,delay --recovery 1",
        seeds: 50,
        rules: Rules {
            task: Task::SharedLog,
            sizes: &[3, 2, 5],
            schedules: &[&[&BURSTS]],
            ..Rules::NONE
        },
    },
    Exercise {
        name: "ex07_election",
        check: "election --node-count 3 --nemesis partition,one-way,loss,delay,duplicate,pause",
        seeds: 60,
        rules: Rules { schedules: &[PROGRESS, ELECTIONS], ..Rules::RAFT },
    },
    Exercise {
        name: "ex08_replication",
        check: "lin-kv --node-count 3 --nemesis partition,one-way,loss,delay,duplicate,pause",
        seeds: 60,
        rules: Rules { schedules: &[PROGRESS, LOGS, ELECTIONS], ..Rules::RAFT },
    },
    Exercise {
        name: "ex09_persistence",
        check: "lin-kv --node-count 3 --nemesis partition,loss,delay,kill",
        seeds: 60,
        rules: Rules::RAFT,
    },
    Exercise {
        name: "ex10_retries",
        check: "retry-kv --node-count 3 --nemesis partition,loss,delay,kill",
        seeds: 60,
        rules: Rules {
            schedules: &[PROGRESS, &[&RETRIES, &POWER_CUT], LOGS, ELECTIONS],
            ..Rules::RAFT
        },
    },
    Exercise {
        name: "ex11_mapreduce",
        check: "map-reduce --node-count 4 --time-limit 15 --rate 0.5 --nemesis partition,loss,delay,duplicate,pause,kill",
        seeds: 60,
        rules: Rules {
            task: Task::NoStores,
            sizes: &[4, 3, 5],
            schedules: &[MAP_REDUCE],
            ..Rules::NONE
        },
    },
    Exercise {
        name: "ex12_snapshots",
        check: "snapshot-kv --node-count 3 --nemesis partition,loss,delay,duplicate,kill",
        seeds: 30,
        rules: Rules {
            schedules: &[SNAPSHOTS, PROGRESS, &[&RETRIES, &POWER_CUT], LOGS, ELECTIONS],
            ..Rules::RAFT
        },
    },
    Exercise {
        name: "ex13_paxos",
        check: "paxos --node-count 3 --nemesis partition,one-way,loss,delay,duplicate,kill",
        seeds: 40,
        rules: Rules {
            task: Task::NoStores,
            sizes: &[3, 5, 3, 4],
            schedules: &[PAXOS],
            ..Rules::NONE
        },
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
    /// The number of seeds to run after the directed schedules [default: what the exercise asks for]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    #[command(flatten)]
    output: OutputArgs,
    /// Arguments for the program
    #[arg(last = true, value_name = "ARGUMENT")]
    arguments: Vec<OsString>,
}

pub(crate) fn check(args: &CheckArgs, tester: &mut Tester<'_>) -> Result<Outcome, Error> {
    let exercise = &EXERCISES[usize::from(args.exercise) - 1];
    let Exercise { name, check, .. } = *exercise;
    let bin = match &args.bin {
        Some(bin) => bin.clone(),
        None => find_solution(Path::new("."), args.exercise.into())?,
    };

    let words = ["test", "--bin", name].into_iter().chain(check.split(' '));
    let mut test = TestCommand::try_parse_from(words).expect("the table has valid arguments").args;
    test.bin = bin;
    test.seeds = args.seeds;
    test.output = args.output.clone();
    test.arguments.clone_from(&args.arguments);
    let (number, bin) = (args.exercise, shell_word(&test.bin));
    (tester.print)(&format!("Exercise {number} {} --bin {bin}", exercise.summary()));
    tester.test(&test, Some(exercise))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_raft_exercise_keeps_the_schedules_of_the_earlier_ones() {
        let mut earlier = BTreeSet::new();
        for exercise in EXERCISES.iter().filter(|exercise| exercise.rules.task == Task::Raft) {
            let schedules = exercise.rules.schedules.concat();
            let names: BTreeSet<_> = schedules.iter().map(|schedule| schedule.name).collect();
            let lost: Vec<_> = earlier.difference(&names).collect();
            assert!(lost.is_empty(), "{} lacks {lost:?}", exercise.name);
            earlier = names;
        }
        assert!(earlier.contains("rival candidates") && earlier.contains("long history"));
    }
}
