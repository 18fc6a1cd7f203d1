//! The node's founding: `--found`, the advice of a node that waits for it, the binding of all
//! clients in the process to it, and the search for peers that forbid a new one.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::program::{program, shell_quote, shell_word};
use synod_cluster::config::Node;
use synod_http::rejoin::{find_damaged, find_waiting};
use synod_runtime::{AnyNode, Founding};
use synod_tls::Connector;

use super::volumes;

/// The id with which a node calls others before it has founded or joined. No founding serves it.
const PENDING: u64 = 0;
/// Pause between two rounds of questions. Several fit in the time that a founding waits for a
/// silent peer.
const INTERVAL: Duration = Duration::from_millis(250);

/// Services create clients while the node starts, so the connector exists before the founding.
static RUNNING: OnceLock<Founding> = OnceLock::new();

/// `synod node --found`. The command runs no node, and fails once the cluster exists, so a unit
/// that keeps the flag does not start.
pub(crate) fn request(config: &Node) -> Result<Exit> {
    if config.join {
        return Err(Failure::usage(
            "the node is set to join a cluster; nothing was changed; to found one, remove `join` \
             from the settings of all its first nodes",
        ));
    }
    volumes::check_access(&config.dir)?;
    synod_host::check_volumes(config).map_err(|fault| volumes::refusal(&fault))?;
    config.runtime_config(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).check()?;

    let dir = config.dir.display();
    config.request_founding().map_err(|error| {
        let what = format!("no cluster can be founded in {dir}: {error}; nothing was changed");
        Failure::new(Exit::Data, what)
    })?;
    let condition = match config.nodes.len() {
        1 => "it runs".to_owned(),
        count => format!("it runs with a majority of the {count} nodes, unless one has data"),
    };
    outln!("Node {} founds the cluster once {condition}. Run nodes without --found.", config.id);
    outln!("This request expires in an hour.");
    Ok(Exit::Done)
}

/// Whether the node awaits a founding of which it is the only voter. Its logs would commit at
/// once, so it waits without them, as for a volume.
pub(crate) fn waits_alone(config: &Node) -> bool {
    config.nodes.len() == 1 && config.awaits_founding()
}

/// Whether the node [waits alone](waits_alone). Any other empty node starts, so that it can vote
/// for a peer's founding, and only logs its advice.
pub(crate) fn must_wait(config: &Node, has_parent: bool) -> Result<bool> {
    match (waits_alone(config), has_parent) {
        (true, true) => Err(Failure::new(Exit::Data, advice(config))),
        (true, false) => Ok(true),
        (false, _) => {
            // The parent has told another node, or reports that none has data.
            if !has_parent && config.awaits_founding() {
                tracing::info!("the node waits: {}", advice(config));
            }
            Ok(false)
        }
    }
}

/// The ways on for a node that awaits a founding, the harmless one first.
pub(crate) fn advice(config: &Node) -> String {
    let dir = shell_quote(&config.dir);
    let preparation = match config.nodes.len() {
        1 => "list the members in its settings".to_owned(),
        // The start has given the directory the incarnation of a founder.
        _ => format!("run `synod repair --force {dir}`"),
    };
    format!(
        "{dir} has no data; if a volume is missing, put it back; to add the node to an existing \
         cluster, stop it, {preparation}, start it with --join, and run `synod members add {}`, or \
         `synod members replace` if it was a member; only for a new cluster, run once, on one node: \
         `{} --found`",
        config.me().client,
        own_command()
    )
}

/// The command line of this node, for `--found`.
fn own_command() -> String {
    let mut words = vec![program().to_owned()];
    let mut args = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    while let Some(word) = args.next() {
        let flag = word.split('=').next().unwrap_or_default();
        if !["--set", "--parent"].contains(&flag) {
            words.push(shell_word(&word));
            continue;
        }

        // The settings in sections have no part in a founding, and may be secrets.
        let value = word.split_once('=').map(|(_, value)| value.to_owned()).or_else(|| args.next());
        let value = value.unwrap_or_default();
        if value.split_once('=').is_some_and(|(key, _)| !key.contains('.')) {
            words.push(format!("--set {}", shell_word(&value)));
        }
    }
    words.join(" ")
}

/// Binds `connector` to the founding in `dir`, and later to that of the [running node](follow).
pub(crate) fn bind(connector: Connector, dir: &Path) -> Connector {
    // A damaged node asks for its rejoin without a runtime. The start reports an unreadable file.
    let stored = Founding::stored(dir).ok().flatten();
    connector.with_founding(move || match RUNNING.get() {
        Some(founding) if founding.is_pending() => Some(PENDING),
        Some(founding) => founding.id().map(|id| id.0),
        None => stored.map(|id| id.0),
    })
}

pub(crate) fn follow(node: &AnyNode) {
    RUNNING.get_or_init(|| node.founding());
}

/// While the node is pending, looks for peers that wait for a volume or are damaged. They have a
/// past, but run no runtime, and so answer only over HTTP.
pub(crate) async fn find_witnesses(config: &Node) -> Infallible {
    let peers = Vec::from_iter(config.nodes.iter().filter(|peer| peer.id != config.id));
    let addresses = || peers.iter().map(|peer| peer.client.as_str());
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(founding) = RUNNING.get().filter(|founding| founding.is_pending()) else {
            return std::future::pending().await;
        };
        let (waiting, damaged) = tokio::join!(find_waiting(addresses()), find_damaged(addresses()));
        for peer in waiting.iter().chain(&damaged).filter(|peer| peer.cluster == config.cluster()) {
            founding.add_witness(peer.node).await;
        }
    }
}
