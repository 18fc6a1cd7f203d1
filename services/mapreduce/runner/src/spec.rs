//! The specification of a job, as serializable data for its workers.

use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::hadoop::keys::KeyOptions;
use crate::hadoop::parts::PartOptions;
use crate::hadoop::streaming::Streaming;

/// The specification of a job. Start from [`Spec::new`] and change the fields that differ.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Spec {
    /// The processing to apply to the input.
    pub code: Code,
    /// Files, folders and patterns; `synod://HOST:PORT/PATH` is a file or directory of synod's file system.
    pub inputs: Vec<String>,
    /// More inputs, read after [`inputs`](Self::inputs). These names need not be UTF-8.
    #[serde(default, with = "crate::stored_path")]
    pub input_paths: Vec<PathBuf>,
    /// A folder that does not exist yet, here or in synod's file system. With none, the result goes to standard output.
    #[serde(default, with = "crate::stored_path")]
    pub output: Option<PathBuf>,
    /// Number of reduce tasks, and so of output files. The default is the number of workers, and
    /// the files of a sort are then joined into at most ten. With 0, the maps' output is the
    /// result, and is joined likewise.
    pub reduces: Option<u32>,
    /// Number of worker processes. The default is one per core.
    pub workers: Option<u32>,
    /// Total memory for sorting across all workers. The default is 128 MiB per worker.
    pub memory_bytes: Option<u64>,
    /// Makes a built-in job read its input as a table.
    #[serde(default)]
    pub table: Option<crate::TableOptions>,
    /// The doubts about its input that a built-in job accepts, such as `totals`. Any other fails the
    /// job, with a message that names it.
    #[serde(default)]
    pub accepts: Vec<String>,
    /// Makes a sort without [`table`](Self::table) read lines even from a file that is named like CSV.
    #[serde(default)]
    pub sorts_lines: bool,
    /// Names the output files `mr-out-00000` and so on. They then list in order without being joined.
    #[serde(default)]
    pub pads_names: bool,
    /// Makes a built-in job write each result as a JSON object.
    #[serde(default)]
    pub json_results: bool,
    /// Large files are cut into pieces of this size.
    pub split_bytes: u64,
    /// Each file is one record, and one task. The file is decompressed and otherwise unchanged.
    pub whole_files: bool,
    /// The job fails when one task has failed this often.
    pub max_attempts: u32,
    /// Maximum number of failing records that each task may skip.
    pub skip_records: u64,
    /// Whether slow tasks get a backup attempt.
    pub backups: bool,
    /// Whether empty map output is accepted.
    pub may_be_empty: bool,
    /// Added to the environment of programs.
    pub env: Vec<(String, String)>,
    /// The separator between key and value in the lines of programs.
    pub separator: u8,
    /// Number of fields that form the key of a mapper's line.
    pub key_fields: u32,
    /// Number of key fields that choose the reduce task. The default is all.
    pub partition_fields: Option<u32>,
    /// Files that programs find in their working folder, each as `PATH` or `PATH#NAME`.
    #[serde(default)]
    pub shipped_files: Vec<String>,
    /// An attempt fails after this time without input, output or a program's line on standard error.
    #[serde(default)]
    pub timeout_ms: Option<u64>,
    #[serde(default)]
    pub(crate) keys: KeyOptions,
    /// Read through [`Spec::part_name`] and [`Spec::success_marker`].
    #[serde(default)]
    pub(crate) parts: PartOptions,
    /// Set if the job follows Hadoop Streaming. It replaces `separator` and `key_fields`.
    #[serde(default)]
    pub(crate) streaming: Option<Box<Streaming>>,
    /// The folders of shipped files that were downloaded or unpacked.
    #[serde(skip)]
    pub(crate) temporary_folders: Vec<Arc<tempfile::TempDir>>,
}

/// The processing that a job applies to its input.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Code {
    /// External programs, which read lines on standard input and print lines of a key, a tab and a
    /// value.
    Programs {
        /// The command that reads the input's lines.
        map: String,
        /// The command that reads a map task's sorted output before it is written.
        combine: Option<String>,
        /// The command that reads the lines sorted by key. Without it, the sorted lines are the
        /// result.
        reduce: Option<String>,
    },
    /// The [`MapReduce`](crate::MapReduce) of the program that runs the job.
    Functions,
    /// Counts the occurrences of each item.
    Count(Items),
    /// Finds the most frequent items, at most this many.
    Top(Items, usize),
    /// Sorts all lines.
    Sort(Order),
    /// Selects the lines that match a pattern, or those that do not.
    Grep {
        /// A regular expression.
        pattern: String,
        /// Whether to select the lines that do not match.
        is_inverted: bool,
    },
}

/// The items that a job counts.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Items {
    /// Words separated by white space.
    Words,
    /// Whole lines.
    Lines,
    /// A field of each line, numbered from 1. Fields are separated by this byte, or by white space.
    Field(u32, Option<u8>),
    /// Each match of a regular expression, or its first group if it has one.
    Matches(String),
}

/// The sort order of lines. Text is compared byte by byte.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Order {
    /// Sort by this field, numbered from 1, and then by the whole line.
    pub field: Option<u32>,
    /// The field separator. `None` means white space.
    pub separator: Option<u8>,
    /// Whether to sort by the leading number.
    pub is_numeric: bool,
    /// Whether to sort in descending order.
    pub is_reversed: bool,
    /// Whether to keep only one of equal lines.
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
            table: None,
            accepts: Vec::new(),
            sorts_lines: false,
            pads_names: false,
            json_results: false,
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
            parts: PartOptions::default(),
            streaming: None,
            temporary_folders: Vec::new(),
        }
    }
}
