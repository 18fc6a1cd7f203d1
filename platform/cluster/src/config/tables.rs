//! The tables of services in a node's file. Each is checked against the type that its service
//! declares, and then kept as untyped values.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use synod_error::{ErrorMessage, bail};
use toml::de::{DeTable, Deserializer, Error};
use toml::{Spanned, Table, Value};
use toml_edit::{DocumentMut, TomlError};

use super::{Node, Profile};

pub(super) type Tables = BTreeMap<String, Table>;

#[derive(Clone, Copy, Debug)]
pub struct TableType {
    // Both get a document with only this table, so that errors have the line or the full key.
    check_text: fn(Deserializer<'_>) -> Result<(), Error>,
    check_values: fn(Table) -> Result<(), Error>,
}

impl TableType {
    /// The table is a `T`, which needs `#[serde(deny_unknown_fields, default)]`: a flag or an
    /// environment variable is checked as a table with one key.
    pub const fn of<T: DeserializeOwned>() -> Self {
        Self {
            check_text: |text| BTreeMap::<String, T>::deserialize(text).map(drop),
            check_values: |values| values.try_into::<BTreeMap<String, T>>().map(drop),
        }
    }
}

/// One value in a service's table.
#[derive(Clone, Debug)]
pub struct Setting {
    pub(crate) service: String,
    pub(crate) key: String,
    pub(crate) value: Value,
}

impl Setting {
    /// The key and the value, if the setting belongs to the table `[service]`.
    pub fn entry_of(&self, service: &str) -> Option<(&str, &Value)> {
        (self.service == service).then_some((&self.key, &self.value))
    }

    /// The setting `key = value` in the table `[service]`.
    pub fn new(service: &str, key: &str, value: impl Into<Value>) -> Self {
        Self { service: service.into(), key: key.into(), value: value.into() }
    }
}

impl Node {
    /// The settings in a service's table. A missing table counts as empty.
    /// The error is a message for the operator, if the table is no `T`.
    pub fn settings<T: DeserializeOwned>(&self, service: &str) -> Result<T, String> {
        self.table(service).try_into().map_err(|error| format!("[{service}] {}", error.message()))
    }

    /// Changes a setting of a service. The value is checked when the file is read.
    pub fn set(&mut self, setting: &Setting) {
        let Setting { service, key, value } = setting.clone();
        self.services.tables.entry(service).or_default().insert(key, value);
    }

    pub(crate) fn table(&self, service: &str) -> Table {
        self.services.tables.get(service).cloned().unwrap_or_default()
    }

    /// Parses a file. An error has a position, but does not quote the text.
    pub(super) fn from_text(text: &str) -> Result<Self, Error> {
        let mut document = DeTable::parse(text)?;
        let mut tables = Tables::new();
        for (name, table_type) in declared_tables() {
            let only = DeTable::from_iter(document.get_mut().remove_entry(name));
            let only = Spanned::new(document.span(), only);
            (table_type.check_text)(only.clone().into())?;
            tables.extend(Tables::deserialize(Deserializer::from(only))?);
        }
        Ok(Self::deserialize(Deserializer::from(document))?.with_tables(&tables))
    }

    /// Converts the values of a file, of flags and of environment variables.
    pub(super) fn from_values(mut values: Table) -> Result<Self, Error> {
        let mut tables = Tables::new();
        for (name, table_type) in declared_tables() {
            let only = Table::from_iter(values.remove(name).map(|table| (name.to_owned(), table)));
            (table_type.check_values)(only.clone())?;
            tables.extend(only.try_into::<Tables>()?);
        }
        Ok(values.try_into::<Self>()?.with_tables(&tables))
    }

    fn with_tables(mut self, tables: &Tables) -> Self {
        settings_in(tables).iter().for_each(|setting| self.set(setting));
        self
    }

    /// Checks the addresses in each table, and that no table or share would be ignored.
    pub(super) fn check_tables(&self) -> Result<(), ErrorMessage> {
        for profile in Profile::declared() {
            let name = profile.name;
            profile.check_ports(self).map_err(|what| format!("[{name}] {what}"))?;

            let is_hosted =
                self.joins_all_services() || self.services.hosted().any(|hosted| hosted == name);
            if !is_hosted && !profile.is_always_on && !self.table(name).is_empty() {
                bail!("[{name}] has settings, but `services` does not name {name:?}");
            }
        }
        self.check_shares()
    }
}

pub(super) fn declared_tables() -> impl Iterator<Item = (&'static str, TableType)> {
    Profile::declared().into_iter().filter_map(|profile| Some((profile.name, profile.table?)))
}

pub(super) fn settings_in(tables: &Tables) -> Vec<Setting> {
    let mut settings = Vec::new();
    for (service, table) in tables {
        settings.extend(table.iter().map(|(key, value)| Setting::new(service, key, value.clone())));
    }
    settings
}

/// Writes settings into the text of a node's file, keeping its comments and layout.
pub(crate) fn write_settings(text: &str, settings: &[Setting]) -> Result<String, TomlError> {
    let mut document: DocumentMut = text.parse()?;
    for Setting { service, key, value } in settings {
        let value: toml_edit::Value = value.to_string().parse()?;
        document.entry(service).or_insert(toml_edit::table())[key] = toml_edit::value(value);
    }
    Ok(document.to_string())
}
