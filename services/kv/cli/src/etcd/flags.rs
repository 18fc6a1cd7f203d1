//! Reads etcd's flags from arguments, variables or a file, and collects all that is wrong with them.
//!
//! `table` lists the supported flags, and `file` reads `--config-file`.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_cluster::config::is_host_and_port;
use synod_engine::SmallMap;
use synod_error::{ErrorMessage, message};

pub(super) use table::help;
use table::{Flag, GATES, Support, Syntax};

mod file;
mod table;

const URLS: &str = "a list of http://HOST:PORT or https://HOST:PORT";
const NUMBER: &str = "a whole number";
const DURATION: &str = "a duration such as 30m";

/// The flags that are not obeyed, but that a first start checks or reads etcd's files by.
const CHECKED: [&str; 4] =
    ["wal-dir", "v2-deprecation", "enable-lease-checkpoint", "enable-lease-checkpoint-persist"];

#[derive(Debug, Default)]
pub(super) struct Flags {
    /// Each flag by its name, with the way in which it was given, and its value.
    values: SmallMap<String, (String, String)>,
    refusals: Vec<String>,
    warnings: Vec<String>,
}

/// A URL of a listener or a member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Url {
    pub(super) is_https: bool,
    /// `host:port`
    pub(super) address: String,
}

impl Url {
    /// Parses the URL of a member.
    pub(super) fn parse(text: &str) -> Option<Self> {
        Self::parse_listener(text).filter(|url| is_host_and_port(&url.address))
    }

    /// Like [`parse`](Self::parse), and accepts port 0, with which the system chooses a port.
    fn parse_listener(text: &str) -> Option<Self> {
        let (scheme, address) = text.trim().split_once("://")?;
        let (host, port) = address.rsplit_once(':')?;
        let is_valid =
            ["http", "https"].contains(&scheme) && !host.is_empty() && port.parse::<u16>().is_ok();
        is_valid.then(|| Self { is_https: scheme == "https", address: address.into() })
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.is_https { "https" } else { "http" }, self.address)
    }
}

/// A flag as it was given, before its value is checked.
struct Given {
    flag: Flag,
    source: String,
    value: String,
}

impl Flags {
    /// Parses arguments as Go's package `flag` does, and the variables that begin with `ETCD_`. Call
    /// [`verdict`](Self::verdict) before acting on the result.
    pub(super) fn parse(
        args: &[String],
        variables: impl Iterator<Item = (String, String)>,
    ) -> Self {
        let mut flags = Self::default();
        let arguments = flags.read_arguments(args);
        let variables = flags.read_variables(variables);
        let is_file = |given: &&Given| given.flag.name == "config-file" && !given.value.is_empty();

        // As in etcd, a file replaces all other settings. Debian's unit sets two in any case.
        if let Some(file) = variables.iter().chain(&arguments).rfind(is_file) {
            for Given { source, .. } in
                arguments.iter().chain(&variables).filter(|given| !is_file(given))
            {
                flags.warn(format!("{source} is ignored, as by etcd: {} is set", file.source));
            }
            flags.store(file.flag.name, file.source.clone(), file.value.clone());
            flags.check(|flags| flags.read_file(&file.value));
            return flags;
        }

        for variable in &variables {
            if let Some(argument) =
                arguments.iter().find(|other| other.flag.name == variable.flag.name)
            {
                let both = format!("both {} and {}", variable.source, argument.source);
                flags.refuse(format!("{both} are set; remove one"));
            }
        }
        for Given { flag, source, value } in arguments.into_iter().chain(variables) {
            flags.set(flag, source, &value);
        }
        flags
    }

    fn read_arguments(&mut self, args: &[String]) -> Vec<Given> {
        let mut given = Vec::<Given>::new();
        let mut args = args.iter().peekable();
        while let Some(arg) = args.next() {
            let Some(text) = arg.strip_prefix("--").or(arg.strip_prefix('-')) else {
                self.refuse(format!("{arg:?} is not a flag"));
                continue;
            };
            let (name, value) =
                text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
            let Some(flag) = table::find(name) else {
                self.refuse(format!("--{name} is not a flag of etcd"));
                // The flag's value is not reported as a second error.
                args.next_if(|next| value.is_none() && !next.starts_with('-'));
                continue;
            };

            let is_switch = flag.syntax == Syntax::Switch;
            let next = || if is_switch { Some("true") } else { args.next().map(String::as_str) };
            let Some(value) = value.or_else(next) else {
                self.refuse(format!("--{name} needs a value"));
                continue;
            };
            // An unset shell variable must not turn a switch such as `--client-cert-auth=$AUTH` off.
            match flag.syntax {
                _ if !value.is_empty() => {}
                Syntax::Switch => self.refuse(format!("--{name}= needs true or false")),
                Syntax::Number | Syntax::Integer | Syntax::Duration => {
                    self.refuse(format!("--{name} needs a value"));
                }
                _ => {}
            }
            // The last of a repeated flag counts.
            given.retain(|earlier| earlier.flag.name != flag.name);
            given.push(Given { flag, source: format!("--{name}"), value: value.into() });
        }
        given
    }

    fn read_variables(&mut self, variables: impl Iterator<Item = (String, String)>) -> Vec<Given> {
        let mut given = Vec::new();
        for (source, value) in variables {
            // A shell keeps the line ends of an environment file that was saved on Windows.
            let value = value.trim_end_matches('\r');
            let Some(name) = source.strip_prefix("ETCD_").filter(|_| !value.is_empty()) else {
                continue;
            };
            match table::find(&name.to_lowercase().replace('_', "-")) {
                Some(_) if name.contains(|letter: char| letter.is_lowercase() || letter == '-') => {
                    let spelling = source.to_uppercase().replace('-', "_");
                    self.refuse(format!(
                        "{source} has no effect in etcd: remove it, or write {spelling}"
                    ));
                }
                Some(flag) => given.push(Given { flag, source, value: value.into() }),
                // Containers have such variables for other purposes, such as ETCD_CLIENT_PORT.
                None => self.warn(format!("{source} is ignored: etcd has no such flag")),
            }
        }
        given
    }

    /// Checks a value, and keeps it if the flag is obeyed. An empty value stands for the default.
    fn set(&mut self, flag: Flag, source: String, value: &str) {
        if value.is_empty() {
            return;
        }
        let value = match normalize(flag.syntax, value) {
            Ok(value) => value,
            Err(expected) => return self.refuse(invalid(&source, value, expected)),
        };
        let is_duration =
            flag.syntax == Syntax::Duration || flag.name == "auto-compaction-retention";
        if is_duration && !has_units_of_go(value) {
            self.refuse(invalid(&source, value, "a duration in h, m, s, ms, us or ns"));
        }
        if CHECKED.contains(&flag.name) {
            self.store(flag.name, source.clone(), value.into());
        }
        match flag.support {
            Support::Obeyed => self.store(flag.name, source, value.into()),
            Support::IgnoredUnless(usual, _) | Support::Only(usual, _) if value == usual => {}
            Support::Ignored(why) | Support::IgnoredUnless(_, why) => {
                self.warn(format!("{source} is ignored: {why}"));
            }
            Support::Only(_, why) => {
                self.refuse(format!("{source}={value} is not supported: {why}"));
            }
            Support::Refused(why) => self.refuse(format!("{source} is not supported: {why}")),
        }
    }

    fn store(&mut self, name: &str, source: String, value: String) {
        self.values.insert(name.into(), (source, value));
    }

    pub(super) fn refuse(&mut self, why: String) {
        self.refusals.push(why);
    }

    /// Adds a warning, which is logged once the log has started.
    pub(super) fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    pub(super) fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Runs `read`. If it fails, the reason joins the refusals, and the default is returned.
    pub(super) fn check<T: Default>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, ErrorMessage>,
    ) -> T {
        read(self).map_err(|why| self.refuse(why.into())).unwrap_or_default()
    }

    /// Fails with all refusals in one message.
    pub(super) fn verdict(&self) -> Result<(), ErrorMessage> {
        match &self.refusals[..] {
            [] => Ok(()),
            [only] => Err(ErrorMessage::new(only)),
            all => Err(message!("{} settings are refused:\n  {}", all.len(), all.join("\n  "))),
        }
    }

    /// The value of a flag, unless it is absent or empty.
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|(_, value)| &**value)
    }

    /// The way in which a flag was given, for messages.
    pub(super) fn source(&self, name: &str) -> String {
        self.values.get(name).map_or_else(|| format!("--{name}"), |(source, _)| source.clone())
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        self.text(name) == Some("true")
    }

    /// The entries of `--feature-gates`. The last of a repeated gate counts.
    pub(super) fn gates(&self) -> SmallMap<String, bool> {
        let pairs = items(self.text("feature-gates").unwrap_or_default());
        let pairs = pairs.filter_map(|gate| gate.split_once('='));
        pairs.map(|(name, on)| (name.trim().into(), boolean(on.trim()) == Some("true"))).collect()
    }

    /// The items of a list with commas.
    pub(super) fn list(&self, name: &str) -> Vec<String> {
        items(self.text(name).unwrap_or_default()).map(String::from).collect()
    }

    pub(super) fn number(&self, name: &str) -> Result<Option<u64>, ErrorMessage> {
        self.parsed(name, NUMBER, |text| text.parse().ok())
    }

    pub(super) fn integer(&self, name: &str) -> Result<Option<i64>, ErrorMessage> {
        self.parsed(name, NUMBER, |text| text.parse().ok())
    }

    pub(super) fn duration(&self, name: &str) -> Result<Option<Duration>, ErrorMessage> {
        self.parsed(name, DURATION, |text| synod_io::duration::parse(text).ok())
    }

    pub(super) fn urls(&self, name: &str) -> Result<Option<Vec<Url>>, ErrorMessage> {
        self.parsed(name, URLS, urls)
    }

    fn parsed<T>(
        &self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, ErrorMessage> {
        self.text(name)
            .map(|text| parse(text).ok_or_else(|| self.invalid(name, expected)))
            .transpose()
    }

    /// The error for a flag whose value is not as `expected`.
    pub(super) fn invalid(&self, name: &str, expected: &str) -> ErrorMessage {
        invalid(&self.source(name), self.text(name).unwrap_or_default(), expected).into()
    }
}

fn invalid(source: &str, value: &str, expected: impl fmt::Display) -> String {
    format!("{source} is {value:?}, and must be {expected}")
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn urls(list: &str) -> Option<Vec<Url>> {
    list.split(',').map(Url::parse_listener).collect()
}

fn has_units_of_go(duration: &str) -> bool {
    let mut units = duration.split(|letter: char| letter.is_ascii_digit() || letter == '.');
    units.all(|unit| ["", "h", "m", "s", "ms", "us", "µs", "ns"].contains(&unit))
}

/// The spellings of booleans that Go accepts, reduced to two.
fn boolean(text: &str) -> Option<&'static str> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some("true"),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some("false"),
        _ => None,
    }
}

/// Returns a valid value in its usual spelling. The error names the expected form.
fn normalize(syntax: Syntax, value: &str) -> Result<&str, ErrorMessage> {
    let is_gate = |gate: &str| {
        let pair = gate.split_once('=');
        pair.is_some_and(|(name, on)| GATES.contains(&name.trim()) && boolean(on.trim()).is_some())
    };
    let (is_valid, expected) = match syntax {
        Syntax::Switch => return boolean(value).ok_or_else(|| "true or false".into()),
        Syntax::Text => return Ok(value),
        Syntax::Number => (value.parse::<u64>().is_ok(), NUMBER.into()),
        Syntax::Integer => (value.parse::<i64>().is_ok(), NUMBER.into()),
        Syntax::Duration => (synod_io::duration::parse(value).is_ok(), DURATION.into()),
        Syntax::Urls => (urls(value).is_some(), URLS.into()),
        Syntax::OneOf(values) => {
            (values.contains(&value), message!("one of {}", values.join(", ")))
        }
        Syntax::Gates => (
            items(value).all(is_gate),
            message!("a list of GATE=BOOLEAN with {}", GATES.join(", ")),
        ),
    };
    if is_valid { Ok(value) } else { Err(expected) }
}
