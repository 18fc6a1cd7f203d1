//! Hadoop's `-D` settings. Each is obeyed, has no effect on the result, or is refused by name.

use std::str::FromStr;

use synod_error::{ErrorMessage, bail, message};

use super::keys::KeyPart;
use super::names;
use crate::Spec;

/// Prefixes of the names that belong to Hadoop's jobs. Other names are the user's own.
const NAMESPACES: &[&str] = &[
    "mapreduce.",
    "mapred.",
    "stream.",
    "map.output.",
    "reduce.output.",
    "textinputformat.",
    "key.value.separator.",
    "io.compression.",
    "xmlinput.",
    "aggregate.",
];

/// Settings that are accepted with one value, unless a [`Configuration`](super::Configuration) obeys
/// them. Classes are given without their package.
const FIXED: &[(&[&str], &str)] = &[
    (&["mapreduce.output.fileoutputformat.compress"], "false"),
    (&["mapreduce.output.textoutputformat.separator"], "\t"),
    (&["stream.map.input.field.separator", "stream.reduce.output.field.separator"], "\t"),
    (&["stream.map.input", "stream.map.output"], "text"),
    (&["stream.reduce.input", "stream.reduce.output"], "text"),
    (&["stream.non.zero.exit.is.failure", "stream.map.input.ignoreKey"], "true"),
    (&["stream.recordreader.slowmatch"], "false"),
    (&["mapreduce.input.fileinputformat.input.dir.recursive"], "true"),
    (&["mapreduce.map.failures.maxpercent", "mapreduce.reduce.failures.maxpercent"], "0"),
    (&["mapreduce.job.inputformat.class"], "TextInputFormat"),
    (&["mapreduce.job.outputformat.class"], "TextOutputFormat"),
    (&["mapreduce.map.output.key.class", "mapreduce.map.output.value.class"], "Text"),
    (&["mapreduce.job.output.key.class", "mapreduce.job.output.value.class"], "Text"),
    (&["fs.defaultFS"], "file:///"),
];

/// Settings for scheduling, memory, logging and intermediate data, which do not change the result.
const WITHOUT_EFFECT: &[&str] = &[
    "mapred*.job.name",
    "mapred*.job.priority",
    "mapred*.job.queue*",
    "mapreduce.job.tags",
    "mapreduce.job.acl-*",
    "mapreduce.framework.name",
    "mapreduce.job.maps",
    "mapreduce.jobhistory.*",
    "mapreduce.application.classpath",
    "mapred.job.tracker",
    "mapreduce.jobtracker.address",
    "mapred*.local.dir",
    "mapred*.system.dir",
    "mapred*.temp.dir",
    "mapred*.memory.mb",
    "mapred*.cpu.vcores",
    "mapred*.java.opts",
    "mapred*.log.level",
    "mapred*.jvm.num*tasks",
    "mapred*.slowstart.*",
    "mapred*.shuffle.*",
    "mapred*.buffer.percent",
    "mapred.reduce.parallel.copies",
    "mapreduce.job.running.*.limit",
    "mapreduce.job.counters.*",
    "mapreduce.job.ubertask.*",
    "mapreduce.job.speculative.*",
    "mapreduce.task.io.sort.*",
    "mapreduce.map.sort.spill.percent",
    "mapreduce.fileoutputcommitter.algorithm.version",
    "mapred*.map.output.compress*",
    "mapred.compress.map.output",
    "mapred.create.symlink",
    "stream.tmpdir",
    "stream.jobconf.truncate.limit",
    // The record limits apply only to `slowmatch`.
    "stream.recordreader.maxrec",
    "stream.recordreader.lookahead",
    // Key and value of the reducer's lines are joined with the tab that separated them.
    "stream.num.reduce.output.key.fields",
    // The codec applies only to compressed output.
    "mapreduce.output.fileoutputformat.compress.*",
    "mapred.output.compression.*",
];

impl Spec {
    /// Applies a setting by its Hadoop name, and adds it to the environment of the programs.
    /// Names outside Hadoop's own are only added to the environment.
    ///
    /// # Errors
    /// The value is invalid, or the setting could change the result and is not supported.
    pub fn define(&mut self, name: &str, value: &str) -> Result<(), String> {
        let setting = Setting { name, value };
        if !self.apply(setting)? {
            setting.check_harmless()?;
        }
        self.env.extend(names::variables(name).map(|name| (name, value.to_owned())));
        Ok(())
    }

    /// Returns false if the setting is not one that changes the job.
    pub(super) fn apply(&mut self, setting: Setting<'_>) -> Result<bool, ErrorMessage> {
        match setting.current_name() {
            "mapreduce.job.reduces" => {
                self.reduces = Some(setting.number()?);
            }
            "mapreduce.map.maxattempts" | "mapreduce.reduce.maxattempts" => {
                self.max_attempts = setting.number()?;
            }
            "mapreduce.task.timeout" => {
                self.timeout_ms = Some(setting.number()?).filter(|timeout_ms| *timeout_ms > 0);
            }
            "mapreduce.map.speculative" | "mapreduce.reduce.speculative" => {
                self.backups &= setting.boolean()?;
            }
            "mapreduce.input.fileinputformat.split.maxsize" => {
                self.split_bytes = self.split_bytes.min(setting.number()?);
            }
            "mapreduce.input.fileinputformat.split.minsize" => {
                self.split_bytes = self.split_bytes.max(setting.number()?);
            }
            "fs.local.block.size" => self.split_bytes = setting.number()?,
            "stream.num.map.output.key.fields" => self.key_fields = setting.number()?,
            "stream.map.output.field.separator" => {
                self.separator = setting.byte()?;
                self.keys.reducer_separator.get_or_insert(b'\t');
            }
            "stream.reduce.input.field.separator" => {
                self.keys.reducer_separator = Some(setting.byte()?);
            }
            "mapreduce.map.output.key.field.separator" => {
                self.keys.separator = Some(setting.byte()?);
            }
            "mapreduce.partition.keypartitioner.fields" => {
                self.partition_fields = Some(setting.number()?);
            }
            "mapreduce.partition.keypartitioner.options" => {
                self.keys.partition = setting.key_parts()?;
            }
            "mapreduce.partition.keycomparator.options" => {
                self.keys.order = setting.key_parts()?;
            }
            "mapreduce.map.env" | "mapreduce.reduce.env" if setting.is_only_hadoop_home() => {}
            // The options above take effect by themselves, so the class is only checked.
            "mapreduce.job.partitioner.class" => {
                setting.check_one_of(&["KeyFieldBasedPartitioner", "HashPartitioner"])?;
            }
            "mapreduce.job.output.key.comparator.class" => {
                setting.check_one_of(&["KeyFieldBasedComparator"])?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Whether the job sets how keys are partitioned or ordered, which needs a reduce phase.
    #[must_use]
    pub fn arranges_keys(&self) -> bool {
        self.partition_fields.is_some() || !self.keys.partition.is_empty() || self.keys.has_order()
    }
}

#[derive(Clone, Copy)]
pub(super) struct Setting<'a> {
    /// The name as it was given.
    pub(super) name: &'a str,
    pub(super) value: &'a str,
}

impl<'a> Setting<'a> {
    pub(super) fn current_name(self) -> &'a str {
        names::current(self.name)
    }

    pub(super) fn not_empty(self) -> Result<String, ErrorMessage> {
        if self.value.is_empty() { Err(self.invalid("a text")) } else { Ok(self.value.into()) }
    }

    /// Whether the value is the one that most installations have in `mapred-site.xml`.
    fn is_only_hadoop_home(self) -> bool {
        self.value.starts_with("HADOOP_MAPRED_HOME=") && !self.value.contains(',')
    }

    pub(super) fn invalid(self, expected: &str) -> ErrorMessage {
        message!("{} is {expected}, not {:?}", self.name, self.value)
    }

    pub(super) fn number<T: FromStr>(self) -> Result<T, ErrorMessage> {
        self.value.trim().parse().map_err(|_| self.invalid("a number"))
    }

    pub(super) fn boolean(self) -> Result<bool, ErrorMessage> {
        self.value.trim().to_lowercase().parse().map_err(|_| self.invalid("true or false"))
    }

    pub(super) fn byte(self) -> Result<u8, ErrorMessage> {
        match self.value.as_bytes() {
            [byte] => Ok(*byte),
            _ => Err(self.invalid("one character")),
        }
    }

    fn key_parts(self) -> Result<Vec<KeyPart>, ErrorMessage> {
        let expected = "a list of -n, -r and -kFIELD[.BYTE][,FIELD[.BYTE]][nr]";
        KeyPart::parse_all(self.value).ok_or_else(|| self.invalid(expected))
    }

    fn check_one_of(self, supported: &[&str]) -> Result<(), ErrorMessage> {
        self.choose(&supported.iter().map(|known| (*known, ())).collect::<Vec<_>>())
    }

    /// The meaning of the value. Hadoop's classes match with or without their package.
    pub(super) fn choose<T: Copy>(self, choices: &[(&str, T)]) -> Result<T, ErrorMessage> {
        let Self { name, value } = self;
        let class =
            value.strip_prefix("org.apache.hadoop.").and_then(|rest| rest.rsplit('.').next());
        let choice =
            choices.iter().find(|(known, _)| known.eq_ignore_ascii_case(class.unwrap_or(value)));
        choice.map(|(_, meaning)| *meaning).ok_or_else(|| {
            let supported: Vec<_> = choices.iter().map(|(known, _)| format!("{known:?}")).collect();
            message!("{name}={value} is not supported, only {}", supported.join(" or "))
        })
    }

    pub(super) fn check_harmless(self) -> Result<(), ErrorMessage> {
        let name = self.current_name();
        if let Some((_, value)) = FIXED.iter().find(|(names, _)| names.contains(&name)) {
            return self.check_one_of(&[value]);
        }
        let matches =
            |pattern: &&str| glob::Pattern::new(pattern).is_ok_and(|glob| glob.matches(name));
        let is_hadoops = NAMESPACES.iter().any(|prefix| name.starts_with(prefix));
        if is_hadoops && !WITHOUT_EFFECT.iter().any(matches) {
            bail!(
                "Hadoop's setting {} is not supported, and could change the result; leave it out, \
                 or use -cmdenv if only your programs read it",
                self.name
            );
        }
        Ok(())
    }
}
