//! The names of the services that a node hosts. The program that starts the node interprets them.

use serde::{Deserialize, Serialize};

/// The store, by which a node serves clients.
pub const STORE: &str = "kv";

/// Users and roles, which every node with TLS hosts.
pub const AUTH: &str = "auth";

/// A list of service names.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Services(Vec<String>);

impl Default for Services {
    fn default() -> Self {
        Self(vec![STORE.to_owned()])
    }
}

impl Services {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// All names.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    /// Returns the union of these services and `others`.
    #[must_use]
    pub fn with(&self, others: &[String]) -> Self {
        let mut all = self.0.clone();
        for name in others {
            if !all.contains(name) {
                all.push(name.clone());
            }
        }
        Self(all)
    }

    /// The text of a node's file with these services: in the line that names them, or in one before the first section.
    pub(crate) fn write_into(&self, text: &str) -> String {
        let line = format!("services = {:?}", self.0);
        let mut lines: Vec<&str> = text.lines().collect();
        let sections = lines.iter().position(|line| line.starts_with('['));
        let sections = sections.unwrap_or(lines.len());
        let is_there = |line: &&str| {
            line.strip_prefix("services").is_some_and(|rest| rest.trim_start().starts_with('='))
        };
        match lines[..sections].iter().position(is_there) {
            Some(place) => lines[place] = &line,
            None => lines.splice(sections..sections, [&line[..], ""]).for_each(drop),
        }
        lines.join("\n") + "\n"
    }

    /// Checks that no service is repeated and that the key-value store is present.
    pub(super) fn check(&self) -> Result<(), String> {
        let is_twice = |name: &&String| self.0.iter().filter(|it| it == name).count() > 1;
        if let Some(name) = self.0.iter().find(is_twice) {
            return Err(format!("{name:?} is named twice"));
        }
        match self.0.iter().any(|name| name == STORE) {
            true => Ok(()),
            false => Err(format!("{STORE:?} is missing, by which a node serves clients")),
        }
    }
}
