//! The names of the services that a node hosts. The program that starts the node interprets them.

use serde::{Deserialize, Serialize};
use toml_edit::{Array, DocumentMut};

/// The key-value store. Every node hosts it, because its protocol serves clients and operators.
pub const STORE: &str = "kv";

/// Users and roles, which every node with TLS hosts.
pub const AUTH: &str = "auth";

/// The etcd API, which serves the key-value store.
pub const ETCD: &str = "etcd";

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

    /// The names, and the users if the etcd API needs them. Only a node with TLS may name those.
    pub fn hosted(&self) -> impl Iterator<Item = &str> {
        let has = |wanted| self.names().any(|name| name == wanted);
        self.names().chain((has(ETCD) && !has(AUTH)).then_some(AUTH))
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

    /// Adds the missing ones of these services to the text of a node's file, keeping its comments
    /// and layout. Returns `None` if the text is not a valid node file.
    pub(crate) fn write_into(&self, text: &str) -> Option<String> {
        let mut document: DocumentMut = text.parse().ok()?;
        let listed = document.entry("services").or_insert(toml_edit::value(Array::new()));
        let listed = listed.as_array_mut()?;
        for name in self.names() {
            if !listed.iter().any(|value| value.as_str() == Some(name)) {
                listed.push(name);
            }
        }
        Some(document.to_string())
    }

    /// Checks that no service is repeated and that the key-value store is present.
    pub(super) fn check(&self) -> Result<(), String> {
        let is_twice = |name: &&String| self.0.iter().filter(|other| other == name).count() > 1;
        if let Some(name) = self.0.iter().find(is_twice) {
            return Err(format!("{name:?} is named twice"));
        }
        match self.0.iter().any(|name| name == STORE) {
            true => Ok(()),
            false => Err(format!("{STORE:?} is missing; every node must host it")),
        }
    }
}
