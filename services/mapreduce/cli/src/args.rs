//! The arguments of `synod job`, and their conversion to a job specification.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use synod_cli::exit::{Failure, Result};
use synod_mapreduce::{Code, Items, Order, Spec};

use super::hadoop::HadoopArgs;

/// The options that all jobs share.
#[derive(Args, Debug)]
pub struct Common {
    /// Files, folders, patterns or `synod://HOST:PORT/PATH`: plain, gzip, zstd, bzip2, xz or lz4. May be given more than once
    #[arg(long, short, value_name = "FILE|FOLDER|PATTERN", num_args = 1..)]
    input: Vec<PathBuf>,
    /// A new folder for the result. By default the result is printed
    #[arg(long, short)]
    output: Option<PathBuf>,
    /// Number of reduce tasks, and so of output files; by default one per worker
    #[arg(long, alias = "reducers", value_name = "N")]
    reduces: Option<u32>,
    /// Number of worker processes; by default one per core
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_024))]
    workers: Option<u32>,
    /// Total memory for sorting, such as `512M`; by default 128M per worker
    #[arg(long, value_name = "SIZE", value_parser = synod_io::size::parse)]
    memory: Option<u64>,
    /// Large files are cut into pieces of this size
    #[arg(long, value_name = "SIZE", value_parser = synod_io::size::parse, default_value = "32M")]
    split: u64,
    /// Print JSON; needs --output
    #[arg(long, requires = "output")]
    json: bool,
}

#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct RunArgs {
    #[command(subcommand)]
    built_in: Option<BuiltIn>,
    #[command(flatten)]
    common: Common,
    /// The map program. It reads input lines, and prints lines of a key, a tab and a value
    #[arg(long, alias = "mapper", value_name = "COMMAND")]
    map: Option<String>,
    /// The reduce program. It reads the map's lines sorted by key; without it, those lines are the result
    #[arg(long, alias = "reducer", value_name = "COMMAND")]
    reduce: Option<String>,
    /// A program that combines a map task's sorted lines into fewer before they are written
    #[arg(long, alias = "combiner", value_name = "COMMAND")]
    combine: Option<String>,
    /// Give each file to one map task: decompressed, and otherwise unchanged
    #[arg(long)]
    whole_files: bool,
    /// The job fails when one task has failed this often
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..))]
    max_attempts: u32,
    /// Skip up to this many records per task that make the program fail
    #[arg(long, value_name = "N", default_value_t = 0)]
    skip_bad_records: u64,
    /// Do not start backup attempts of slow tasks
    #[arg(long)]
    no_backups: bool,
    /// Accept a job whose maps print nothing
    #[arg(long)]
    allow_empty: bool,
    /// Set an environment variable for the programs
    #[arg(long, alias = "cmdenv", value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// Number of leading fields in a map's output line that form its key
    #[arg(long, value_name = "N")]
    key_fields: Option<u32>,
    /// Number of key fields that select the reduce task
    #[arg(long, value_name = "N")]
    partition_fields: Option<u32>,
    /// The field separator; by default a tab
    #[arg(long, value_name = "CHARACTER", value_parser = byte)]
    separator: Option<u8>,
    #[command(flatten)]
    hadoop: HadoopArgs,
}

#[derive(Subcommand, Debug)]
pub enum BuiltIn {
    /// Count the occurrences of each word, field, line or match
    Count(ItemArgs),
    /// Find the most frequent words, fields, lines or matches
    Top {
        /// Number of items to print
        #[arg(short = 'n', long = "most", default_value_t = 10)]
        most: usize,
        #[command(flatten)]
        items: ItemArgs,
    },
    /// Sort all lines; the output files continue each other in order
    Sort(SortArgs),
    /// Print the lines that match a pattern
    Grep {
        /// A regular expression
        pattern: String,
        /// The input, as with --input
        inputs: Vec<PathBuf>,
        /// Print the lines that do not match
        #[arg(long, short = 'v')]
        invert: bool,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Args, Debug)]
pub struct ItemArgs {
    /// The input, as with --input
    inputs: Vec<PathBuf>,
    /// Count this field of each line; the first is 1
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    field: Option<u32>,
    /// The field separator; by default white space
    #[arg(long, value_name = "CHARACTER", requires = "field", value_parser = byte)]
    separator: Option<u8>,
    /// Count whole lines
    #[arg(long, conflicts_with = "field")]
    lines: bool,
    /// Count the matches of a regular expression, or of its first group
    #[arg(long = "match", value_name = "PATTERN", conflicts_with_all = ["field", "lines"])]
    matches: Option<String>,
    #[command(flatten)]
    common: Common,
}

#[derive(Args, Debug)]
pub struct SortArgs {
    /// The input, as with --input
    inputs: Vec<PathBuf>,
    /// Sort by this field (the first is 1), then by the whole line
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    field: Option<u32>,
    /// The field separator; by default white space
    #[arg(long, value_name = "CHARACTER", requires = "field", value_parser = byte)]
    separator: Option<u8>,
    /// Sort numerically
    #[arg(long, short = 'n')]
    numeric: bool,
    /// Sort in descending order
    #[arg(long, short)]
    reverse: bool,
    /// Keep only one of equal lines
    #[arg(long, short)]
    unique: bool,
    #[command(flatten)]
    common: Common,
}

impl Common {
    fn spec(self, code: Code, inputs: Vec<PathBuf>) -> (Spec, bool) {
        let mut spec = Spec::new(code, Vec::new(), self.output);
        spec.input_paths = inputs.into_iter().chain(self.input).collect();
        (spec.reduces, spec.workers) = (self.reduces, self.workers);
        (spec.memory_bytes, spec.split_bytes) = (self.memory, self.split);
        (spec, self.json)
    }
}

impl RunArgs {
    /// Returns the job, and whether JSON output was requested.
    pub(super) fn spec(self) -> Result<(Spec, bool)> {
        if let Some(built_in) = self.built_in {
            return built_in.spec();
        }
        self.hadoop.check()?;
        let Some(map) = self.map else {
            let what = "--map is missing; name a map program, or use `count`, `top`, `sort` or \
                        `grep`; nothing was changed";
            return Err(Failure::usage(what));
        };
        let has_no_reduce_phase = self.reduce.as_deref() == Some("NONE");
        let reduce = self.reduce.filter(|_| !has_no_reduce_phase);
        let needs_sorting = reduce.is_some() || self.combine.is_some();
        let code = Code::Programs { map, combine: self.combine, reduce };
        let (mut spec, json) = self.common.spec(code, Vec::new());
        let reduces_flag = spec.reduces;
        (spec.whole_files, spec.max_attempts) = (self.whole_files, self.max_attempts);
        (spec.skip_records, spec.backups) = (self.skip_bad_records, !self.no_backups);
        spec.may_be_empty = self.allow_empty;
        self.hadoop.apply(&mut spec)?;
        for pair in self.env {
            let Some((name, value)) = pair.split_once('=') else {
                return Err(Failure::usage(format!("--env takes NAME=VALUE, not {pair}")));
            };
            spec.env.push((name.to_owned(), value.to_owned()));
        }
        spec.key_fields = self.key_fields.unwrap_or(spec.key_fields);
        spec.partition_fields = self.partition_fields.or(spec.partition_fields);
        spec.separator = self.separator.unwrap_or(spec.separator);
        // As in Hadoop, the flag wins over the setting.
        spec.reduces = match reduces_flag.or(spec.reduces) {
            _ if has_no_reduce_phase => Some(0),
            None if !needs_sorting => Some(spec.arranges_keys().into()),
            reduces => reduces,
        };
        Ok((spec, json))
    }
}

impl ItemArgs {
    fn split(self) -> (Items, Vec<PathBuf>, Common) {
        let items = match (self.field, self.matches) {
            (Some(field), _) => Items::Field(field, self.separator),
            (None, Some(pattern)) => Items::Matches(pattern),
            (None, None) if self.lines => Items::Lines,
            (None, None) => Items::Words,
        };
        (items, self.inputs, self.common)
    }
}

impl BuiltIn {
    /// Returns the job, and whether JSON output was requested.
    pub(super) fn spec(self) -> Result<(Spec, bool)> {
        Ok(match self {
            Self::Count(items) => {
                let (items, inputs, common) = items.split();
                common.spec(Code::Count(items), inputs)
            }
            Self::Top { most, items } => {
                let (items, inputs, common) = items.split();
                common.spec(Code::Top(items, most), inputs)
            }
            Self::Sort(args) => {
                let order = Order {
                    field: args.field,
                    separator: args.separator,
                    is_numeric: args.numeric,
                    is_reversed: args.reverse,
                    is_unique: args.unique,
                };
                args.common.spec(Code::Sort(order), args.inputs)
            }
            Self::Grep { pattern, inputs, invert, common } => {
                common.spec(Code::Grep { pattern, is_inverted: invert }, inputs)
            }
        })
    }
}

fn byte(text: &str) -> std::result::Result<u8, String> {
    match text.as_bytes() {
        [byte] => Ok(*byte),
        b"\\t" => Ok(b'\t'),
        _ => Err("expected one ASCII character, or \\t".into()),
    }
}
