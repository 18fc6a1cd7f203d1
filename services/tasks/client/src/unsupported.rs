//! The parts of Mesos's messages that synod does not implement. Each is refused by name, so that
//! no framework relies on a setting that has no effect.

use serde_json::Value;

use crate::read::{Field, Result};

/// Fails if `object` sets one of `keys`. Empty lists and objects count as unset, because clients
/// send them by default.
pub(crate) fn refuse_keys(object: Field<'_>, keys: &[&str]) -> Result<()> {
    match keys.iter().find(|key| is_set(&object.1[key])) {
        Some(key) => Err(format!("'{key}' in '{}' is not supported", object.0)),
        None => Ok(()),
    }
}

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        Value::Object(object) => object.values().any(is_set),
        Value::Bool(_) | Value::Number(_) => true,
    }
}

/// Checks a `TaskInfo`. A custom executor implements checks and time limits itself.
pub fn check_task(task: Field<'_>, has_custom_executor: bool) -> Result<()> {
    let task = Field("task", task.1);
    task.at("container").maybe(check_container)?;
    refuse_keys(task, &["limits"])?;
    if has_custom_executor {
        return Ok(());
    }
    refuse_keys(task, &["check", "max_completion_time"])?;
    let probes = ["http", "tcp"].map(|kind| task.at("health_check").at(kind));
    match probes.iter().any(|probe| probe.1["protocol"] == "IPv6") {
        true => Err("health checks with the 'protocol' IPv6 are not supported".into()),
        false => Ok(()),
    }
}

/// Checks a `ContainerInfo`. Type `MESOS` without an image is a plain process on the agent's
/// network, where Mesos does not apply `port_mappings` either.
pub(crate) fn check_container(container: Field<'_>) -> Result<()> {
    let image = container.at("mesos").at("image");
    let has_image = image.given().is_some() || container.at("docker").given().is_some();
    if has_image || container.at("type").text()? != "MESOS" {
        let names = [&container.1["docker"]["image"], &image.1["docker"]["name"]];
        let name = names.iter().find_map(|name| name.as_str());
        let name = name.map_or_else(String::new, |name| format!(" ('{name:.255}')"));
        return Err(format!(
            "images are not supported{name}: use a 'container' of type MESOS without an image"
        ));
    }
    refuse_keys(container, &["volumes", "hostname", "linux_info", "rlimit_info", "tty_info"])?;
    let unsupported = ["name", "ip_addresses", "groups"];
    container.at("network_infos").each(|network| refuse_keys(network, &unsupported)).map(drop)
}
