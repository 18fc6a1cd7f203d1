//! This program under the name `etcd`: one member of a cluster, from etcd's command line.
//!
//! etcd's flags name only the peer addresses of the other members. Each member therefore serves
//! synod's own protocols at its peer address, and publishes its client URLs through the log.
//!
//! `flags` parses, `checks` refuses what etcd refuses, `settings` has the limits, `members` founds or
//! reopens the cluster, `network` and `tls` have the listeners, and `peer_address` checks their callers.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::{LogFormat, outln};
use synod_cluster::config::{Listen, Member, Node, Services};
use synod_engine::NodeId;
use synod_engines::EngineName;
use synod_kv_etcd::{DECLARATION, ETCD_VERSION, MemberInfo};

use super::node::{self, Overrides};
use crate::VERSION;
pub(crate) use declaration::COMMANDS;
use flags::{Flags, Url};
use members::Members;
use network::Network;
use settings::Settings;

mod checks;
mod declaration;
mod flags;
mod load;
mod logging;
mod members;
mod network;
mod peer_address;
#[cfg(feature = "ops")]
pub(super) mod restore;
mod settings;
mod tls;

/// Whether this program was started through a link called `etcd`.
fn is_called() -> bool {
    std::env::args_os().next().is_some_and(|program| Path::new(&program).ends_with("etcd"))
}

fn main() -> ExitCode {
    run().inspect_err(Failure::report).unwrap_or_else(|failure| failure.exit).into()
}

/// Runs a member until a signal or a failure stops it.
fn run() -> Result<Exit> {
    let args: std::result::Result<Vec<_>, _> =
        std::env::args_os().skip(1).map(std::ffi::OsString::into_string).collect();
    let args = args.map_err(|_| refused("an argument is not UTF-8"))?;
    let has =
        |name| args.iter().any(|arg| arg.starts_with('-') && arg.trim_start_matches('-') == name);
    if has("version") {
        outln!("etcd Version: {ETCD_VERSION}\nThis is synod {VERSION}, which serves etcd's API.");
        return Ok(Exit::Done);
    }
    if has("help") || has("h") {
        outln!("{}", flags::help());
        return Ok(Exit::Done);
    }
    node::supervise_as_init()?;
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        Some((name.into_string().ok()?, value.to_string_lossy().into_owned()))
    });
    let mut flags = Flags::parse(&args, variables);
    let settings = Settings::of(&mut flags);
    flags.check(tls::check);
    let data_dir = data_dir(&flags);
    checks::run(&mut flags, &data_dir);
    flags.verdict().map_err(refused)?;

    logging::start(&flags).map_err(refused)?;
    let (config, overrides) = configure(&flags, settings).map_err(refused)?;
    node::run_with(&config, overrides, LogFormat::Text)
}

fn refused(why: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("{why}; nothing was changed"))
}

fn name(flags: &Flags) -> &str {
    flags.text("name").unwrap_or("default")
}

fn data_dir(flags: &Flags) -> PathBuf {
    flags.text("data-dir").map_or(format!("{}.etcd", name(flags)).into(), PathBuf::from)
}

fn configure(flags: &Flags, settings: Settings) -> std::result::Result<(Node, Overrides), String> {
    let name = name(flags);
    let data_dir = data_dir(flags);
    let Settings { log, limits, mut options } = settings;
    let members = Members::find(flags, name, &data_dir)?;
    let network = Network::open(flags, &members)?;
    let members = members.save(&data_dir)?;

    let describe = |member: &members::Member| MemberInfo {
        name: member.name.clone(),
        peer_urls: vec![member.peer_url.to_string()],
        client_urls: match member.id == members.own_id {
            true => network.advertised.iter().map(Url::to_string).collect(),
            false => Vec::new(),
        },
    };
    options.members =
        members.all.iter().map(|member| (NodeId(member.id), describe(member))).collect();
    (options.publishes_member, options.admission) = (true, network.admission);
    let addresses = |member: &members::Member| {
        let peer = member.peer_url.address.clone();
        Member { id: member.id, client: peer.clone(), http: Some(peer.clone()), peer }
    };
    let config = Node {
        id: members.own_id,
        dir: data_dir.join("synod"),
        cluster: members.cluster,
        engine: EngineName::default(),
        services: Services::default().with(&[DECLARATION.profile.name.into()]),
        join: members.joins,
        listen: Listen::default(),
        log,
        limits,
        cache: Default::default(),
        tls: None,
        nodes: members.all.iter().map(addresses).collect(),
    };
    Ok((config, network.into_overrides(options)))
}
