//! The names of the services that a node hosts. The program that starts the node interprets them.

use serde::{Deserialize, Serialize};
use synod_error::{ErrorMessage, bail, message};
use toml_edit::{Array, DocumentMut};

use super::Profile;
use super::tables::Tables;

/// The key-value store. Every node hosts it, because its protocol serves clients and operators.
pub const STORE: &str = "kv";

/// Users and roles, which every node with TLS hosts.
pub const AUTH: &str = "auth";

/// A list of service names. In a [`Node`](super::Node), it also holds the settings of services.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Services {
    names: Vec<String>,
    #[serde(skip)]
    pub(super) tables: Tables,
}

// A table differs from itself only if it contains NaN.
impl Eq for Services {}

impl Default for Services {
    fn default() -> Self {
        Self { names: vec![STORE.to_owned()], tables: Tables::new() }
    }
}

impl Services {
    pub(super) fn is_default(&self) -> bool {
        self.names == [STORE]
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(String::as_str)
    }

    /// Whether the list names this service.
    pub fn has(&self, service: &str) -> bool {
        self.names().any(|name| name == service)
    }

    /// The names, followed by the services that they [imply](Profile::implies).
    pub fn hosted(&self) -> impl Iterator<Item = &str> {
        let mut hosted = Vec::from_iter(self.names());
        for implied in self.profiles().filter_map(|profile| profile.implies) {
            if !hosted.contains(&implied) {
                hosted.push(implied);
            }
        }
        hosted.into_iter()
    }

    /// The declared profiles of the named services.
    pub fn profiles(&self) -> impl Iterator<Item = &'static Profile> {
        Profile::declared().into_iter().filter(|profile| self.has(profile.name))
    }

    /// Returns the union of these services and `others`.
    pub fn with(&self, others: &[String]) -> Self {
        let mut all = self.names.clone();
        for name in others {
            if !all.contains(name) {
                all.push(name.clone());
            }
        }
        Self { names: all, tables: self.tables.clone() }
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
    pub(super) fn check(&self) -> Result<(), ErrorMessage> {
        let is_twice = |name: &&String| self.names.iter().filter(|other| other == name).count() > 1;
        if let Some(name) = self.names.iter().find(is_twice) {
            bail!("{name:?} is named twice");
        }
        match self.has(STORE) {
            true => Ok(()),
            false => Err(message!("{STORE:?} is missing; every node must host it")),
        }
    }
}
