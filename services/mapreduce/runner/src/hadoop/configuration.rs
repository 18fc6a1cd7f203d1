//! The settings of a job with Hadoop's flags, gathered from `-conf` files and `-D`.

use std::collections::BTreeMap;
use std::path::Path;

use synod_error::{ErrorMessage, bail};

use super::command::Class;
use super::keys::{KeyPart, Partitioner};
use super::names;
use super::records::Framing;
use super::settings::Setting;
use super::streaming::{Codec, InputFormat, Invocation, Streaming};
use crate::{Code, Spec};

/// Hadoop's default for `mapreduce.task.timeout`.
const TIMEOUT_MS: u64 = 600_000;
const COMPRESS: &str = "mapreduce.output.fileoutputformat.compress";
const CODEC: &str = "mapreduce.output.fileoutputformat.compress.codec";
const COMPARATOR: &str = "mapreduce.job.output.key.comparator.class";
const IGNORE_KEY: &str = "stream.map.input.ignoreKey";
const READER: &str = "stream.recordreader.class";
const READER_BEGIN: &str = "stream.recordreader.begin";
const READER_END: &str = "stream.recordreader.end";

/// Settings that [`Configuration::apply`] or its caller reads by name.
const READ_BY_NAME: &[&str] = &[
    COMPRESS,
    IGNORE_KEY,
    READER,
    READER_BEGIN,
    READER_END,
    "fs.defaultFS",
    "mapreduce.job.cache.archives",
    "mapreduce.job.cache.files",
];

/// Settings that Hadoop Streaming accepts and does not read. Each gets a warning.
const UNREAD_BY_HADOOP: &[&str] =
    &["mapreduce.input.fileinputformat.split.maxsize", "stream.num.reduce.output.fields"];

/// Settings by Hadoop's names. A later value replaces an earlier one, also under a deprecated name.
#[derive(Clone, Debug, Default)]
pub struct Configuration {
    /// The name as it was given and the value, by current name.
    settings: BTreeMap<String, (String, String)>,
    /// Whether a task without output leaves no file, as with `-lazyOutput`.
    pub is_lazy: bool,
}

impl Configuration {
    pub fn set(&mut self, name: &str, value: &str) {
        self.settings.insert(names::current(name).into(), (name.into(), value.into()));
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.setting(name).map(|setting| setting.value)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.settings.values().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Adds the settings of a file in the format of `core-site.xml`.
    pub fn read(&mut self, path: &Path) -> Result<(), String> {
        let invalid = |why: &dyn std::fmt::Display| format!("{}: {why}", path.display());
        let text = std::fs::read_to_string(path).map_err(|error| invalid(&error))?;
        let document = roxmltree::Document::parse(&text).map_err(|error| invalid(&error))?;
        for property in document.root_element().children().filter(roxmltree::Node::is_element) {
            let text_of = |tag: &str| {
                let child = property.children().find(|child| child.has_tag_name(tag));
                child.map_or(property.attribute(tag), |child| child.text())
            };
            match (property.tag_name().name(), text_of("name"), text_of("value")) {
                ("property", Some(name), Some(value)) => self.set(name.trim(), value),
                ("property", Some(_), None) => {}
                (tag, ..) => {
                    return Err(invalid(&format!("<{tag}> is not a property with a name")));
                }
            }
        }
        Ok(())
    }

    /// Gives a job of programs Hadoop's defaults and line format, and then these settings. Returns
    /// warnings about settings that have no effect in Hadoop either.
    /// Errors: a value is invalid, or a setting could change the result and is not supported.
    pub fn apply(&self, spec: &mut Spec, invocation: Invocation) -> Result<Vec<String>, String> {
        let mut streaming = Streaming::new(invocation);
        let mut warnings = Vec::new();
        (spec.timeout_ms, spec.may_be_empty) = (Some(TIMEOUT_MS), true);
        let reduces_flag = spec.reduces;
        for (current, (name, value)) in &self.settings {
            let setting = Setting { name, value };
            if UNREAD_BY_HADOOP.contains(&current.as_str()) {
                warnings.push(format!("{name} has no effect, as in Hadoop Streaming"));
            } else if !READ_BY_NAME.contains(&current.as_str())
                && !streaming.apply(setting)?
                && !spec.apply(setting)?
            {
                setting.check_harmless()?;
            }
            // Tasks get the actual numbers instead of these two.
            if current != "mapreduce.job.reduces" && current != "mapreduce.job.maps" {
                spec.env.extend(names::variables(name).map(|name| (name, value.clone())));
            }
        }
        spec.reduces = reduces_flag.or(spec.reduces).or(Some(1));
        warnings.extend(self.choose_keys(spec, streaming.partitioner));
        self.choose_input(spec, &mut streaming)?;
        self.choose_output(spec, &mut streaming)?;
        spec.streaming = Some(Box::new(streaming));
        Ok(warnings)
    }

    fn setting(&self, name: &str) -> Option<Setting<'_>> {
        self.settings.get(names::current(name)).map(|(name, value)| Setting { name, value })
    }

    /// Drops the key options whose class the job does not name, since Hadoop does not read them.
    fn choose_keys(&self, spec: &mut Spec, partitioner: Partitioner) -> Vec<String> {
        let keys = &mut spec.keys;
        if let Some(fields) = spec.partition_fields.take() {
            keys.partition = KeyPart::parse_all(&format!("-k1,{fields}")).unwrap_or_default();
        }
        let mut warnings = Vec::new();
        if partitioner != Partitioner::KeyFields && !keys.partition.is_empty() {
            keys.partition.clear();
            let flag = "-partitioner org.apache.hadoop.mapred.lib.KeyFieldBasedPartitioner";
            warnings.push(format!("the partitioner options have no effect without {flag}"));
        }
        if self.get(COMPARATOR).is_none() && keys.has_order() {
            keys.order.clear();
            let class = "org.apache.hadoop.mapred.lib.KeyFieldBasedComparator";
            warnings.push(format!(
                "the comparator options have no effect without -D {COMPARATOR}={class}"
            ));
        }
        warnings
    }

    fn choose_input(&self, spec: &mut Spec, streaming: &mut Streaming) -> Result<(), ErrorMessage> {
        if let Some(reader) = self.setting(READER) {
            // The second name is the one in Hadoop's manual.
            reader.choose(&[("StreamXmlRecordReader", ()), ("StreamXmlRecord", ())])?;
            let mark =
                |name: &str| self.setting(name).ok_or(format!("{name} is not set"))?.not_empty();
            streaming.input = InputFormat::Xml;
            streaming.framing = Framing::Between(mark(READER_BEGIN)?, mark(READER_END)?);
        }
        if streaming.input == InputFormat::NLine && streaming.framing != Framing::Lines {
            let what = "textinputformat.record.delimiter is not supported with NLineInputFormat";
            return Err(what.into());
        }
        let Code::Programs { map, combine, reduce } = &mut spec.code else {
            bail!("Hadoop's settings need a job of programs");
        };
        let is_text = streaming.input == InputFormat::Text;
        let ignores_key = self.setting(IGNORE_KEY).map(Setting::boolean).transpose()?;
        streaming.passes_keys = match Class::named(map) {
            None => !ignores_key.unwrap_or(is_text),
            Some(Class::FieldSelection) => !is_text,
            Some(Class::Identity) => true,
            Some(Class::Aggregate) => bail!("{map} is not a mapper"),
        };
        let is_aggregate = reduce.as_deref().and_then(Class::named) == Some(Class::Aggregate);
        match combine.as_deref().map(|command| (command, Class::named(command))) {
            // `aggregate` brings its own combiner.
            Some(_) if is_aggregate => *combine = None,
            Some((_, Some(Class::Identity))) => *combine = None,
            Some((class, Some(_))) => bail!("-combiner {class} is not supported"),
            _ => {}
        }
        let has_offset_keys = Class::named(map) == Some(Class::Identity)
            && matches!(streaming.input, InputFormat::Text | InputFormat::NLine);
        if has_offset_keys && streaming.partitioner == Partitioner::Text {
            streaming.partitioner = Partitioner::Number;
        }
        if has_offset_keys && !spec.keys.has_order() {
            spec.keys.order = KeyPart::parse_all("-n").unwrap_or_default();
        }
        Ok(())
    }

    fn choose_output(
        &self,
        spec: &mut Spec,
        streaming: &mut Streaming,
    ) -> Result<(), ErrorMessage> {
        spec.parts.has_hadoop_names = streaming.invocation == Invocation::Hadoop;
        spec.parts.is_lazy = self.is_lazy;
        if self.setting(COMPRESS).map(Setting::boolean).transpose()? != Some(true) {
            return Ok(());
        }
        if spec.output.is_none() {
            bail!("{COMPRESS} needs -output");
        }
        let codecs = [
            ("DefaultCodec", (Codec::Deflate, ".deflate")),
            ("DeflateCodec", (Codec::Deflate, ".deflate")),
            ("GzipCodec", (Codec::Gzip, ".gz")),
            ("BZip2Codec", (Codec::Bzip2, ".bz2")),
        ];
        let chosen = self.setting(CODEC).map(|setting| setting.choose(&codecs)).transpose()?;
        let (codec, extension) = chosen.unwrap_or(codecs[0].1);
        (streaming.codec, spec.parts.extension) = (Some(codec), extension.into());
        Ok(())
    }
}
