//! The differences between two definitions of an app, with the keys and units of `app.toml`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use synod_tasks_client::api::Change;
use synod_tasks_client::app_task::AppTask;
use synod_tasks_client::files::STORED;
use synod_tasks_client::read::Field;
use synod_tasks_client::write::units;
use synod_tasks_core::{App, AppOptions, AppSpec, UpdateSettings};

use crate::owners::name_of;

/// Number of hexadecimal digits that are shown of a file's digest.
const DIGEST_DIGITS: usize = 12;

type Keys = BTreeMap<String, String>;

/// The keys that would change.
pub(crate) fn changes(
    app: Option<&App>,
    spec: &AppSpec,
    settings: UpdateSettings,
    options: &AppOptions,
) -> Vec<Change> {
    let mut old = match app {
        Some(app) => describe(&app.spec, app.instances, app.settings(), app.options()),
        None => describe_settings(UpdateSettings::default_for(spec)),
    };
    let mut new = describe(spec, spec.instances, settings, options);
    // The owner is no key of the file, but whoever applies the file becomes the owner.
    if let Some(app) = app {
        let owner = |options: &AppOptions| Some(name_of(options.owner.as_ref()?).to_owned());
        old.extend(owner(app.options()).map(|name| ("owner".into(), name)));
        new.extend(owner(options).map(|name| ("owner".into(), name)));
    }
    let keys: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    keys.into_iter()
        .filter(|key| old.get(*key) != new.get(*key))
        .map(|key| Change {
            key: key.clone(),
            old: old.get(key).cloned(),
            new: new.get(key).cloned(),
        })
        .collect()
}

fn seconds(ms: u64) -> String {
    format!("{}s", units(ms))
}

fn describe_settings(settings: UpdateSettings) -> Keys {
    let keys = [
        ("parallel", settings.parallel.to_string()),
        ("max_unavailable", settings.max_unavailable.to_string()),
        ("min_healthy", seconds(settings.min_healthy_ms)),
        ("deadline", seconds(settings.deadline_ms)),
        ("unlist", seconds(settings.unlist_ms)),
    ];
    keys.into_iter().map(|(key, value)| (format!("update.{key}"), value)).collect()
}

pub(crate) fn describe(
    spec: &AppSpec,
    instances: u32,
    settings: UpdateSettings,
    options: &AppOptions,
) -> Keys {
    let task: Value = serde_json::from_str(&spec.json).unwrap_or_default();
    let (command, check) = (&task["command"], &task["health_check"]);
    let quoted = |value: &Value| (!value.is_null()).then(|| value.to_string());
    let program = if command["shell"] == false { "arguments" } else { "value" };
    let grace_ms = Field("task", &task).at("kill_policy").grace_ms().ok().flatten();
    let app = AppTask::read(Field("task", &task)).unwrap_or_default();
    let schedule = options.schedule.as_ref();
    let plain = [
        ("command", quoted(&command[program])),
        ("instances", Some(instances.to_string())),
        ("ports", (spec.ports > 0).then(|| spec.ports.to_string())),
        ("restart", Some(spec.restart.name().into())),
        ("role", (&*spec.role != "*").then(|| spec.role.to_string())),
        ("user", quoted(&json!(command["user"].as_str().map(crate::accounts::shown)))),
        ("grace", grace_ms.map(seconds)),
        ("health_command", quoted(&check["command"]["value"])),
        ("health_http", quoted(&check["http"]["path"])),
        ("health_interval", check["interval_seconds"].as_f64().map(|value| format!("{value}s"))),
        ("health_tcp", (check["type"] == "TCP").then(|| "true".into())),
        ("health_timeout", check["timeout_seconds"].as_f64().map(|value| format!("{value}s"))),
        ("health_failures", quoted(&check["consecutive_failures"])),
        ("health_successes", app.health_successes.map(|count| count.to_string())),
        ("proxy_protocol", app.proxy_protocol.then(|| "true".into())),
        ("stop_signal", quoted(&json!(app.stop_signal))),
        ("identity", quoted(&json!(app.identity))),
        ("volume", quoted(&json!(app.volume))),
        ("port", options.port.map(|port| port.to_string())),
        ("replace_after", options.replace_after_ms.map(seconds)),
        ("schedule", quoted(&json!(schedule.map(|schedule| &schedule.cron)))),
        ("time_limit", options.time_limit_ms.map(seconds)),
        ("time_zone", quoted(&json!(schedule.map(|schedule| &schedule.time_zone)))),
    ];
    let mut keys = describe_settings(settings);
    keys.extend(plain.into_iter().filter_map(|(key, value)| Some((key.into(), value?))));
    for (name, amount) in spec.resources.scalars() {
        let unit = if ["mem", "disk"].contains(&name) { "M" } else { "" };
        keys.insert(name.into(), format!("{}{unit}", units(amount)));
    }
    for (key, value) in &spec.attributes {
        keys.insert(format!("on.{key}"), json!(value).to_string());
    }
    for variable in command["environment"]["variables"].as_array().into_iter().flatten() {
        let name = variable["name"].as_str().unwrap_or_default();
        keys.insert(format!("env.{name}"), variable["value"].to_string());
    }
    for secret in &app.secrets {
        let table = if secret.is_file { "secret_files" } else { "secrets" };
        keys.insert(format!("{table}.{}", secret.variable), json!(secret.key).to_string());
    }
    for (name, file) in command["uris"].as_array().into_iter().flatten().map(describe_file) {
        let known = keys.entry(format!("files.{name}")).or_default();
        *known = if known.is_empty() { file } else { format!("{known}; {file}") };
    }
    keys
}

/// The name of one of a command's `uris`, and its digest and options.
fn describe_file(uri: &Value) -> (&str, String) {
    let source = uri["value"].as_str().unwrap_or_default();
    let (name, digest) = match source.strip_prefix(STORED).and_then(|rest| rest.split_once('/')) {
        Some((digest, name)) => (name, digest),
        None => (source, uri["sha256"].as_str().unwrap_or_default()),
    };
    let mut words = vec![format!("sha256={digest:.DIGEST_DIGITS$}")];
    let to = uri["output_file"].as_str().or(uri["extract_to"].as_str());
    words.extend(to.map(|path| format!("to={path}")));
    let flags = ["extract", "executable"].into_iter().filter(|flag| uri[flag] == true);
    words.extend(flags.map(str::to_owned));
    (name, words.join(","))
}
