//! The key `synod` in the `TaskInfo` of an app: what Mesos has no field for. It is removed from the
//! tasks of frameworks.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use hyper::StatusCode;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use crate::api::refusal;
use crate::http::{Ask, Masters, body};
use crate::read::{Field, Result};

/// The label of a `TaskInfo` with the app for which a one-off command runs.
pub const APP_LABEL: &str = "synod.app";
/// The route at which an agent gets a secret of one of its tasks.
pub const SECRET_ROUTE: &str = "/tasks/secret";
/// The route at which an agent gets the [`Login`] of one of its tasks.
pub const LOGIN_ROUTE: &str = "/tasks/login";

const MAX_SECRETS: usize = 64;
/// Names in a sandbox that the agent uses.
const RESERVED: [&str; 4] = ["stdout", "stderr", "stdout.1", "stderr.1"];

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct AppTask {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<Secret>,
    /// The user whose login the task gets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<String>,
    /// The name in the sandbox of the folder that outlives the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume: Option<String>,
    /// Number of passed checks in a row that make the task healthy, if more than one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_successes: Option<u32>,
    /// Whether the program expects the header of the PROXY protocol at its first port.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub proxy_protocol: bool,
    /// The signal that asks the task to end, if it is not TERM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_signal: Option<StopSignal>,
}

/// A signal with which servers are asked to finish their work and exit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum StopSignal {
    Term,
    Int,
    Quit,
    Hup,
    Usr1,
    Usr2,
    Winch,
}

/// A reference to a key of the key-value store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Secret {
    /// The environment variable that holds the value, or the path of its file.
    pub variable: String,
    pub key: String,
    /// Whether the value is delivered as a file.
    #[serde(default)]
    pub is_file: bool,
}

/// The credentials of an identity. It has no `Debug`, so that no log line can show them.
#[derive(Serialize, Deserialize)]
pub struct Login {
    /// The token for Redis and etcd.
    pub token: String,
    /// The id of the key for S3.
    pub access_key: String,
    /// The secret of that key. The token contains it.
    pub secret_key: String,
}

/// The outcome of a read. The outer error may pass, as when no node answers. The inner one is a refusal.
pub type Fetched<T, Refusal = String> = io::Result<std::result::Result<T, Refusal>>;

impl AppTask {
    pub fn read(task: Field<'_>) -> Result<Self> {
        let Some(settings) = task.at("synod").given() else { return Ok(Self::default()) };
        let settings =
            Self::deserialize(settings.1).map_err(|error| format!("'synod': {error}"))?;
        if settings.secrets.len() > MAX_SECRETS {
            return Err(format!("an app may have {MAX_SECRETS} secrets"));
        }

        let plain = task.1["command"]["environment"]["variables"].as_array();
        let plain = plain.into_iter().flatten().filter_map(|variable| variable["name"].as_str());
        let mut variables: BTreeSet<_> = plain.collect();
        for Secret { variable, key, .. } in &settings.secrets {
            check_variable(variable)?;
            synod_tasks_core::check_name("the key of a secret", key)?;
            if !variables.insert(variable) {
                return Err(format!("the variable {variable} is set twice"));
            }
        }
        if let Some(user) = &settings.identity {
            synod_tasks_core::check_name("an identity", user)?;
        }
        settings.volume.as_deref().map_or(Ok(()), check_volume)?;
        Ok(settings)
    }
}

/// Checks the variable of a secret. It also names a file.
pub fn check_variable(name: &str) -> Result<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    if (1..=128).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err("the variable of a secret has 1 to 128 letters, digits and _".into())
}

pub fn check_volume(name: &str) -> Result<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_plain = (1..=63).contains(&name.len()) && name.bytes().all(is_allowed);
    if is_plain && !name.starts_with('.') && !RESERVED.contains(&name) {
        return Ok(());
    }
    Err("a volume is the name of a folder in the sandbox, such as \"data\", and no path".into())
}

impl Secret {
    /// Reads the value, with the rights of this process.
    pub async fn fetch(&self, nodes: &mut Masters) -> Fetched<Bytes> {
        let Self { variable, key, .. } = self;
        let value = fetch(nodes, &format!("/kv?key={}", escape(key)), Ask::Get).await?;
        Ok(value.map_err(|(status, why)| {
            let why = match status {
                StatusCode::NOT_FOUND => "there is no such key; `synod kv put` sets it",
                _ => &why,
            };
            format!("the secret {variable} cannot be read from the key {key:?}: {why}")
        }))
    }

    /// Reads the value, as the agent of this task.
    pub async fn fetch_for(&self, task: &str, nodes: &mut Masters) -> Fetched<Bytes> {
        let path = format!("{SECRET_ROUTE}?task={}&variable={}", escape(task), self.variable);
        Ok(fetch(nodes, &path, Ask::Get).await?.map_err(|(_, why)| why))
    }
}

impl Login {
    /// Reads the login, as the agent of this task.
    pub async fn fetch_for(task: &str, nodes: &mut Masters) -> Fetched<Self> {
        match fetch(nodes, &format!("{LOGIN_ROUTE}?task={}", escape(task)), Ask::Get).await? {
            Ok(json) => Ok(Ok(serde_json::from_slice(&json)?)),
            Err((_, why)) => Ok(Err(format!("it cannot get its identity: {why}"))),
        }
    }
}

/// Returns the body of a response, or the status and the message of a refusal.
pub async fn fetch(
    nodes: &mut Masters,
    path: &str,
    ask: Ask<'_>,
) -> Fetched<Bytes, (StatusCode, String)> {
    let response = nodes.ask(path, ask).await?;
    let status = response.status();
    let value = body(response).await?;
    if status == StatusCode::OK {
        return Ok(Ok(value));
    }

    let why = refusal(&value).unwrap_or_else(|| status.as_str().to_owned());
    if status.is_server_error() { Err(io::Error::other(why)) } else { Ok(Err((status, why))) }
}

fn escape(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}
