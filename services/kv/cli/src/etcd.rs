//! This program under the name `etcd`: one member of a cluster, from etcd's command line.
//!
//! etcd's flags name only the peer addresses of the other members. Each member therefore serves
//! synod's own protocols at its peer address, and publishes its client URLs through the log.
//!
//! `flags` parses, `checks` refuses what etcd refuses, `settings` has the limits, `members` founds or
//! reopens the cluster, `network` and `tls` have the listeners, and `peer_address` checks their callers.
//! The [`Program`] then runs the node.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cluster::config::{Listen, Member, Node, Services};
use synod_engine::NodeId;
use synod_engines::EngineName;
use synod_error::ErrorMessage;
use synod_kv_etcd::{DECLARATION, ETCD_VERSION, MemberInfo};

pub use declaration::COMMANDS;
use flags::{Flags, Url};
pub use members::Founders;
use members::Members;
use network::Network;
pub use program::{NodeParts, Program};
pub use restore::Restore;
use settings::Settings;

mod checks;
mod declaration;
mod flags;
mod load;
mod logging;
mod members;
mod network;
mod peer_address;
mod program;
mod restore;
mod settings;
mod tls;

/// Runs a member, if this process was started through a link called `etcd`.
pub fn intercept(program: &Program) -> Option<ExitCode> {
    std::env::args_os().next().filter(|name| Path::new(name).ends_with("etcd"))?;
    Some(run(program).inspect_err(Failure::report).unwrap_or_else(|failure| failure.exit).into())
}

/// Runs a member until a signal or a failure stops it.
fn run(program: &Program) -> Result<Exit> {
    let args: std::result::Result<Vec<_>, _> =
        std::env::args_os().skip(1).map(std::ffi::OsString::into_string).collect();
    let args = args.map_err(|_| refused("an argument is not UTF-8"))?;
    let has =
        |name| args.iter().any(|arg| arg.starts_with('-') && arg.trim_start_matches('-') == name);
    if has("version") {
        let version = program.version;
        outln!("etcd Version: {ETCD_VERSION}\nThis is synod {version}, which serves etcd's API.");
        return Ok(Exit::Done);
    }
    if has("help") || has("h") {
        outln!("{}", flags::help());
        return Ok(Exit::Done);
    }
    (program.supervise_as_init)()?;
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
    let (config, parts) = configure(&flags, settings, program).map_err(refused)?;
    (program.run_node)(&config, parts)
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

fn configure(
    flags: &Flags,
    settings: Settings,
    program: &Program,
) -> std::result::Result<(Node, NodeParts), ErrorMessage> {
    let name = name(flags);
    let data_dir = data_dir(flags);
    let Settings { log, limits, mut options } = settings;
    synod_cluster::directory::await_identity(&data_dir.join("synod"), |fault| {
        tracing::warn!("the node waits for a volume: {fault}");
    });
    let members = Members::find(flags, name, &data_dir)?;
    let network = Network::open(flags, &members)?;
    let members = members.save(&data_dir, program)?;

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
    let initial = flags.text("initial-cluster").unwrap_or_default().split(',');
    let initial = initial.filter_map(|entry| Url::parse(entry.trim().split_once('=')?.1));
    options.initial_peers = initial.map(|url| url.address).collect();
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
        // etcd's tools expect `--initial-cluster-state new` to found a cluster, with no further step.
        founds_when_empty: true,
        insecure: false,
        local_users: Vec::new(),
        trusted_hosts: Vec::new(),
        listen: Listen::default(),
        log,
        limits,
        tls: None,
        nodes: members.all.iter().map(addresses).collect(),
    };
    Ok((config, network.into_parts(options)))
}
