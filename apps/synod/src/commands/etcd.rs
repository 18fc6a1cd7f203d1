//! Connects etcd's command line, which is in [`synod_kv_cli::etcd`], to this program's node.

use std::process::ExitCode;

use synod_cli::LogFormat;
use synod_cli::exit::{Exit, Result};
use synod_cluster::config::Node;
use synod_host::Service;
use synod_kv_cli::etcd::{self, NodeParts, Program};
use synod_service::commands::Commands;

use synod_node::Overrides;

pub(crate) static COMMANDS: Commands = Commands { intercept, ..etcd::COMMANDS };

static PROGRAM: Program = Program {
    version: crate::VERSION,
    supervise_as_init: synod_node::supervise_as_init,
    run_node,
    refound: |dir| synod_members::recover::refound(&[dir]).map(|(identity, _)| identity.cluster),
    group_of: |name| Service::named(name).map(|service| service.group),
};

/// Runs before every command, so it also reaches the nodes that are not called `etcd`.
fn intercept() -> Option<ExitCode> {
    synod_kv_etcd::release_memory_with(|| mimalloc::collect(true));
    etcd::intercept(&PROGRAM)
}

fn run_node(config: &Node, parts: NodeParts) -> Result<Exit> {
    let overrides = Overrides {
        has_fixed_services: true,
        has_parent: false,
        listening: Some(parts.listening),
        connector: parts.connector,
        secure: Some(parts.secure),
        removed: Some(parts.removed),
        etcd: Some(parts.options),
    };
    synod_node::run_with(config, overrides, LogFormat::Text)
}

/// Runs `synod restore --data-dir`.
#[cfg(feature = "ops")]
pub(super) fn restore(args: &synod_ops::RestoreArgs) -> Result<Exit> {
    let member = args.member().expect("the caller has checked this");
    let restore = etcd::Restore {
        data_dir: member.data_dir.as_deref().expect("a member has a directory"),
        founders: etcd::Founders {
            name: member.name.as_deref().unwrap_or("default"),
            cluster: member.initial_cluster.as_deref(),
            token: member.initial_cluster_token.as_deref(),
            advertised: member.initial_advertise_peer_urls.as_deref(),
        },
        bump_revision: member.bump_revision,
        json: args.is_json(),
    };
    restore.run(&PROGRAM, || synod_ops::read_for_member(args))
}
