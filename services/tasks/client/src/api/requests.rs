//! The bodies of `POST` requests. Each is named after its route.

use std::cell::Cell;
use std::collections::BTreeMap;

use serde::de::value::MapDeserializer;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use synod_tasks_core::{AppName, Role, Text, check_name};

use crate::read::{self, Field};

/// The definition of an app, for `/tasks/run` and `/tasks/apply`. The master fills in what is `None`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Submit {
    pub name: String,
    /// The id by which the master recognises a repeated request. It must fit a JSON double.
    #[serde(deserialize_with = "count")]
    pub request: Option<u64>,
    #[serde(deserialize_with = "name")]
    pub role: Option<Role>,
    /// The amounts for each instance, as [`Field::thousandths`] reads them.
    pub resources: BTreeMap<Text, Value>,
    /// Number of ports of each instance.
    #[serde(deserialize_with = "count")]
    pub ports: u32,
    #[serde(deserialize_with = "count")]
    pub instances: Option<u32>,
    /// The [name](synod_tasks_core::Restart::name) of a policy.
    pub restart: Option<String>,
    /// The fixed port.
    #[serde(deserialize_with = "count")]
    pub port: Option<u16>,
    #[serde(deserialize_with = "count")]
    pub replace_after_ms: Option<u64>,
    /// A cron expression.
    pub schedule: Option<Text>,
    #[serde(deserialize_with = "name")]
    pub time_zone: Option<Text>,
    #[serde(deserialize_with = "count")]
    pub time_limit_ms: Option<u64>,
    /// The attributes that an agent must have.
    pub attributes: BTreeMap<Text, Text>,
    /// A `TaskInfo` of Mesos, with an [`AppTask`](crate::app_task::AppTask).
    pub task: Value,
    /// Only `/tasks/apply` uses this field and the next.
    #[serde(deserialize_with = "object")]
    pub update: Update,
    pub dry_run: bool,
}

/// The [`UpdateSettings`](synod_tasks_core::UpdateSettings) that a definition names. The defaults of
/// the others depend on the app.
#[derive(Clone, Copy, Default, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Update {
    #[serde(deserialize_with = "count", skip_serializing_if = "Option::is_none")]
    pub parallel: Option<u32>,
    #[serde(deserialize_with = "count", skip_serializing_if = "Option::is_none")]
    pub max_unavailable: Option<u32>,
    #[serde(deserialize_with = "count", skip_serializing_if = "Option::is_none")]
    pub min_healthy_ms: Option<u64>,
    #[serde(deserialize_with = "count", skip_serializing_if = "Option::is_none")]
    pub deadline_ms: Option<u64>,
    #[serde(deserialize_with = "count", skip_serializing_if = "Option::is_none")]
    pub unlist_ms: Option<u64>,
}

#[derive(Serialize, Deserialize)]
pub struct Scale {
    pub name: AppName,
    #[serde(deserialize_with = "count")]
    pub instances: u32,
}

#[derive(Serialize, Deserialize)]
pub struct Delete {
    pub name: AppName,
}

#[derive(Serialize, Deserialize)]
pub struct Rollback {
    pub name: AppName,
    /// With a version, a request that is repeated after a failover does not go back twice.
    #[serde(default, deserialize_with = "count")]
    pub to: Option<u32>,
}

#[derive(Serialize, Deserialize)]
pub struct Restart {
    pub name: AppName,
    /// The app's generation in the overview. Without it, a repeated request restarts the app again.
    #[serde(default, deserialize_with = "count")]
    pub generation: Option<u64>,
    #[serde(default)]
    pub abandon_volumes: bool,
}

/// Also the body of `/tasks/undrain`.
#[derive(Serialize, Deserialize)]
pub struct Drain {
    /// The name or the id.
    #[serde(deserialize_with = "name")]
    pub agent: String,
}

#[derive(Deserialize)]
pub struct Adopt {
    /// The user whose apps pass to the caller.
    #[serde(deserialize_with = "name")]
    pub user: String,
}

/// The body of [`DECLARE_ROUTE`](crate::files::DECLARE_ROUTE).
#[derive(Serialize, Deserialize)]
pub struct DeclareFile {
    pub sha256: String,
    /// The SHA-256 of each piece, and its length in bytes.
    #[serde(default)]
    pub pieces: Vec<(String, u32)>,
}

/// Reads the body of a request. A key with `null` counts as absent, and an error names its key.
pub fn read_request<T: DeserializeOwned>(body: &Value) -> read::Result<T> {
    let mut entries = body.as_object().ok_or("expected an object")?.iter();

    // serde's errors have no location, so the key that is being read is recorded here.
    let current = Cell::new(None);
    let entries = std::iter::from_fn(|| {
        current.set(entries.find(|(_, value)| !value.is_null()));
        current.get().map(|(key, value)| (key.as_str(), value))
    });
    T::deserialize(MapDeserializer::new(entries)).map_err(|error| {
        // The error may quote a value of any length.
        let why = error.to_string();
        match current.get() {
            Some((key, _)) => format!("'{key:.255}': {why:.255}"),
            None => why,
        }
    })
}

/// A whole number. As in the JSON of Mesos, it may be written `3`, `3.0` or `"3"`.
fn count<'de, D: Deserializer<'de>, T: Deserialize<'de>>(input: D) -> Result<T, D::Error> {
    let count = Field("", &Value::deserialize(input)?).count::<u64>().ok();
    let count = count.and_then(|count| T::deserialize(Value::from(count)).ok());
    count.ok_or_else(|| Error::custom("expected a whole number within its range"))
}

fn name<'de, D: Deserializer<'de>, T: Deserialize<'de>>(input: D) -> Result<T, D::Error> {
    let name = String::deserialize(input)?;
    check_name("a name", &name).map_err(Error::custom)?;
    T::deserialize(Value::from(name)).map_err(Error::custom)
}

fn object<'de, D: Deserializer<'de>, T: DeserializeOwned>(input: D) -> Result<T, D::Error> {
    read_request(&Value::deserialize(input)?).map_err(Error::custom)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn null_is_absent_and_a_count_may_be_text() {
        let body = json!({ "port": "80", "instances": 2.0, "attributes": null, "ports": null });
        let app: Submit = read_request(&body).unwrap();
        assert_eq!((app.port, app.instances, app.ports), (Some(80), Some(2), 0));
    }

    #[test]
    fn an_error_names_its_key() {
        for (body, start) in [
            (json!({ "port": 65_536, "role": "web" }), "'port': expected a whole number"),
            (json!({ "role": "" }), "'role': a name must have"),
            (json!({ "update": { "parallel": -1 } }), "'update': 'parallel': expected"),
            (json!({ "update": { "canary": 1 } }), "'update': 'canary': unknown field"),
        ] {
            let error = read_request::<Submit>(&body).err().unwrap();
            assert!(error.starts_with(start), "{error}");
        }
        let error = read_request::<Scale>(&json!({ "name": "web" })).err();
        assert_eq!(error.as_deref(), Some("missing field `instances`"));
    }
}
