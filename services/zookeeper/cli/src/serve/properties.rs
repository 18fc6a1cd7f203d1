//! ZooKeeper's settings: the file in the format of Java's properties, and the JVM's flags `-D`.
//!
//! ZooKeeper turns a key of the file that it does not know into the system property `zookeeper.KEY`.
//! Both sources are therefore one map here, without that prefix. A setting that is written where
//! ZooKeeper does not look is refused: to obey it could open access, and its author expects an effect.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use synod_error::{Context, ErrorMessage, bail};

use super::syntax::{decode, entries, latin1, unescape};
use super::unused_settings::is_tuning;

/// The variables with flags for the JVM, from the start scripts of Debian, Kafka and ZooKeeper, and
/// from Java itself. A later one overrides an earlier one.
const VARIABLES: &str = "JAVA_TOOL_OPTIONS JDK_JAVA_OPTIONS JAVA_OPTS KAFKA_OPTS EXTRA_ARGS \
    SERVER_JVMFLAGS JVMFLAGS _JAVA_OPTIONS";
/// The variable for which ZooKeeper's start script adds the flag.
const NO_AUTOCREATE: (&str, &str) =
    ("ZOO_DATADIR_AUTOCREATE_DISABLE", "-Dzookeeper.datadir.autocreate=false");
/// The files beside `zoo.cfg` from which ZooKeeper's start scripts take flags.
const SCRIPTS: [&str; 3] = ["java.env", "zookeeper-env.sh", "environment"];

/// The starts of the keys that ZooKeeper reads only from the file.
const FILE_KEYS: &str = "dataDir dataLogDir clientPort secureClientPort tickTime maxClientCnxns \
    minSessionTimeout maxSessionTimeout initLimit syncLimit quorumListenOnAllIPs peerType dynamicConfigFile \
    standaloneEnabled reconfigEnabled sslQuorum portUnification server. quorum.auth. metricsProvider.";

/// The starts of the system properties that have no prefix. The file cannot set them.
const UNPREFIXED: [&str; 7] = [
    "jute.maxbuffer",
    "znode.container.",
    "readonlymode.enabled",
    "java.security.auth.login.config",
    "java.net.preferIPv4Stack",
    // Java's own restrictions of TLS are listed so that they are refused, and not skipped.
    "jdk.tls.server.",
    "com.sun.net.ssl.checkRevocation",
];

/// The settings that nobody has taken yet, and the findings so far.
#[derive(Default)]
pub(super) struct Properties {
    pub(super) values: BTreeMap<String, String>,
    pub(super) warnings: Vec<String>,
    pub(super) refusals: Vec<String>,
    /// Mistakes for which ZooKeeper refuses to start. They refuse a server too, but not an import,
    /// which reads a copy of the file.
    pub(super) objections: Vec<String>,
    /// The file of a `reconfig` that ZooKeeper has not committed. It refuses the takeover.
    pub(super) unfinished_reconfig: Option<PathBuf>,
    pub(super) source: Source,
}

/// The machine that a file of settings is for.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Source {
    #[default]
    Own,
    /// The file may be a copy, whose paths belong to another machine.
    Copy,
}

/// The flags that ZooKeeper's JVM would get, given the values of the environment's variables.
pub(super) fn jvm_flags(variable: impl Fn(&str) -> String) -> String {
    let (name, flag) = NO_AUTOCREATE;
    let added = (!variable(name).is_empty()).then(|| flag.to_owned());
    Vec::from_iter(VARIABLES.split_whitespace().map(&variable).chain(added)).join(" ")
}

fn is_file_key(key: &str) -> bool {
    FILE_KEYS.split_whitespace().any(|start| key.starts_with(start))
}

fn is_unprefixed(key: &str) -> bool {
    UNPREFIXED.iter().any(|start| key.starts_with(start))
}

fn is_super_user(key: &str) -> bool {
    key.contains("superUser") || key.contains("superDigest")
}

fn bypasses_acls(key: &str) -> bool {
    key == "skipACL" || is_super_user(key)
}

fn is_member_key(key: &str) -> bool {
    ["server.", "group", "weight"].iter().any(|start| key.starts_with(start))
}

fn read_text(path: &Path) -> Result<String, ErrorMessage> {
    let bytes = synod_cli::input::read_file_or_stdin(path)
        .with_context(|| format!("cannot read {}", path.display()))?;
    if bytes.contains(&0) {
        bail!("the file is no plain text; save it as UTF-8");
    }
    Ok(str::from_utf8(&bytes).map_or_else(|_| latin1(&bytes), Into::into))
}

impl Properties {
    pub(super) fn read(path: &Path, jvm_flags: &str, source: Source) -> Result<Self, ErrorMessage> {
        let mut properties = Self { source, ..Self::default() };
        let others = jvm_flags.split_whitespace().filter(|flag| !properties.take_flag(flag));
        let others = Vec::from_iter(others.map(|flag| flag.split('=').next().unwrap_or(flag)));
        if !others.is_empty() {
            properties
                .warnings
                .push(format!("flags for the JVM have no effect: {}", others.join(" ")));
        }

        properties.parse(&read_text(path)?);
        if let Some(dynamic) = properties.take("dynamicConfigFile") {
            let mut dynamic = PathBuf::from(dynamic);
            // ZooKeeper writes that file beside `zoo.cfg`, so a copy of both has it there too.
            if source == Source::Copy && !dynamic.exists() {
                dynamic = path.with_file_name(dynamic.file_name().unwrap_or_default());
            }
            properties
                .load_members(&dynamic, &path.with_added_extension("dynamic.next"))
                .context("dynamicConfigFile")?;
        }
        SCRIPTS.iter().for_each(|name| properties.check_script(&path.with_file_name(name)));
        Ok(properties)
    }

    /// Adds the servers of the dynamic file. `next` holds those of a `reconfig` that is not committed yet.
    fn load_members(&mut self, path: &Path, next: &Path) -> Result<(), ErrorMessage> {
        let load = |path| {
            let mut file = Self::default();
            file.parse(&read_text(path)?);
            file.refusals.pop().map_or(Ok(file.values), Err)
        };
        if let Some(key) = self.values.keys().find(|key| is_member_key(key)) {
            bail!("{key} must be in that file");
        }
        let mut members = load(path)?;
        if members.remove("version").is_some() {
            self.objections.push("dynamicConfigFile must not contain version".into());
        }
        if let Some(key) = members.keys().find(|key| !is_member_key(key)) {
            bail!("{key} must not be in that file, which lists only servers");
        }

        // A majority of the old servers need not have the writes that the new ones have committed.
        if load(next)
            .is_ok_and(|next| next.keys().filter(|key| is_member_key(key)).ne(members.keys()))
        {
            self.unfinished_reconfig = Some(next.into());
        }
        self.values.extend(members);
        Ok(())
    }

    /// Refuses a script's flags that have not arrived here. They may require a login.
    fn check_script(&mut self, path: &Path) {
        let text = match std::fs::read(path) {
            Err(why) if why.kind() == std::io::ErrorKind::PermissionDenied => {
                return self.refusals.push(format!("cannot read {}: {why}", path.display()));
            }
            bytes => latin1(&bytes.unwrap_or_default()),
        };
        let mut script = Self::default();
        for line in text.lines().filter(|line| !line.trim_start().starts_with('#')) {
            let line = line.replace(['"', '\''], "");
            for (start, _) in line.match_indices("-D") {
                script.take_flag(line[start..].split_whitespace().next().unwrap_or_default());
            }
            let (name, flag) = NO_AUTOCREATE;
            if line.split_once(&format!("{name}=")).is_some_and(|(_, on)| !on.trim().is_empty()) {
                script.take_flag(flag);
            }
        }
        let missing = script
            .values
            .into_keys()
            .filter(|key| !self.values.contains_key(key) && !is_tuning(key));
        let missing = Vec::from_iter(missing).join(" ");
        if !missing.is_empty() {
            let script = path.display();
            self.refusals.push(format!(
                "{script} sets {missing}, but synod runs no script: export its flags as JVMFLAGS"
            ));
        }
    }

    /// Returns whether the flag concerns ZooKeeper.
    fn take_flag(&mut self, flag: &str) -> bool {
        let bare = flag.trim_start_matches(['"', '\'']);
        if bare.starts_with('@') || bare.starts_with("-XX:VMOptionsFile") {
            self.refusals.push(format!("{bare} is not read: export its flags as JVMFLAGS"));
            return true;
        }
        let Some(property) = bare.strip_prefix("-D") else { return false };
        let (name, value) = property.split_once('=').unwrap_or((property, ""));
        let key = match name.strip_prefix("zookeeper.") {
            Some(key) if is_file_key(key) || is_unprefixed(key) => {
                let spelling = if is_file_key(key) {
                    format!("{key} in the file")
                } else {
                    format!("-D{key}")
                };
                self.misplaced(&format!("-D{name}"), key, &spelling);
                return true;
            }
            Some(key) => key,
            None if is_unprefixed(name) => name,
            None => return false,
        };
        // A shell passes the quotes within a variable on to Java, and systemd removes them.
        if flag.contains(['"', '\'']) && bypasses_acls(key) {
            self.refusals.push(format!("-D{name} must have no quotes"));
        }
        self.values.insert(key.into(), value.trim_matches(['"', '\'']).into());
        true
    }

    fn misplaced(&mut self, written: &str, key: &str, spelling: &str) {
        let why = format!("{written} has no effect in ZooKeeper: remove it, or write {spelling}");
        if is_tuning(key) {
            self.warnings.push(why);
        } else {
            self.refusals.push(why);
        }
    }

    pub(super) fn parse(&mut self, text: &str) {
        let unmarked = text.trim_start_matches('\u{feff}');
        for (position, (written, raw)) in entries(unmarked).into_iter().enumerate() {
            let (Some(key), Some(value)) = (unescape(&written), unescape(&raw)) else {
                self.refusals.push(format!("{written} has a malformed escape \\u"));
                continue;
            };
            // Java takes a byte order mark for a part of the first key.
            let is_marked = position == 0 && unmarked != text && unmarked.starts_with(&written);
            if is_marked && bypasses_acls(&key) {
                self.refusals.push(format!("ZooKeeper ignores {key} after a byte order mark"));
            }
            // Java does not decode UTF-8, so it has used another name or another directory.
            let in_java = unescape(&latin1(raw.as_bytes())).unwrap_or_default();
            if in_java != value && (is_super_user(&key) || Path::new(&in_java).exists()) {
                self.refusals.push(format!(
                    "ZooKeeper reads {key} as ISO 8859-1: write letters beyond ASCII as \\uXXXX"
                ));
            }
            self.insert(key, value);
        }
    }

    fn insert(&mut self, key: String, value: String) {
        if let Some(bare) = key.strip_prefix("zookeeper.") {
            return self.misplaced(&key, bare, bare);
        }
        // These limits decide neither access nor durability, and many files have them.
        if key == "jute.maxbuffer" || key.starts_with("znode.container.") {
            self.warnings.push(format!("{key} is obeyed, but ZooKeeper reads it only as -D{key}"));
        } else if is_unprefixed(&key) {
            return self.misplaced(&key, &key, &format!("-D{key} in JVMFLAGS"));
        }
        // ZooKeeper does not take the default then. An empty address is the loopback address.
        if value.is_empty() && is_file_key(&key) {
            self.refusals.push(format!("{key} has no value"));
        }
        self.values.insert(key, value);
    }

    /// Takes a setting. An empty value counts as none.
    pub(super) fn take(&mut self, key: &str) -> Option<String> {
        self.values.remove(key).filter(|value| !value.is_empty())
    }

    /// Takes all settings whose keys start with `prefix`, with the rest of each key.
    pub(super) fn take_all(&mut self, prefix: &str) -> Vec<(String, String)> {
        let taken = self.values.extract_if(.., |key, _| key.starts_with(prefix));
        taken.map(|(key, value)| (key[prefix.len()..].into(), value)).collect()
    }

    pub(super) fn number<T: FromStr>(&mut self, key: &str) -> Option<T> {
        let value = self.take(key)?;
        let decimal = if is_file_key(key) { value.parse().ok() } else { decode(&value) };
        let number = decimal.and_then(|number: i64| number.to_string().parse().ok());
        if number.is_none() {
            self.refusals.push(format!("{key} is {value:?}, and must be a number in its range"));
        }
        number
    }

    pub(super) fn switch(&mut self, key: &str) -> Option<bool> {
        match &*self.take(key)?.to_ascii_lowercase() {
            "true" => Some(true),
            "false" => Some(false),
            other => {
                self.refusals.push(format!("{key} is {other:?}, and must be true or false"));
                None
            }
        }
    }

    pub(super) fn is_on(&mut self, key: &str) -> bool {
        self.switch(key) == Some(true)
    }

    /// Takes a setting that only the word `yes`, in lower case, turns on.
    pub(super) fn is_yes(&mut self, key: &str) -> bool {
        let value = self.take(key).unwrap_or_default();
        if !["yes", "no", "false", ""].contains(&&*value) {
            self.refusals.push(format!("{key} is {value:?}, and must be yes or no"));
        }
        value == "yes"
    }

    pub(super) fn list(&mut self, key: &str) -> Option<Vec<String>> {
        let value = self.take(key)?;
        Some(
            value
                .split(',')
                .map(str::trim)
                .filter(|item| !item.is_empty())
                .map(Into::into)
                .collect(),
        )
    }
}
