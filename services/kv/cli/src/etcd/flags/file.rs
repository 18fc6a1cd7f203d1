//! Reads the YAML of `--config-file` as flags. Most keys are the names of their flags.

use std::fs::File;
use std::io::Read;

use synod_error::{ErrorMessage, message};
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;
use yaml_rust2::{Yaml, YamlLoader};

use super::Flags;
use super::table::{self, Syntax};

const MAX_BYTES: u64 = 1 << 20;

/// YAML's key that includes another map. Skipping it could drop the demand for certificates.
const MERGE_KEY: &str = "<<";
const NO_MERGE: &str = "is not supported: write the merged keys in its place";
const NO_QUOTES: &str = "must be true or false, without quotes";

/// Each key of the two sections for TLS, with its flag for clients and its flag for peers.
const TLS_KEYS: [(&str, &str, &str); 10] = [
    ("cert-file", "cert-file", "peer-cert-file"),
    ("key-file", "key-file", "peer-key-file"),
    ("client-cert-file", "client-cert-file", "peer-client-cert-file"),
    ("client-key-file", "client-key-file", "peer-client-key-file"),
    ("client-cert-auth", "client-cert-auth", "peer-client-cert-auth"),
    ("trusted-ca-file", "trusted-ca-file", "peer-trusted-ca-file"),
    ("auto-tls", "auto-tls", "peer-auto-tls"),
    ("allowed-cn", "client-cert-allowed-cn", "peer-cert-allowed-cn"),
    ("allowed-hostname", "client-cert-allowed-hostname", "peer-cert-allowed-hostname"),
    ("skip-client-san-verification", "", "peer-skip-client-san-verification"),
];

impl Flags {
    pub(super) fn read_file(&mut self, path: &str) -> Result<(), ErrorMessage> {
        let about = |why: &dyn std::fmt::Display| message!("--config-file {path}: {why}");
        let mut bytes = Vec::new();
        let read =
            File::open(path).and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes));
        if read.map_err(|error| about(&error))? as u64 > MAX_BYTES {
            return Err(about(&"it has more than 1 MiB"));
        }

        let (text, _, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
        if is_malformed {
            return Err(about(&"it is neither UTF-8 nor UTF-16"));
        }
        match &YamlLoader::load_from_str(&text).map_err(|error| about(&error))?[..] {
            [] | [Yaml::Null] => {}
            [Yaml::Hash(settings)] => {
                settings
                    .iter()
                    .for_each(|(key, value)| self.add_setting(&key_of(key), value, path));
            }
            _ => return Err(about(&"it must be one YAML document of keys and values")),
        }
        self.refuse_quoted_switches(&text, path);
        Ok(())
    }

    /// etcd takes `yes` for a boolean, and refuses `"yes"`. Only the parser's events show the quotes.
    fn refuse_quoted_switches(&mut self, text: &str, path: &str) {
        let mut parser = Parser::new_from_str(text);
        let mut sections = Vec::new();
        let mut quoted_anchors = Vec::new();
        // A scalar that directly precedes a value is its key.
        let mut previous = String::new();
        while let Ok((event, _)) = parser.next_token() {
            let key = std::mem::take(&mut previous);
            let is_quoted = match event {
                Event::StreamEnd => break,
                Event::MappingStart(..) => {
                    sections.push(key);
                    continue;
                }
                Event::MappingEnd => {
                    sections.pop();
                    continue;
                }
                Event::Scalar(word, style, anchor, _) => {
                    let is_quoted = style != TScalarStyle::Plain && boolean(&word).is_some();
                    quoted_anchors.extend(is_quoted.then_some(anchor));
                    previous = word.to_lowercase();
                    is_quoted
                }
                Event::Alias(anchor) => quoted_anchors.contains(&anchor),
                _ => false,
            };

            let (name, source) = match &sections[..] {
                [_] if !is_misplaced(&key) => (key.clone(), key),
                [_, section] => (flag_in(section, &key), format!("{section}.{key}")),
                _ => continue,
            };
            if is_quoted && table::find(&name).is_some_and(|flag| flag.syntax == Syntax::Switch) {
                self.refuse(format!("{source} in {path} {NO_QUOTES}"));
            }
        }
    }

    fn add_setting(&mut self, key: &str, value: &Yaml, path: &str) {
        let is_section = key.ends_with("-transport-security") || key == "socket-options";
        match value {
            _ if key == MERGE_KEY => self.refuse(format!("{key} in {path} {NO_MERGE}")),
            Yaml::Hash(section) if is_section || key == "discovery-config" => {
                for (inner, value) in section {
                    let inner = key_of(inner);
                    let source = format!("{key}.{inner} in {path}");
                    match inner == MERGE_KEY {
                        true => self.refuse(format!("{source} {NO_MERGE}")),
                        false => self.add_value(&flag_in(key, &inner), source, value),
                    }
                }
            }
            Yaml::Null => {}
            // Ignoring these would leave a port open that its operator believes to be closed.
            _ if is_section => self.refuse(format!("{key} in {path} must have keys and values")),
            _ if is_misplaced(key) => self.warn(format!(
                "{key} in {path} is ignored, as by etcd: TLS is set in client-transport-security and \
                 peer-transport-security"
            )),
            _ => self.add_value(key, format!("{key} in {path}"), value),
        }
    }

    fn add_value(&mut self, name: &str, source: String, value: &Yaml) {
        let flag = table::find(name).filter(|flag| flag.name != "config-file");
        let Some(text) = text_of(value, flag.map(|flag| flag.syntax)) else {
            return self.refuse(format!("{source} must be a value or a list of values"));
        };
        // The flags' other spellings of booleans, such as 1, are a number or a text in YAML.
        let is_switch = flag.is_some_and(|flag| flag.syntax == Syntax::Switch);
        let is_boolean = value.as_str().and_then(boolean).or(value.as_bool()).is_some();
        if is_switch && !is_boolean && !value.is_null() {
            self.refuse(format!("{source} {NO_QUOTES}"));
        }
        match flag {
            Some(flag) => self.set(flag, source, &text),
            None if text.is_empty() => {}
            // The file has this restriction, for which there is no flag.
            None if name == "client-cert-allowed-cn" => self.store(name, source, text),
            None => self.warn(format!("{source} is ignored: etcd has no such setting")),
        }
    }
}

/// etcd matches the keys of its file in any case.
fn key_of(key: &Yaml) -> String {
    text_of(key, None).unwrap_or_default().to_lowercase()
}

/// etcd reads YAML 1.1, which has more words for booleans.
fn boolean(word: &str) -> Option<bool> {
    match word {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "True" | "TRUE" => Some(true),
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// Whether a key of the top level is a flag that the file has only in a section for TLS.
fn is_misplaced(key: &str) -> bool {
    TLS_KEYS.iter().any(|(_, client, peer)| [*client, *peer].contains(&key))
}

/// The flag for `key` within `section`; empty if there is none.
fn flag_in(section: &str, key: &str) -> String {
    let row = TLS_KEYS.iter().find(|(known, ..)| *known == key);
    match (section, row) {
        ("client-transport-security", Some((_, client, _))) => (*client).into(),
        ("peer-transport-security", Some((.., peer))) => (*peer).into(),
        ("socket-options", _) => format!("socket-{key}"),
        ("discovery-config", _) => "discovery".into(),
        _ => String::new(),
    }
}

/// A value as a flag would give it.
fn text_of(value: &Yaml, syntax: Option<Syntax>) -> Option<String> {
    Some(match (value, syntax) {
        (Yaml::Null, _) => String::new(),
        // Go's durations are numbers of nanoseconds, and k3s writes them so.
        (Yaml::Integer(number), Some(Syntax::Duration)) => format!("{number}ns"),
        (Yaml::Integer(number), _) => number.to_string(),
        (Yaml::Boolean(is_on), _) => is_on.to_string(),
        (Yaml::String(word), Some(Syntax::Switch)) => {
            boolean(&word.to_lowercase()).map_or(word.clone(), |is_on| is_on.to_string())
        }
        (Yaml::String(text) | Yaml::Real(text), _) => text.clone(),
        (Yaml::Array(items), _) => {
            items.iter().map(|item| text_of(item, None)).collect::<Option<Vec<_>>>()?.join(",")
        }
        (Yaml::Hash(pairs), _) => {
            let pair =
                |(key, value)| Some(format!("{}={}", text_of(key, None)?, text_of(value, None)?));
            pairs.iter().map(pair).collect::<Option<Vec<_>>>()?.join(",")
        }
        (Yaml::Alias(_) | Yaml::BadValue, _) => return None,
    })
}
