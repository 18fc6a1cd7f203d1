//! `serve`: translates ZooKeeper's configuration into a node's file, and becomes `synod node`.
//!
//! A server's quorum port becomes the node's peer port. Its election port serves synod's own commands
//! and HTTP. `properties` reads the configuration, `settings` translates it, and `membership` decides
//! whether the server founds a cluster or joins one.

mod membership;
mod properties;
mod settings;
#[cfg(test)]
mod tests;

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::cannot_start;
use synod_cli::{LogFormat, block_on};
use synod_cluster::config::{Cluster, Node, Setting};
use synod_io::file::{PRIVATE_MODE, Replacement, create_dir_durably};
use synod_zookeeper_files::Directory;
use synod_zookeeper_server::{DECLARATION, stored_cluster};

use properties::Properties;
use settings::Translation;

/// The node's directory and files within `dataDir`.
const NODE_DIR: &str = "synod";
const NODE_FILE: &str = "synod-node.toml";
const CLUSTER_FILE: &str = "synod-cluster.toml";
/// Holds the zxid in the name of ZooKeeper's newest file, as it was at the first start.
const ORIGIN_FILE: &str = "synod-origin";
/// ZooKeeper often has a small volume of its own.
const DISK_RESERVE_BYTES: i64 = 64 << 20;

fn unusable(why: impl std::fmt::Display) -> Failure {
    Failure::new(Exit::Data, format!("{why}; nothing was changed"))
}

pub(crate) fn run(config: &Path, log_format: LogFormat) -> Result<Exit> {
    let refused =
        |why: String| Failure::usage(format!("{}: {why}; nothing was changed", config.display()));
    let flags = ["JAVA_OPTS", "KAFKA_OPTS", "JVMFLAGS", "SERVER_JVMFLAGS"]
        .map(|name| std::env::var(name).unwrap_or_default())
        .join(" ");
    let mut properties = Properties::read(config, &flags).map_err(refused)?;
    let translation = Translation::of(&mut properties).map_err(refused)?;

    let data_dir = &translation.data_dir;
    let stored = stored_cluster(&data_dir.join(NODE_DIR)).map_err(unusable)?;
    let newest = check_files(&translation, stored.is_some())?;
    let file = data_dir.join(NODE_FILE);
    let previous = Node::read(&file).ok().filter(|_| stored.is_some());
    let mut node =
        block_on(async { Ok(membership::node(&translation, stored, previous.as_ref()).await) })?
            .map_err(refused)?;
    node.set(&Setting::new("limits", "disk_reserve_bytes", DISK_RESERVE_BYTES));
    translation.settings.iter().for_each(|setting| node.set(setting));
    DECLARATION.check(&Node::of(&file, &node.to_toml())?).map_err(refused)?;

    let cluster = Cluster {
        cluster: node.cluster,
        engine: node.engine,
        tls: None,
        nodes: node.nodes.clone(),
    };
    create_dir_durably(data_dir)
        .map_err(|why| unusable(format!("{}: {why}", data_dir.display())))?;
    write(&file, &node.to_toml())?;
    write(&data_dir.join(CLUSTER_FILE), &cluster.to_toml())?;
    if stored.is_none() {
        write(&data_dir.join(ORIGIN_FILE), &newest)?;
    }

    let mut stderr = std::io::stderr();
    for warning in &properties.warnings {
        match log_format {
            LogFormat::Text => writeln!(stderr, "warning: {warning}"),
            LogFormat::Json => {
                writeln!(stderr, "{}", serde_json::json!({ "level": "WARN", "message": warning }))
            }
        }
        .ok();
    }
    let mut command =
        std::process::Command::new(std::env::current_exe().map_err(|why| cannot_start(&why))?);
    command.args(["node", "--log-format", log_format.name(), "--config"]).arg(file);
    command.args(translation.overrides.iter().flat_map(|setting| ["--set", setting]));
    Err(cannot_start(&command.exec()))
}

/// Checks the files that ZooKeeper has left. Returns the contents of [`ORIGIN_FILE`].
fn check_files(translation: &Translation, has_run: bool) -> Result<String> {
    let Translation { data_dir, log_dir, .. } = translation;
    let directory = Directory::list(data_dir, log_dir.as_deref()).map_err(unusable)?;
    let newest = format!("{:x}\n", directory.newest_name());
    if directory.is_empty() {
        return Ok(newest);
    }
    if !has_run {
        // The node reads them again if it needs them. Damage should stop its start, not its cluster.
        directory.read().map_err(unusable)?;
    } else if std::fs::read_to_string(data_dir.join(ORIGIN_FILE)).ok().as_ref() != Some(&newest) {
        return Err(unusable(format!(
            "ZooKeeper's files in {0} have changed since synod first ran there, so the two have different data. \
             To go on with ZooKeeper's, remove {0}/{NODE_DIR} on every server; with synod's, move version-2 away",
            data_dir.display()
        )));
    }
    Ok(newest)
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
