//! What a job is: everything that its workers must know, as data.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::hadoop::keys::KeyOptions;

/// A job to be done. Begin with [`Spec::new`] and change what differs.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Spec {
    /// What is done with the input.
    pub code: Code,
    /// Files, folders and patterns; `synod://HOST:PORT/PATH` is a file or directory of synod's file system.
    pub inputs: Vec<String>,
    /// More inputs, read after [`inputs`](Self::inputs). These names need not be UTF-8.
    #[serde(default, with = "crate::stored_path")]
    pub input_paths: Vec<PathBuf>,
    /// A folder that does not exist yet, here or in synod's file system. With none, the result goes to standard output.
    #[serde(default, with = "crate::stored_path")]
    pub output: Option<PathBuf>,
    /// How many reduce tasks, and so files of output; by default as many as workers. With 0, what the maps put out is
    /// the result.
    pub reduces: Option<u32>,
    /// How many processes work at a time; by default one for each core.
    pub workers: Option<u32>,
    /// How much memory all workers together take for sorting, in bytes; by default 128 MiB for each.
    pub memory_bytes: Option<u64>,
    /// Large files are cut into pieces of this size.
    pub split_bytes: u64,
    /// Each file is one record, and one task. The file is decompressed and otherwise unchanged.
    pub whole_files: bool,
    /// The job fails when one task has failed this often.
    pub max_attempts: u32,
    /// How many records that crash a task may be left out in each.
    pub skip_records: u64,
    /// Whether slow tasks get a second copy.
    pub backups: bool,
    /// Whether it is right that the maps put out nothing.
    pub may_be_empty: bool,
    /// Added to the environment of programs.
    pub env: Vec<(String, String)>,
    /// What separates the key from the value in lines of programs.
    pub separator: u8,
    /// How many fields are the key of a line that a mapper prints.
    pub key_fields: u32,
    /// How many of these decide which reduce gets it; by default all.
    pub partition_fields: Option<u32>,
    /// Files that programs find in their working folder, each as `PATH` or `PATH#NAME`.
    #[serde(default)]
    pub shipped_files: Vec<String>,
    /// An attempt of a program fails after this time without input, output or a `reporter:` line.
    #[serde(default)]
    pub(crate) timeout_ms: Option<u64>,
    #[serde(default)]
    pub(crate) keys: KeyOptions,
}

/// What is done with the input.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Code {
    /// Any programs: lines come in by standard input and go out by standard output, a key and a tab before the value.
    Programs {
        /// Gets lines of the input.
        map: String,
        /// Gets what a map task put out, sorted, before it is written.
        combine: Option<String>,
        /// Gets lines sorted by their key; without it, the sorted lines are the result.
        reduce: Option<String>,
    },
    /// The [`MapReduce`](crate::MapReduce) of the program that runs the job.
    Functions,
    /// How often each item occurs.
    Count(Items),
    /// The items that occur most often, at most so many.
    Top(Items, usize),
    /// All lines in order.
    Sort(Order),
    /// The lines in which a pattern is found, or is not.
    Grep {
        /// A regular expression.
        pattern: String,
        /// Whether lines without it are wanted.
        is_inverted: bool,
    },
}

/// What is counted.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Items {
    /// All that is between white space.
    Words,
    /// Whole lines.
    Lines,
    /// One field of each line, from 1 on, between white space or this byte.
    Field(u32, Option<u8>),
    /// The first group of a regular expression, or all that matches it, as often as it does.
    Matches(String),
}

/// How lines are sorted. All bytes count as they are.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Order {
    /// By this field, from 1 on, then by the whole line.
    pub field: Option<u32>,
    /// What is between fields, if not white space.
    pub separator: Option<u8>,
    /// By the number that it begins with.
    pub is_numeric: bool,
    /// The last first.
    pub is_reversed: bool,
    /// Of equal lines only one.
    pub is_unique: bool,
}

impl Spec {
    /// A job with the defaults.
    #[must_use]
    pub fn new(code: Code, inputs: Vec<String>, output: Option<PathBuf>) -> Self {
        Self {
            code,
            inputs,
            input_paths: Vec::new(),
            output,
            reduces: None,
            workers: None,
            memory_bytes: None,
            split_bytes: 32 << 20,
            whole_files: false,
            max_attempts: 4,
            skip_records: 0,
            backups: true,
            may_be_empty: false,
            env: Vec::new(),
            separator: b'\t',
            key_fields: 1,
            partition_fields: None,
            shipped_files: Vec::new(),
            timeout_ms: None,
            keys: KeyOptions::default(),
        }
    }
}
