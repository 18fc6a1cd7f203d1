//! `serve`: translates ZooKeeper's configuration into a node's file, and becomes `synod node`.
//!
//! A server's quorum port becomes the node's peer port. Its election port serves synod's own commands
//! and HTTP. `properties` reads the configuration, `settings` translates it, `takeover` checks the
//! directories, `moves` applies the addresses of `reconfig`, and `membership` chooses the cluster and the
//! directory of the node.

mod checks;
mod membership;
mod moves;
mod properties;
mod quorum;
mod settings;
mod syntax;
mod takeover;
#[cfg(test)]
mod tests;
mod tls;
mod unused_settings;

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use synod_cli::LogFormat;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::cannot_start;
use synod_cluster::config::{Cluster, Node};
use synod_error::{ErrorMessage, message};
use synod_io::file::{PRIVATE_MODE, Replacement, create_dir_durably};
use synod_io::process::own_program;
use synod_zookeeper_server::{
    CONFIG_VARIABLE, DECLARATION, SERVERS_VARIABLE, TRIAL_VARIABLE, WAITING_CLUSTER, pending_step,
};

use properties::{Properties, Source};
use settings::Translation;

/// The node's directory and files within `dataDir`.
const NODE_DIR: &str = "synod";
const NODE_FILE: &str = "synod-node.toml";
const CLUSTER_FILE: &str = "synod-cluster.toml";

fn unusable(why: impl std::fmt::Display) -> Failure {
    Failure::new(Exit::Data, format!("{why}; nothing was changed"))
}

pub(crate) fn run(config: &Path, log_format: LogFormat) -> Result<Exit> {
    let refused = |why: ErrorMessage| {
        Failure::usage(format!("{}: {why}; nothing was changed", config.display()))
    };
    let mut properties = Properties::read(config, &jvm_flags(), Source::Own).map_err(refused)?;
    let translation = Translation::of(&mut properties).map_err(refused)?;
    if !properties.objections.is_empty() {
        return Err(refused(properties.objections.join("; ").into()));
    }
    let tls = translation.secure().map_err(refused)?;

    // A running server asks whether it could restart.
    if std::env::var_os(TRIAL_VARIABLE).is_some() {
        return takeover::check(&translation, true).map(|_| Exit::Done);
    }

    let data_dir = &translation.data_dir;
    synod_cluster::directory::await_identity(&data_dir.join(NODE_DIR), |fault| {
        warn(&format!("the node waits for a volume: {fault}"), log_format);
    });
    let stored = membership::stored(data_dir).map_err(unusable)?;
    if stored.is_none()
        && let Some(file) = &properties.unfinished_reconfig
    {
        let file = file.display();
        let why = message!("{file} shows an unfinished reconfig; let ZooKeeper finish it first");
        return Err(refused(why));
    }
    let directory = takeover::check(&translation, stored.is_some())?;
    let file = data_dir.join(NODE_FILE);
    let previous = Node::read(&file).ok().filter(|_| stored.is_some());
    let node = moves::node(&translation, stored, previous.as_ref(), &mut properties.warnings)
        .map_err(refused)?;
    DECLARATION.check(&Node::of(&file, &node.to_toml())?).map_err(|why| refused(why.into()))?;

    let cluster = Cluster {
        cluster: node.cluster,
        founding: None,
        engine: node.engine,
        tls,
        nodes: node.nodes.clone(),
    };
    create_dir_durably(data_dir)
        .map_err(|why| unusable(format!("{}: {why}", data_dir.display())))?;
    translation.passwords.iter().try_for_each(|(file, password)| write(file, password))?;
    write(&file, &node.to_toml())?;
    write(&data_dir.join(CLUSTER_FILE), &cluster.to_toml())?;
    // A server that waits for its cluster comes here again, so this is not its first start yet.
    if stored.is_none() && node.cluster != WAITING_CLUSTER {
        takeover::record(&translation, &directory)?;
    }

    // A restart for the next step of joining has shown them already.
    for warning in properties.warnings.iter().filter(|_| pending_step().is_none()) {
        warn(warning, log_format);
    }
    let mut command = Command::new(own_program().map_err(|why| cannot_start(&why))?);
    command.args(["node", "--log-format", log_format.name(), "--config"]).arg(file);
    command.args(translation.overrides.iter().flat_map(|setting| ["--set", setting]));
    // The node runs this command again if it has to change its cluster.
    command.env(CONFIG_VARIABLE, config).env("SYNOD_LOG_FORMAT", log_format.name());
    command.env(SERVERS_VARIABLE, translation.ensemble.to_string());
    // ZooKeeper's tools expect empty servers to form an ensemble, with no further step.
    command.env("SYNOD_FOUND_WHEN_EMPTY", "true");
    Err(cannot_start(&command.exec()))
}

fn jvm_flags() -> String {
    properties::jvm_flags(|name| {
        std::env::var_os(name).unwrap_or_default().to_string_lossy().into()
    })
}

/// The keys of `[zookeeper]` that stand for ZooKeeper's configuration, and the settings that a server
/// would refuse. The file may come from another machine. Changes nothing.
pub(crate) fn settings_of<T: serde::de::DeserializeOwned>(
    config: &Path,
) -> std::result::Result<(T, Vec<String>), ErrorMessage> {
    let mut properties = Properties::read(config, &jvm_flags(), Source::Copy)?;
    let translation = Translation::with_refusals(&mut properties)?;
    let entries = translation.settings.iter().filter_map(|setting| setting.entry_of("zookeeper"));
    let settings = entries.map(|(key, value)| (key, serde_json::json!(value))).collect();
    Ok((serde_json::from_value(settings).map_err(ErrorMessage::new)?, properties.refusals))
}

fn warn(warning: &str, log_format: LogFormat) {
    let mut stderr = std::io::stderr();
    match log_format {
        LogFormat::Text => writeln!(stderr, "warning: {warning}"),
        LogFormat::Json => {
            writeln!(stderr, "{}", serde_json::json!({ "level": "WARN", "message": warning }))
        }
    }
    .ok();
}

/// A restart changes no file as a rule, so that it works on a full disk.
fn write(path: &Path, text: &str) -> Result<()> {
    if std::fs::read_to_string(path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    let written = Replacement::create(path, PRIVATE_MODE).and_then(|replacement| {
        replacement.file().write_all(text.as_bytes())?;
        replacement.commit()
    });
    written
        .map(drop)
        .map_err(|why| Failure::new(Exit::Data, format!("cannot write {}: {why}", path.display())))
}
