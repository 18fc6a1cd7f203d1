//! ZooKeeper's settings: the file in the format of Java's properties, and the JVM's flags `-D`.
//!
//! ZooKeeper turns a key of the file that it does not know into the system property `zookeeper.KEY`.
//! Both sources are therefore one map here, without that prefix.

use std::collections::BTreeMap;
use std::path::Path;
use std::str::FromStr;

use super::settings::is_tuning;

/// The files beside `zoo.cfg` from which ZooKeeper's start scripts take flags.
const SCRIPTS: [&str; 3] = ["java.env", "zookeeper-env.sh", "environment"];

/// The system properties of ZooKeeper that have no prefix.
const UNPREFIXED: [&str; 5] = [
    "jute.maxbuffer",
    "readonlymode.enabled",
    "java.security.auth.login.config",
    "znode.container.checkIntervalMs",
    "znode.container.maxNeverUsedIntervalMs",
];

/// The settings that nobody has taken yet, and the findings so far.
#[derive(Default)]
pub(super) struct Properties {
    pub(super) values: BTreeMap<String, String>,
    pub(super) warnings: Vec<String>,
    pub(super) refusals: Vec<String>,
}

impl Properties {
    pub(super) fn read(path: &Path, jvm_flags: &str) -> Result<Self, String> {
        let mut properties = Self::default();
        let others = jvm_flags.split_whitespace().filter(|flag| !properties.take_flag(flag));
        let others = Vec::from_iter(others.map(|flag| flag.split('=').next().unwrap_or(flag)));
        if !others.is_empty() {
            properties
                .warnings
                .push(format!("flags for the JVM have no effect: {}", others.join(" ")));
        }

        properties.load(path)?;
        if let Some(dynamic) = properties.take("dynamicConfigFile") {
            properties
                .load(Path::new(&dynamic))
                .map_err(|why| format!("dynamicConfigFile: {why}"))?;
            properties.take("version");
        }
        SCRIPTS.iter().for_each(|name| properties.check_script(&path.with_file_name(name)));
        Ok(properties)
    }

    /// Refuses a script's flags that have not arrived here. They may require a login.
    fn check_script(&mut self, path: &Path) {
        let (text, mut script) =
            (std::fs::read_to_string(path).unwrap_or_default(), Self::default());
        for line in text.lines().filter(|line| !line.trim_start().starts_with('#')) {
            for (start, _) in line.match_indices("-D") {
                script.take_flag(line[start..].split_whitespace().next().unwrap_or_default());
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

    fn take_flag(&mut self, flag: &str) -> bool {
        let Some((key, value)) = flag.strip_prefix("-D").and_then(|flag| flag.split_once('='))
        else {
            return false;
        };
        let key = key.strip_prefix("zookeeper.").or(UNPREFIXED.contains(&key).then_some(key));
        key.map(|key| self.values.insert(key.into(), value.trim_matches(['"', '\'']).into()))
            .is_some()
    }

    fn load(&mut self, path: &Path) -> Result<(), String> {
        let bytes = synod_cli::input::read_bytes(path)
            .map_err(|failure| failure.what.replace("; nothing was changed", ""))?;
        if bytes.contains(&0) {
            return Err("the file is no plain text; save it as UTF-8".into());
        }
        self.parse(&String::from_utf8_lossy(&bytes));
        Ok(())
    }

    pub(super) fn parse(&mut self, text: &str) {
        let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
        let mut lines = text.split(['\n', '\r']).map(str::trim);
        while let Some(first) = lines.next() {
            if first.is_empty() || first.starts_with(['#', '!']) {
                continue;
            }
            // A backslash at the end continues the line.
            let mut line = first.to_owned();
            while (line.len() - line.trim_end_matches('\\').len()) % 2 == 1 {
                line.pop();
                line += lines.next().unwrap_or_default();
            }

            let (key, rest) = line.split_at(line.find(['=', ':', ' ', '\t']).unwrap_or(line.len()));
            let rest = rest.trim_start();
            let mut letters = rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start().chars();
            // ZooKeeper itself writes `\:` and `\=` when it rewrites the file.
            let value = std::iter::from_fn(|| {
                letters.next().and_then(|c| if c == '\\' { letters.next() } else { Some(c) })
            });
            self.values
                .insert(key.strip_prefix("zookeeper.").unwrap_or(key).into(), value.collect());
        }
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
        // Java's `Integer.decode` reads `jute.maxbuffer`, which people often give in hexadecimal.
        let decimal =
            value.strip_prefix("0x").and_then(|digits| i64::from_str_radix(digits, 16).ok());
        let number = decimal.map_or(value.parse(), |number| number.to_string().parse()).ok();
        if number.is_none() {
            self.refusals.push(format!("{key} is {value:?}, and must be a number in its range"));
        }
        number
    }

    pub(super) fn switch(&mut self, key: &str) -> Option<bool> {
        match &*self.take(key)?.to_ascii_lowercase() {
            "true" | "yes" => Some(true),
            "false" | "no" => Some(false),
            other => {
                self.refusals.push(format!("{key} is {other:?}, and must be true or false"));
                None
            }
        }
    }

    pub(super) fn is_on(&mut self, key: &str) -> bool {
        self.switch(key) == Some(true)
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
