//! The formats of a job that uses Hadoop's flags: its records, its programs' lines, and its output.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};
use synod_error::ErrorMessage;

use super::fields::FieldOptions;
use super::keys::Partitioner;
use super::records::Framing;
use super::settings::Setting;
use crate::input::Mode;
use crate::input::pattern::Subfolders;

pub(super) const MAX_MAPS: u64 = 100_000;

/// The command through which a job with Hadoop's flags was started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Invocation {
    /// `synod job run`: commands may use the shell, and the output files are `mr-out-N`. A line that
    /// the last program prints without a separator is stored without one.
    JobRun,
    /// `hadoop` or `mapred`: commands run without a shell, and files and tasks have Hadoop's names.
    Hadoop,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Streaming {
    pub(crate) invocation: Invocation,
    pub(crate) input: InputFormat,
    pub(crate) framing: Framing,
    /// Whether the mapper gets the key of each input record before its value.
    pub(crate) passes_keys: bool,
    /// Ends the key in a line of `KeyValueTextInputFormat`.
    pub(crate) input_key_end: u8,
    pub(super) lines_per_map: u64,
    /// The wanted number of map tasks, from which the split size is derived.
    pub(super) maps: u64,
    pub(super) min_split_bytes: u64,
    pub(crate) mapper: LineFormat,
    pub(crate) reducer: LineFormat,
    pub(crate) partitioner: Partitioner,
    pub(crate) fields: FieldOptions,
    /// The separator between key and value in the output files.
    pub(crate) output_separator: String,
    pub(crate) codec: Option<Codec>,
    pub(crate) ignores_exit_code: bool,
    /// Whether the subfolders of an input are read. `None` without the setting.
    #[serde(default)]
    is_recursive: Option<bool>,
    /// Whether subfolders that are not read are left out, instead of failing the job.
    #[serde(default)]
    ignores_subfolders: bool,
}

/// The key and value that an input record stands for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum InputFormat {
    /// The record's offset in its file, and the record.
    Text,
    /// Like `Text`, with a fixed number of lines for each map task.
    NLine,
    /// The record, cut at its first separator.
    KeyValue,
    /// The record, and an empty value.
    Xml,
}

/// The format of the lines that a program reads and prints.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct LineFormat {
    pub(crate) input_separator: String,
    pub(crate) output_separator: String,
    pub(crate) key_fields: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Codec {
    Deflate,
    Gzip,
    Bzip2,
}

impl LineFormat {
    fn tabs() -> Self {
        Self { input_separator: "\t".into(), output_separator: "\t".into(), key_fields: 1 }
    }

    /// Cuts a printed line into key and value. A line with too few fields is all key.
    pub(crate) fn split<'a>(&self, line: &'a [u8]) -> (&'a [u8], Option<&'a [u8]>) {
        let separator = self.output_separator.as_bytes();
        let skipped = self.key_fields.saturating_sub(1);
        let end = match separator {
            [byte] => memchr::memchr_iter(*byte, line).nth(skipped),
            _ => memchr::memmem::find_iter(line, separator).nth(skipped),
        };
        end.map_or((line, None), |end| (&line[..end], Some(&line[end + separator.len()..])))
    }
}

impl Streaming {
    /// Hadoop's defaults.
    pub(super) fn new(invocation: Invocation) -> Self {
        Self {
            invocation,
            input: InputFormat::Text,
            framing: Framing::Lines,
            passes_keys: false,
            input_key_end: b'\t',
            lines_per_map: 1,
            maps: 1,
            min_split_bytes: 1,
            mapper: LineFormat::tabs(),
            reducer: LineFormat::tabs(),
            partitioner: Partitioner::Text,
            fields: FieldOptions::default(),
            output_separator: "\t".into(),
            codec: None,
            ignores_exit_code: false,
            is_recursive: None,
            ignores_subfolders: false,
        }
    }

    /// Without either setting Hadoop fails at a subfolder, so reading it changes no result of Hadoop's.
    pub(crate) fn subfolders(&self) -> Subfolders {
        match (self.is_recursive, self.ignores_subfolders) {
            (Some(true), _) | (None, false) => Subfolders::Read,
            (_, true) => Subfolders::Skip,
            (Some(false), false) => Subfolders::Refuse,
        }
    }

    /// The form in which a map task reads its files. A file is not split if records are not lines,
    /// or if the offsets of its lines are needed.
    pub(crate) fn mode(&self) -> Mode {
        let needs_offsets = self.input == InputFormat::Text && self.passes_keys;
        match needs_offsets || self.framing != Framing::Lines {
            true => Mode::WholeFiles,
            false => Mode::HadoopLines,
        }
    }

    /// Applies a setting that does not depend on others. Returns false for any other setting.
    pub(super) fn apply(&mut self, setting: Setting<'_>) -> Result<bool, ErrorMessage> {
        let text = || setting.value.to_owned();
        match setting.current_name() {
            "mapreduce.job.inputformat.class" => {
                self.input = setting.choose(&[
                    ("TextInputFormat", InputFormat::Text),
                    ("KeyValueTextInputFormat", InputFormat::KeyValue),
                    ("NLineInputFormat", InputFormat::NLine),
                ])?;
            }
            "textinputformat.record.delimiter" => {
                self.framing = Framing::Delimited(setting.not_empty()?);
            }
            "mapreduce.input.keyvaluelinerecordreader.key.value.separator" => {
                self.input_key_end = setting.byte()?;
            }
            "mapreduce.input.lineinputformat.linespermap" => {
                self.lines_per_map = setting.number::<NonZeroU64>()?.get();
            }
            "mapreduce.input.fileinputformat.input.dir.recursive" => {
                self.is_recursive = Some(setting.boolean()?);
            }
            "mapreduce.input.fileinputformat.input.dir.nonrecursive.ignore.subdirs" => {
                self.ignores_subfolders = setting.boolean()?;
            }
            "mapreduce.job.maps" => self.maps = setting.number::<u64>()?.clamp(1, MAX_MAPS),
            "mapreduce.input.fileinputformat.split.minsize" => {
                self.min_split_bytes = setting.number::<u64>()?.max(1);
            }
            "stream.map.input.field.separator" => self.mapper.input_separator = text(),
            "stream.reduce.input.field.separator" => self.reducer.input_separator = text(),
            "stream.map.output.field.separator" => {
                self.mapper.output_separator = setting.not_empty()?;
            }
            "stream.reduce.output.field.separator" => {
                self.reducer.output_separator = setting.not_empty()?;
            }
            "stream.num.map.output.key.fields" => self.mapper.key_fields = setting.number()?,
            "stream.num.reduce.output.key.fields" => self.reducer.key_fields = setting.number()?,
            "mapreduce.output.textoutputformat.separator" => self.output_separator = text(),
            "stream.non.zero.exit.is.failure" => self.ignores_exit_code = !setting.boolean()?,
            "mapreduce.job.partitioner.class" => {
                self.partitioner = setting.choose(&[
                    ("KeyFieldBasedPartitioner", Partitioner::KeyFields),
                    ("HashPartitioner", Partitioner::Text),
                ])?;
            }
            _ => return self.fields.apply(setting),
        }
        Ok(true)
    }
}
