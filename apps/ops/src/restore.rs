//! `synod restore`: creates the directory of a new cluster from a backup.
//!
//! The whole backup is read and checked before anything is written. The cluster is then built in a
//! subfolder and moved up, `cluster.toml` last, so the remains of a crash are never mistaken for a
//! cluster.

use std::fs;
use std::io;
use std::path::Path;

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::print_json;
use synod_cli::program::{program, shell_quote};
use synod_cli::{note, outln};
use synod_cluster::LocalOptions;
use synod_cluster::config::{AUTH, Cluster, Node, Profile};
use synod_cluster::layout::{CLUSTER_FILE, node_dir, node_file, prepare};
use synod_cluster::secured::{self, Mark};
use synod_engines::EngineName;
use synod_host::Service;
use synod_host::backup::{Loaded, facts, found};
use synod_http::backup::WITHOUT_TLS;
use synod_http::backup::format::{Manifest, NodeSettings};
use synod_io::file::{sync_dir, write_durably};

use crate::args::RestoreArgs;
use crate::settings::Schedule;
use crate::{saved, settings};

/// Maximum number of members of a group.
pub(crate) const MAX_NODES: u64 = 64;
/// The subfolder in which the cluster is built.
const UNFINISHED: &str = "unfinished-restore";
/// The file in each new node's directory that holds the backup's id, for the second step.
pub(crate) const ORIGIN_FILE: &str = "restored-from";

/// Identifies a backup, whatever its file is called.
pub(crate) fn backup_id(cluster: &str, taken_ms: u64) -> String {
    format!("{cluster}-{taken_ms}")
}

pub(crate) fn run(args: &RestoreArgs, dir: &Path) -> Result<Exit> {
    is_empty(dir).map_err(|error| unusable(dir, &error))?;
    if !args.skip_hash_check {
        saved::require_checksum(args.file())?;
    }
    let mut loaded = Vec::new();
    let saved = saved::read(args.file(), |service| loaded.push(service))?;
    let options = cluster_options(args, &saved.manifest, &loaded)?;
    let schedule = if args.with_schedule { Schedule::Continue } else { Schedule::Omit };
    let settings = (!args.default_settings).then_some((&saved.manifest.settings[..], schedule));
    let origin = backup_id(&saved.manifest.cluster, saved.manifest.taken_ms);
    let (cluster, notes) = make(dir, &options, &origin, &loaded, settings)?;
    let (id, nodes, engine) = (cluster.cluster, cluster.nodes.len(), cluster.engine);
    let revision = loaded.iter().find_map(|loaded| facts(&loaded.state).remove("revision"));
    let revision = revision.unwrap_or_default();
    if args.json {
        let (id, backup) = (format!("{id:016x}"), saved.as_json());
        print_json(&json!({
            "cluster": id, "nodes": nodes, "engine": engine, "revision": revision, "backup": backup,
        }));
    } else {
        outln!("{}", saved.head("restored"));
        saved.states().for_each(|line| outln!("{line}"));
        let plural = if nodes == 1 { "" } else { "s" };
        outln!("The new cluster is {id:016x}, with {nodes} node{plural} on {engine}.");
        outln!(
            "Keys keep their revisions; new ones follow {revision}. Old sessions and watches end."
        );
        outln!("Start it: {} up --dir {}", program(), shell_quote(dir));
    }
    notes.iter().for_each(|line| note!("{}", line.replace(char::is_control, " ")));
    for hint in loaded.iter().filter_map(Loaded::hint) {
        note!("{}", hint.replace("{synod}", program()));
    }
    if !saved.copies.is_empty() {
        // `restore --into` cannot read a pipe.
        let file = if args.file().is_file() { shell_quote(args.file()) } else { "FILE".into() };
        let cluster = shell_quote(&dir.join(CLUSTER_FILE));
        let names = saved.manifest.copied.join(" and ");
        note!(
            "NOT yet restored: {names}. Once it runs: {} restore {file} --into {cluster}",
            program()
        );
    }
    for left_out in &saved.manifest.left_out {
        note!("NOT in this backup: {}, which begins empty", left_out.name);
    }
    saved.missing_lines().for_each(|line| note!("{line}"));
    Ok(Exit::Done)
}

fn is_empty(dir: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    // The root of a file system has this one.
    match entries.flatten().any(|entry| entry.file_name() != "lost+found") {
        true => {
            Err(io::Error::other("the directory is not empty, and a restore creates a new cluster"))
        }
        false => Ok(()),
    }
}

/// The options of the new cluster: those of the old one, overridden by the arguments.
fn cluster_options(
    args: &RestoreArgs,
    manifest: &Manifest,
    loaded: &[Loaded],
) -> Result<LocalOptions> {
    let engine = args.engine.or_else(|| EngineName::named(&manifest.engine)).unwrap_or_default();
    if let Some(Loaded { service, state }) = loaded.iter().find(|loaded| !loaded.fits(engine)) {
        let (name, epoch) = (service.name, state.epoch);
        return Err(Failure::usage(format!(
            "{name} has reached epoch {epoch}, at which {engine} cannot start; nothing was changed; choose \
             another --engine"
        )));
    }
    let empty = manifest.copied.iter().chain(manifest.left_out.iter().map(|service| &service.name));
    // A service without a state, such as the etcd API, appears only in the nodes' settings.
    let named = manifest.settings.iter().flat_map(|node| &node.services);
    let services = loaded
        .iter()
        .map(|entry| entry.service)
        .chain(empty.chain(named).filter_map(|entry| Service::named(entry)));
    // Users that a cluster has only for the etcd API come with that service, and need no TLS.
    let is_plain = manifest.services.iter().any(|held| held.facts.contains_key(WITHOUT_TLS));
    let implying = Profile::declared().into_iter().find(|profile| profile.implies == Some(AUTH));
    let name = |service: Service| match implying {
        Some(profile) if is_plain && service.name == AUTH => profile.name.to_owned(),
        _ => service.name.to_owned(),
    };
    Ok(LocalOptions {
        services: services.map(name).collect(),
        nodes: Some(args.nodes.unwrap_or(manifest.voters.clamp(1, MAX_NODES))),
        engine: Some(engine),
        port: args.port,
        is_restore: true,
        ..LocalOptions::default()
    })
}

/// Creates the cluster, and cleans up on failure. Also returns lines about its settings.
fn make(
    dir: &Path,
    options: &LocalOptions,
    origin: &str,
    loaded: &[Loaded],
    saved: Option<(&[NodeSettings], Schedule)>,
) -> Result<(Cluster, Vec<String>)> {
    let failed = |error| unusable(dir, &error);
    let missing: Vec<_> = dir.ancestors().take_while(|dir| !dir.exists()).collect();
    let unfinished = dir.join(UNFINISHED);
    fs::create_dir_all(dir).and_then(|()| fs::create_dir(&unfinished)).map_err(failed)?;
    let made = build(&unfinished, options, origin, loaded, saved);
    let made =
        made.and_then(|made| move_up(&unfinished, dir, &made.0).map(|()| made).map_err(failed));
    // Errors are ignored: leftovers are harmless, or keep the next attempt from starting.
    fs::remove_dir_all(&unfinished).ok();
    if made.is_err() {
        missing.iter().for_each(|dir| drop(fs::remove_dir(dir)));
    }
    made
}

fn build(
    dir: &Path,
    options: &LocalOptions,
    origin: &str,
    loaded: &[Loaded],
    saved: Option<(&[NodeSettings], Schedule)>,
) -> Result<(Cluster, Vec<String>)> {
    let (cluster, _hold) = prepare(dir, options)?;

    // The directories may be copied to machines whose files lack [tls].
    let was_secure = loaded.iter().any(|loaded| facts(&loaded.state).contains_key(secured::FACT));
    let has_users = options.services.iter().any(|service| service == AUTH);
    let mark = if was_secure && has_users { Mark::Secured } else { Mark::None };
    for member in &cluster.nodes {
        found(&Node::read(&node_file(dir, member.id))?, loaded)?;
        mark.write(&node_dir(dir, member.id)).map_err(|error| unusable(dir, &error))?;
        write_durably(&node_dir(dir, member.id).join(ORIGIN_FILE), origin.as_bytes())
            .map_err(|error| unusable(dir, &error))?;
    }
    let count = cluster.nodes.len() as u64;
    let notes = saved.map(|(saved, schedule)| settings::restore(saved, schedule, dir, count));
    let notes = notes.transpose().map_err(|error| unusable(dir, &error))?;
    Ok((cluster, notes.unwrap_or_default()))
}

/// Moves each file only after everything that it refers to. A node that found no data would start
/// empty.
fn move_up(from: &Path, to: &Path, cluster: &Cluster) -> io::Result<()> {
    let of_nodes =
        |end: &str| cluster.nodes.iter().map(|node| format!("node{}{end}", node.id)).collect();
    for names in [of_nodes(""), of_nodes(".toml"), vec![CLUSTER_FILE.to_owned()]] {
        names.iter().try_for_each(|name| fs::rename(from.join(name), to.join(name)))?;
        sync_dir(to)?;
    }
    Ok(())
}

fn unusable(dir: &Path, error: &io::Error) -> Failure {
    let what = format!("{} cannot be used: {error}; nothing was restored", dir.display());
    Failure::new(Exit::Data, what)
}
