//! The arguments of `synod job`, and their conversion to a job specification.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use synod_cli::exit::{Failure, Result};
use synod_error::ErrorMessage;
use synod_mapreduce_runner::{Code, Items, Order, Spec, TableOptions};

use super::hadoop::HadoopArgs;
use super::table_args::{NumberArgs, Selection, TableArgs};

/// The options that all jobs share.
#[derive(Args, Debug)]
pub(crate) struct Common {
    /// Files, folders, patterns or `synod://HOST:PORT/PATH`: plain, gzip, zstd, bzip2, xz or lz4. May be given more than once. `-` or no input reads standard input
    #[arg(long, short, value_name = "FILE|FOLDER|PATTERN", num_args = 1..)]
    input: Vec<PathBuf>,
    /// A new folder for the result [default: standard output]
    #[arg(long, short)]
    output: Option<PathBuf>,
    /// Number of reduce tasks and output files [default: one task per worker; a sort's files are joined into at most ten]
    #[arg(long, alias = "reducers", value_name = "N")]
    reduces: Option<u32>,
    /// Name the files mr-out-00000 and so on, which list in order at any number; none are joined
    #[arg(long, requires = "output")]
    pad_names: bool,
    /// Repeat a task that reads and prints nothing for this long, such as 10m [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = synod_io::duration::parse_nonzero)]
    task_timeout: Option<Duration>,
    /// Number of worker processes; by default one per core
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_024))]
    workers: Option<u32>,
    /// Total memory for sorting [default: 128M per worker]
    #[arg(long, value_name = "SIZE", value_parser = synod_io::size::parse)]
    memory: Option<u64>,
    /// Large files are cut into pieces of this size
    #[arg(long, value_name = "SIZE", value_parser = synod_io::size::parse, default_value = "32M")]
    split: u64,
    /// Print each result as a JSON object; with --output, print the job's status
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct RunArgs {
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
    /// A program that combines a map task's sorted lines into fewer
    #[arg(long, alias = "combiner", value_name = "COMMAND")]
    combine: Option<String>,
    /// Give each file, decompressed, to one map task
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
    /// Number of leading fields that form a map output's key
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
    /// Words that belong to no flag. They are refused with a hint.
    #[arg(hide = true)]
    stray: Vec<String>,
}

#[derive(Subcommand, Debug)]
pub(crate) enum BuiltIn {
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
    /// Give the count, sum, minimum, maximum and mean of a column, for each key
    ///
    /// The sum is exact. The mean is rounded to 15 significant digits. Empty and null values are not counted.
    #[command(after_help = "Example: synod job sum --value amount --by city sales.csv")]
    Sum(SumArgs),
    /// Sort all lines, or the records of a table; the output files continue each other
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
        /// Search only this field of each line; the first is 1
        #[arg(long, short, value_name = "N", value_parser = field, conflicts_with = "column")]
        field: Option<u32>,
        /// Search only this column. It is a name, a number from 1, or a path such as `user.name`.
        /// May be given more than once
        #[arg(long, short, value_name = "COLUMN")]
        column: Vec<String>,
        #[command(flatten)]
        common: Common,
        #[command(flatten)]
        table: TableArgs,
    },
}

#[derive(Args, Debug)]
pub(crate) struct ItemArgs {
    /// The input, as with --input
    inputs: Vec<PathBuf>,
    /// Count this field of each line; the first is 1
    #[arg(long, short, value_name = "N", value_parser = field)]
    field: Option<u32>,
    /// Count this column of CSV or JSON Lines: a name, a number from 1, or a path such as `user.name`. May be given more than once
    #[arg(
        long,
        short,
        visible_alias = "by",
        alias = "key",
        value_name = "COLUMN",
        conflicts_with = "field"
    )]
    column: Vec<String>,
    /// Count whole lines
    #[arg(long, conflicts_with_all = ["field", "column"])]
    lines: bool,
    /// Count the matches of a regular expression, or of its first group
    #[arg(long = "match", value_name = "PATTERN", conflicts_with_all = ["field", "column", "lines"])]
    matches: Option<String>,
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    table: TableArgs,
}

#[derive(Args, Debug)]
pub(crate) struct SumArgs {
    /// The input, as with --input
    inputs: Vec<PathBuf>,
    /// The column of numbers. It is a name, a number from 1, or a path such as `order.total`
    #[arg(long, visible_alias = "column", short_alias = 'c', value_name = "COLUMN")]
    #[arg(required_unless_present = "field")]
    value: Option<String>,
    /// Sum this field of each line; the first is 1
    #[arg(long, short, value_name = "N", value_parser = field, conflicts_with = "value")]
    field: Option<u32>,
    /// Group by this column; repeatable
    #[arg(long, alias = "key", value_name = "COLUMN")]
    by: Vec<String>,
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    table: TableArgs,
    #[command(flatten)]
    numbers: NumberArgs,
}

#[derive(Args, Debug)]
pub(crate) struct SortArgs {
    /// The input, as with --input
    inputs: Vec<PathBuf>,
    /// Sort by this field, then by the whole line. The first field is 1
    #[arg(long, short, value_name = "N", value_parser = field)]
    field: Option<u32>,
    /// Sort by this column. It is a name, a number from 1, or a path such as `user.name`. May be
    /// given more than once. Each output file starts with the header
    #[arg(
        long,
        short,
        visible_alias = "by",
        alias = "key",
        value_name = "COLUMN",
        conflicts_with = "field"
    )]
    column: Vec<String>,
    /// Sort plain lines, even those of a .csv or .tsv file
    #[arg(long)]
    lines: bool,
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
    #[command(flatten)]
    table: TableArgs,
    #[command(flatten)]
    numbers: NumberArgs,
}

impl Common {
    fn spec(self, code: Code, inputs: Vec<PathBuf>) -> (Spec, bool) {
        let mut spec = Spec::new(code, Vec::new(), self.output);
        spec.input_paths = inputs.into_iter().chain(self.input).collect();
        (spec.reduces, spec.workers) = (self.reduces, self.workers);
        (spec.memory_bytes, spec.split_bytes) = (self.memory, self.split);
        spec.pads_names = self.pad_names;
        spec.timeout_ms = self.task_timeout.map(|timeout| timeout.as_millis().max(1) as u64);
        (spec, self.json)
    }

    /// A built-in job. It reads a table if it has `options`.
    fn built_in(
        self,
        code: Code,
        inputs: Vec<PathBuf>,
        table: &TableArgs,
        options: Option<TableOptions>,
    ) -> (Spec, bool) {
        let (mut spec, json) = self.spec(code, inputs);
        spec.json_results = json && spec.output.is_none();
        (spec.table, spec.skip_records) = (options, table.skip_bad_records.unwrap_or(0));
        spec.accepts.clone_from(&table.accept);
        (spec, json)
    }
}

impl RunArgs {
    /// Returns the job, and whether JSON output was requested.
    pub(super) fn spec(self) -> Result<(Spec, bool)> {
        if let Some(built_in) = self.built_in {
            return built_in.spec();
        }
        if let Some(word) = self.stray.first() {
            return Err(Failure::usage(format!(
                "unexpected argument {word:?}: name inputs with -i, and put a program with its \
                 arguments in quotes; nothing was changed"
            )));
        }
        self.hadoop.check()?;
        let Some(map) = self.map else {
            let what = "--map is missing; name a map program, or use `count`, `top`, `sum`, \
                        `sort` or `grep`; nothing was changed";
            return Err(Failure::usage(what));
        };
        if self.common.json && self.common.output.is_none() {
            let what = "--json needs --output when programs make the result; nothing was changed";
            return Err(Failure::usage(what).in_json(true));
        }
        let has_no_reduce_phase = self.reduce.as_deref() == Some("NONE");
        let reduce = self.reduce.filter(|_| !has_no_reduce_phase);
        let needs_sorting = reduce.is_some() || self.combine.is_some();
        let code = Code::Programs { map, combine: self.combine, reduce };
        let (mut spec, json) = self.common.spec(code, Vec::new());
        let (reduces_flag, timeout_flag) = (spec.reduces, spec.timeout_ms);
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
        spec.timeout_ms = timeout_flag.or(spec.timeout_ms);
        spec.reduces = match reduces_flag.or(spec.reduces) {
            _ if has_no_reduce_phase => Some(0),
            None if !needs_sorting => Some(spec.arranges_keys().into()),
            reduces => reduces,
        };
        Ok((spec, json))
    }
}

impl ItemArgs {
    fn spec(self, code: impl FnOnce(Items) -> Code) -> Result<(Spec, bool)> {
        let (items, options) = match (self.table.select(self.field, self.column)?, self.matches) {
            (Selection::Table(options), None) if !self.lines => (Items::Lines, Some(options)),
            (Selection::Table(_), _) => {
                let what =
                    "--lines and --match do not read tables; use --column; nothing was changed";
                return Err(Failure::usage(what));
            }
            (Selection::Text(Some(field), separator), _) => (Items::Field(field, separator), None),
            (Selection::Text(..), Some(pattern)) => (Items::Matches(pattern), None),
            (Selection::Text(..), None) if self.lines => (Items::Lines, None),
            (Selection::Text(..), None) => (Items::Words, None),
        };
        Ok(self.common.built_in(code(items), self.inputs, &self.table, options))
    }
}

impl SumArgs {
    fn spec(self) -> Result<(Spec, bool)> {
        let mut options = self.numbers.apply(match self.field {
            Some(_) => self.table.field_options(self.by)?,
            None => self.table.options(self.by),
        });
        options.summed = self.value.or(self.field.map(|field| field.to_string()));
        Ok(self.common.built_in(Code::Count(Items::Lines), self.inputs, &self.table, Some(options)))
    }
}

impl SortArgs {
    fn spec(self) -> Result<(Spec, bool)> {
        let (field, separator, options) = match self.table.select(self.field, self.column)? {
            Selection::Table(_) if self.lines => {
                return Err(Failure::usage("--lines does not read tables; nothing was changed"));
            }
            Selection::Table(options) => (None, None, Some(self.numbers.apply(options))),
            Selection::Text(..) if self.numbers.is_given() => {
                let what = "--decimal-mark and --missing need --column; nothing was changed";
                return Err(Failure::usage(what));
            }
            Selection::Text(field, separator) => (field, separator, None),
        };
        let (is_numeric, is_reversed, is_unique) = (self.numeric, self.reverse, self.unique);
        let order = Order { field, separator, is_numeric, is_reversed, is_unique };
        let (mut spec, json) =
            self.common.built_in(Code::Sort(order), self.inputs, &self.table, options);
        spec.sorts_lines = self.lines;
        Ok((spec, json))
    }
}

impl BuiltIn {
    /// Returns the job, and whether JSON output was requested.
    pub(super) fn spec(self) -> Result<(Spec, bool)> {
        let json = match &self {
            Self::Count(items) | Self::Top { items, .. } => items.common.json,
            Self::Sum(SumArgs { common, .. })
            | Self::Sort(SortArgs { common, .. })
            | Self::Grep { common, .. } => common.json,
        };
        let job = match self {
            Self::Count(items) => items.spec(Code::Count),
            Self::Top { most, items } => items.spec(|items| Code::Top(items, most)),
            Self::Sum(args) => args.spec(),
            Self::Sort(args) => args.spec(),
            Self::Grep { pattern, inputs, invert, field, column, common, table } => {
                let options = table.select(field, column).and_then(|selection| match selection {
                    Selection::Table(options) => Ok(Some(options)),
                    Selection::Text(Some(field), _) => {
                        table.field_options(vec![field.to_string()]).map(Some)
                    }
                    Selection::Text(None, _) => Ok(None),
                });
                let code = Code::Grep { pattern, is_inverted: invert };
                options.map(|options| common.built_in(code, inputs, &table, options))
            }
        };
        job.and_then(|(spec, prints_json)| check_reduces(&spec).map(|()| (spec, prints_json)))
            .map_err(|failure| failure.in_json(json))
    }
}

/// Refuses a built-in job whose result would be the unmerged, internal records of its maps.
fn check_reduces(spec: &Spec) -> Result<()> {
    // A count that is printed always gets one reduce task.
    let needs_reduce = matches!(spec.code, Code::Sort(_))
        || matches!(spec.code, Code::Count(_)) && spec.output.is_some();
    if needs_reduce && spec.reduces == Some(0) {
        let what = "this job needs a reduce task: leave out --reduces 0; nothing was changed";
        return Err(Failure::usage(what));
    }
    Ok(())
}

fn field(text: &str) -> std::result::Result<u32, ErrorMessage> {
    let number = text.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| "fields are counted from 1; for a name, use --column".into())
}

pub(super) fn byte(text: &str) -> std::result::Result<u8, ErrorMessage> {
    match text.as_bytes() {
        [byte] => Ok(*byte),
        b"\\t" => Ok(b'\t'),
        _ => Err("expected one ASCII character, or \\t".into()),
    }
}
