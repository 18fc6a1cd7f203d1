//! Reads `app.toml`. Every error names the file and the line.

mod include;

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use synod_cli::exit;
use synod_error::{ErrorMessage, message};
use synod_io::duration;
use synod_tasks_client::api::Update;
use synod_tasks_core::{UpdateSettings, check_name};
use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue, ValueDeserializer};

use self::include::Sources;
use crate::definition::{self, Definition, Program, RESTART_POLICIES, milliseconds};
use crate::files::FileSpec;

const KEYS: [&str; 34] = [
    "include",
    "name",
    "command",
    "instances",
    "cpus",
    "mem",
    "disk",
    "ports",
    "port",
    "proxy_protocol",
    "restart",
    "replace_after",
    "schedule",
    "time_zone",
    "time_limit",
    "role",
    "on",
    "env",
    "secrets",
    "secret_files",
    "identity",
    "volume",
    "user",
    "files",
    "grace",
    "stop_signal",
    "health_command",
    "health_http",
    "health_tcp",
    "health_interval",
    "health_timeout",
    "health_failures",
    "health_successes",
    "update",
];
const UPDATE_KEYS: [&str; 5] = ["parallel", "max_unavailable", "min_healthy", "deadline", "unlist"];
/// Keys of Nomad, Marathon and Kubernetes, each with the key that has the same purpose here.
const SYNONYMS: [(&str, &str); 21] = [
    ("cron", "schedule"),
    ("periodic", "schedule"),
    ("timezone", "time_zone"),
    ("ephemeral_disk", "volume"),
    ("failurethreshold", "health_failures"),
    ("successthreshold", "health_successes"),
    ("id", "name"),
    ("cmd", "command"),
    ("args", "command"),
    ("count", "instances"),
    ("replicas", "instances"),
    ("memory", "mem"),
    ("constraints", "on"),
    ("environment", "env"),
    ("artifact", "files"),
    ("uris", "files"),
    ("kill_signal", "stop_signal"),
    ("kill_timeout", "grace"),
    ("max_parallel", "parallel"),
    ("healthy_deadline", "deadline"),
    ("shutdown_delay", "unlist"),
];
/// The Jaro-Winkler similarity from which a known key is suggested.
const SIMILAR: f64 = 0.8;
const DAY: Duration = Duration::from_secs(86_400);

#[derive(Debug)]
pub(crate) struct AppFile {
    pub(crate) path: PathBuf,
    pub(crate) name: String,
    pub(crate) program: Program,
    pub(crate) definition: Definition,
    pub(crate) update: Update,
}

struct Mistake {
    /// The byte offset of the error; `None` if something is missing.
    offset: Option<usize>,
    what: String,
}

impl Mistake {
    fn about_ports(self) -> Self {
        Self { what: format!("{}; for a fixed port, write port = 8080", self.what), ..self }
    }
}

type Result<T> = std::result::Result<T, Mistake>;

impl AppFile {
    pub(crate) fn read(path: &Path) -> exit::Result<Self> {
        let sources = Sources::read(path)?;
        Self::parse(path, &sources).map_err(|mistake| sources.refuse(path, &mistake))
    }

    fn parse(path: &Path, sources: &Sources) -> Result<Self> {
        let table = sources.merged()?;
        let (mut name, mut program, mut update) = (None, None, Update::default());
        let mut app = Definition::default();
        for entry in entries(&table) {
            match entry.key() {
                "name" => name = Some(entry.parsed(app_name)?),
                "command" => program = Some(entry.program()?),
                "instances" => app.instances = entry.count(1..=10_000)?,
                "cpus" => app.cpus = entry.parsed(definition::cores)?,
                "mem" => app.mem = entry.parsed(definition::mebibytes)?,
                "disk" => app.disk = Some(entry.parsed(definition::mebibytes)?),
                "ports" => app.ports = entry.count(0..=64).map_err(Mistake::about_ports)?,
                "port" => app.port = Some(entry.count(1..=u16::MAX.into())? as u16),
                "proxy_protocol" => app.proxy_protocol = entry.parsed(flag)?,
                "replace_after" => app.replace_after = Some(entry.parsed(up_to_a_day)?),
                "schedule" => app.schedule = Some(entry.string()?),
                "time_zone" => app.time_zone = Some(entry.string()?),
                "time_limit" => {
                    app.time_limit = Some(entry.parsed(|text| Ok(duration::parse_nonzero(text)?))?);
                }
                "secrets" => app.secrets = entry.pairs(label)?,
                "secret_files" => app.secret_files = entry.pairs(label)?,
                "identity" => app.identity = Some(entry.parsed(label)?),
                "volume" => app.volume = Some(entry.volume()?),
                "restart" => app.restart = Some(entry.parsed(restart_policy)?),
                "role" => app.role = entry.parsed(label)?,
                "on" => app.on = entry.pairs(label)?,
                "env" => app.env = entry.pairs(|text| Ok(text.into()))?,
                "user" => app.user = Some(entry.parsed(label)?),
                "files" => app.files = entry.files(sources)?,
                "grace" => app.grace = entry.parsed(up_to_a_day)?,
                "stop_signal" => app.stop_signal = Some(entry.parsed(definition::stop_signal)?),
                "health_command" => app.health_command = Some(entry.string()?),
                "health_http" => app.health_http = Some(entry.parsed(url_path)?),
                "health_tcp" => app.health_tcp = entry.parsed(flag)?,
                "health_timeout" => app.health_timeout = Some(entry.parsed(interval)?),
                "health_failures" => app.health_failures = Some(entry.count(0..=1_000_000)?),
                "health_successes" => app.health_successes = Some(entry.count(1..=1_000)?),
                "health_interval" => app.health_interval = entry.parsed(interval)?,
                "update" => update = entry.update()?,
                _ => return Err(entry.unknown(&KEYS)),
            }
            if app.health_command.is_some() && app.health_http.is_some() {
                return Err(entry.mistake("an app has health_command or health_http, not both"));
            }
            if app.health_tcp && (app.health_command.is_some() || app.health_http.is_some()) {
                return Err(entry.mistake("an app has health_tcp or another check, not both"));
            }
        }
        let missing = |line| Mistake { offset: None, what: format!("add a line such as {line}") };
        Ok(Self {
            path: path.into(),
            name: name.ok_or_else(|| missing(r#"name = "web""#))?,
            program: program.ok_or_else(|| missing(r#"command = ["./server", "--verbose"]"#))?,
            definition: app,
            update,
        })
    }
}

struct Entry<'a> {
    key: &'a Spanned<DeString<'a>>,
    value: &'a Spanned<DeValue<'a>>,
}

/// The entries of a table, in the order of the file.
fn entries<'a>(table: &'a DeTable<'a>) -> Vec<Entry<'a>> {
    let mut entries: Vec<_> = table.iter().map(|(key, value)| Entry { key, value }).collect();
    entries.sort_by_key(|entry| entry.key.span().start);
    entries
}

impl<'a> Entry<'a> {
    fn key(&self) -> &str {
        self.key.get_ref()
    }

    fn mistake(&self, what: impl Display) -> Mistake {
        let what = format!("{}: {what}", self.key().escape_debug());
        Mistake { offset: Some(self.value.span().start), what }
    }

    fn unknown(&self, known: &[&str]) -> Mistake {
        let key = self.key().to_lowercase();
        let synonym = SYNONYMS.iter().find(|(other, own)| *other == key && known.contains(own));
        let scores = known.iter().map(|own| (strsim::jaro_winkler(&key, own), *own));
        let closest =
            scores.filter(|(score, _)| *score >= SIMILAR).max_by(|a, b| a.0.total_cmp(&b.0));
        let advice = match synonym.map(|(_, own)| *own).or(closest.map(|(_, own)| own)) {
            _ if KEYS.contains(&self.key()) => "move it above the first [table]".into(),
            _ if UPDATE_KEYS.contains(&self.key()) => "move it below [update]".into(),
            _ if key == "timeout" => "begin the command with `timeout 1h` to limit a run".into(),
            Some(own) => format!("did you mean `{own}`?"),
            None => format!("the keys are {}", known.join(", ")),
        };
        let what = format!("unknown key `{}`; {advice}", self.key().escape_debug());
        Mistake { offset: Some(self.key.span().start), what }
    }

    fn string(&self) -> Result<String> {
        let text = self.value.get_ref().as_str().filter(|text| !text.trim().is_empty());
        text.map(str::to_owned).ok_or_else(|| self.mistake("expected a string that is not empty"))
    }

    /// Parses a string, a number or a boolean like the text after a flag.
    fn parsed<T>(&self, parse: impl Fn(&str) -> std::result::Result<T, ErrorMessage>) -> Result<T> {
        let text = match self.value.get_ref() {
            DeValue::String(text) if text.contains('\0') => Err("a value cannot have NUL".into()),
            DeValue::String(text) => Ok(text.to_string()),
            DeValue::Integer(number) => Ok(number.to_string()),
            DeValue::Float(number) => Ok(number.to_string()),
            DeValue::Boolean(flag) => Ok(flag.to_string()),
            other => Err(message!("expected a string or a number, not this {}", other.type_str())),
        };
        text.and_then(|text| parse(&text)).map_err(|why| self.mistake(why))
    }

    fn count(&self, range: RangeInclusive<u32>) -> Result<u32> {
        let count = self.parsed(|text| Ok(text.parse().ok())).ok().flatten();
        count.filter(|count| range.contains(count)).ok_or_else(|| {
            self.mistake(format!("expected a count from {} to {}", range.start(), range.end()))
        })
    }

    fn volume(&self) -> Result<String> {
        // `volume = true` must not make a folder of that name.
        self.string().and_then(|_| self.parsed(definition::volume))
    }

    fn table(&self) -> Result<Vec<Entry<'a>>> {
        let example =
            || format!("expected a table, such as {} = {{ KEY = \"VALUE\" }}", self.key());
        self.value.get_ref().as_table().map(entries).ok_or_else(|| self.mistake(example()))
    }

    /// The entries of a table, sorted, so that reordering the file changes nothing.
    fn pairs(
        &self,
        parse: fn(&str) -> std::result::Result<String, ErrorMessage>,
    ) -> Result<Vec<(String, String)>> {
        let pair = |entry: Entry<'_>| {
            let key = entry.key();
            // In TOML, a line that is appended to a file belongs to the file's last table.
            let table = self.key();
            if table != "on" && KEYS.contains(&key) && entry.key.span().len() == key.len() {
                return Err(entry.mistake(format!(
                    "move this setting above [{table}], or put its name in quotes if it is a variable"
                )));
            }
            check_name("a key", key).map_err(|why| entry.mistake(why))?;
            if key.contains('=') {
                return Err(entry.mistake("a key cannot have ="));
            }
            Ok((key.to_owned(), entry.parsed(parse)?))
        };
        let mut pairs = self.table()?.into_iter().map(pair).collect::<Result<Vec<_>>>()?;
        pairs.sort();
        Ok(pairs)
    }

    fn program(&self) -> Result<Program> {
        match self.value.get_ref() {
            DeValue::String(_) => self.string().map(Program::Shell),
            DeValue::Array(words) if !words.is_empty() => {
                let word = |value| Entry { key: self.key, value }.parsed(|text| Ok(text.into()));
                words.iter().map(word).collect::<Result<_>>().map(Program::Arguments)
            }
            _ => Err(self.mistake(r#"expected ["PROGRAM", "ARGUMENT"], or a string for a shell"#)),
        }
    }

    fn files(&self, sources: &Sources) -> Result<Vec<FileSpec>> {
        let files = self.value.get_ref().as_array();
        let files = files.ok_or_else(|| self.mistake(r#"expected a list, such as ["app.jar"]"#))?;
        let file = |value: &'a Spanned<DeValue<'a>>| {
            let mut spec = FileSpec::deserialize(ValueDeserializer::from(value.clone()))
                .map_err(|error| Entry { key: self.key, value }.mistake(error.message()))?;
            spec.origin = format!("{}: files: ", sources.locate(value.span().start));
            spec.folder = sources.folder(value.span().start).into();
            Ok(spec)
        };
        files.iter().map(file).collect()
    }

    fn update(&self) -> Result<Update> {
        let mut update = Update::default();
        for entry in self.table()? {
            let time_ms = || entry.parsed(up_to_a_day).map(milliseconds);
            match entry.key() {
                "parallel" => update.parallel = Some(entry.count(1..=10_000)?),
                "max_unavailable" => update.max_unavailable = Some(entry.count(0..=10_000)?),
                "min_healthy" => update.min_healthy_ms = Some(time_ms()?),
                "deadline" => update.deadline_ms = Some(time_ms()?),
                "unlist" => update.unlist_ms = Some(time_ms()?),
                _ => return Err(entry.unknown(&UPDATE_KEYS)),
            }
        }
        let deadline_ms = update.deadline_ms.unwrap_or(UpdateSettings::default().deadline_ms);
        if deadline_ms <= update.min_healthy_ms.unwrap_or(0) {
            return Err(self.mistake("deadline must be longer than min_healthy"));
        }
        Ok(update)
    }
}

fn app_name(text: &str) -> std::result::Result<String, ErrorMessage> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
    let is_valid = (1..=63).contains(&text.len()) && text.chars().all(is_allowed);
    is_valid.then(|| text.into()).ok_or_else(|| "expected 1 to 63 letters, digits, - and _".into())
}

fn label(text: &str) -> std::result::Result<String, ErrorMessage> {
    check_name("the value", text)?;
    Ok(text.into())
}

fn restart_policy(text: &str) -> std::result::Result<String, ErrorMessage> {
    let policy = RESTART_POLICIES.contains(&text).then(|| text.into());
    policy.ok_or_else(|| message!("expected one of {}", RESTART_POLICIES.join(", ")))
}

fn flag(text: &str) -> std::result::Result<bool, ErrorMessage> {
    text.parse().map_err(|_| "expected true or false".into())
}

fn url_path(text: &str) -> std::result::Result<String, ErrorMessage> {
    let is_valid = text.starts_with('/') && text.bytes().all(|byte| byte.is_ascii_graphic());
    is_valid.then(|| text.into()).ok_or_else(|| r#"expected a path, such as "/health""#.into())
}

fn up_to_a_day(text: &str) -> std::result::Result<Duration, ErrorMessage> {
    let duration = duration::parse(text)?;
    (duration <= DAY).then_some(duration).ok_or_else(|| "the maximum is 24h".into())
}

fn interval(text: &str) -> std::result::Result<Duration, ErrorMessage> {
    duration::parse_nonzero(text)?;
    up_to_a_day(text)
}
