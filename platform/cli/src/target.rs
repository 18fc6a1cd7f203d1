//! Selects the cluster of a command: the one that the user names, or the only one in reach.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use clap::Args;
use synod_client::{KvClient, OpenError, Operator, Options, ask_admin};
use synod_cluster::config::{Cluster, is_host_and_port};
use synod_cluster::discovery::{
    SYSTEM_HOME, TLS_FOLDER, default_file, in_reach, joined, local, runner_of, serves,
};
use synod_cluster::layout::CLUSTER_FILE;
use synod_cluster::lock::Holder;
use synod_engine::{ClusterId, FoundingId, NodeId};
use synod_lifecycle::{AdminReply, AdminRequest};
use synod_tls::Connector;

use crate::exit::{Exit, Failure, Result};

const DEFAULT_TIMEOUT_MS: u64 = 5_000;

/// Longest wait for one node's handshake, in milliseconds. A node that hangs can cost this long.
const MAX_OPEN_TIMEOUT_MS: u64 = 5_000;

/// Upper limit on timeouts, so that adding one to an instant cannot overflow.
const YEAR_MS: u64 = 365 * 86_400_000;

/// Time that a node has to explain why a command has failed, in milliseconds.
const EXPLAIN_TIMEOUT_MS: u64 = 300;

/// The cluster that this process has called.
pub(crate) static CALLED: OnceLock<(Vec<String>, Options)> = OnceLock::new();

/// The flags that select a command's cluster.
#[derive(Args, Clone, Debug)]
pub struct ClusterArgs {
    /// A cluster.toml, or any addresses of nodes: `host:port,host:port` [default: the running `synod up`]
    #[arg(long, value_name = "FILE|ADDRESSES", env = "SYNOD_CLUSTER", global = true)]
    pub cluster: Option<String>,
    /// Maximum time to wait for the cluster, in milliseconds [default: 5000]
    #[arg(long, global = true, value_parser = clap::value_parser!(u64).range(1..))]
    pub timeout_ms: Option<u64>,
    /// Print JSON, for programs: one object per line
    #[arg(long, global = true)]
    pub json: bool,
}

/// A cluster that a client can call.
#[derive(Debug)]
pub struct Target {
    /// Addresses of the nodes: those that the user gave, or the client addresses in `cluster.toml`.
    pub addresses: Vec<String>,
    /// The contents of `cluster.toml`, unless the user gave addresses.
    pub cluster: Option<Cluster>,
    /// The `synod up` process that runs the cluster, if it is on this machine.
    pub runner: Option<Holder>,
    pub options: Options,
    /// The deadline for the command's requests.
    pub deadline: Instant,
}

impl Target {
    /// Like [`ClusterArgs::target`], for a command that has only the flag `--cluster`.
    pub fn named(cluster: Option<String>) -> Result<Self> {
        ClusterArgs { cluster, timeout_ms: None, json: false }.target()
    }

    /// The addresses for requests over HTTP. There is at least one.
    pub fn http_addresses(&self) -> Result<Vec<String>> {
        let listed = self.cluster.as_ref().map(Cluster::http_addresses);
        let addresses = listed.unwrap_or_else(|| self.addresses.clone());
        if addresses.is_empty() {
            return Err(Failure::usage("no node has an `http` address; nothing was changed"));
        }
        Ok(addresses)
    }

    /// The addresses for requests over HTTP, for commands that need no `http` in `cluster.toml`.
    pub fn http_or_client_addresses(&self) -> Vec<String> {
        let listed = self.cluster.as_ref().map(Cluster::http_or_client_addresses);
        listed.unwrap_or_else(|| self.addresses.clone())
    }

    /// Connects a client whose calls all end by the command's deadline.
    pub async fn connect(&self) -> Result<KvClient> {
        let kv = KvClient::connect(self.addresses.clone(), self.options.clone()).await?;
        Ok(kv.with_deadline(self.deadline))
    }

    pub fn operator(&self) -> Operator {
        let configured = self.cluster.iter().flat_map(|cluster| &cluster.nodes);
        let known = configured.map(|node| (node.client.clone(), NodeId(node.id)));
        let operator = Operator::new(self.addresses.clone(), self.options.clone());
        operator.knowing(known).until(self.deadline)
    }
}

impl ClusterArgs {
    /// Finds the cluster, and [installs](Connector::install) its connector for all clients of this
    /// process. If a file names the cluster, nodes of other clusters refuse these clients.
    pub fn target(&self) -> Result<Target> {
        let target = self.find().map_err(|failure| failure.in_json(self.json))?;
        CALLED.get_or_init(|| (target.addresses.clone(), target.options.clone()));
        Ok(target)
    }

    fn find(&self) -> Result<Target> {
        let timeout_ms = self.timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS);
        let deadline = Instant::now() + Duration::from_millis(timeout_ms.min(YEAR_MS));
        // A longer time limit also gives a slow node longer for its handshake.
        let open_timeout_ms =
            (timeout_ms / 5).clamp(Options::default().open_timeout_ms, MAX_OPEN_TIMEOUT_MS);
        let options = Options { timeout_ms, open_timeout_ms, ..Options::default() };
        let file = match &self.cluster {
            Some(name) if Path::new(name).exists() => PathBuf::from(name),
            Some(typed) if typed.contains(':') => {
                let is_https = typed.contains("https://");
                let typed = typed.split(',').filter(|address| !address.trim().is_empty());
                let addresses: Vec<String> = typed.map(address).collect::<Result<_>>()?;
                let file = local().into_iter().find(|file| serves(file, &addresses));
                // Typed addresses mean whichever cluster answers there, such as a restored one.
                let connector = connector_for_addresses(is_https, file.as_deref(), &addresses)?;
                connector.with_cluster(None).install();
                let runner = file.and_then(|file| runner_of(&file));
                return Ok(Target { addresses, cluster: None, runner, options, deadline });
            }
            Some(name) => {
                let what = format!("{name} is neither a file nor addresses host:port,host:port");
                return Err(Failure::usage(what));
            }
            None => default_file()?.ok_or_else(no_cluster)?,
        };
        let cluster = Cluster::read(&file)?;
        cluster.connector()?.install();
        let addresses = cluster.nodes.iter().map(|node| node.client.clone()).collect();
        let options = Options { cluster: Some(ClusterId(cluster.cluster)), ..options };
        let runner = runner_of(&file);
        Ok(Target { addresses, cluster: Some(cluster), runner, options, deadline })
    }
}

/// The failure of a command that finds no cluster. That of the machine may be hidden from this user.
fn no_cluster() -> Failure {
    let file = Path::new(SYSTEM_HOME).join(TLS_FOLDER).join(CLUSTER_FILE);
    let what = match file.try_exists() {
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => format!(
            "this machine belongs to a cluster, but you may not read {}; use sudo, or get your own \
             login with `sudo synod access invite --user USER`",
            file.display()
        ),
        _ => {
            "no cluster is running here; `synod up` starts one, and --cluster names another".into()
        }
    };
    Failure::new(Exit::Unreachable, what)
}

/// Adds the cause to a failure if the cluster waits for the end of an upgrade, or is another
/// founding than its file names. To the clients of most protocols, it seems to be down or to have no leader.
pub fn explain(failure: &mut Failure) {
    let is_unserved = matches!(failure.exit, Exit::NotDone | Exit::Unreachable);
    let Some((addresses, options)) = CALLED.get().filter(|_| is_unserved) else { return };
    let options = Options { timeout_ms: EXPLAIN_TIMEOUT_MS, ..options.clone() };
    let first_health = async {
        for address in addresses {
            match ask_admin(address, &AdminRequest::Health, &options).await {
                Ok(AdminReply::Health(health)) => return Ok(Some(health)),
                // The command's time is used up, so only one silent node is waited for.
                Err(OpenError::Timeout) => break,
                _ => {}
            }
        }
        Ok(None)
    };
    // A node of another founding would refuse this question too.
    let first_health = Connector::current().with_named_founding(None).scope(first_health);
    let Ok(Some(health)) = crate::block_on(first_health) else { return };
    if let Some(problem) = health.closed_gate() {
        failure.what += &format!("\nThe cause: {problem}\n{}", problem.advice);
    }
    if let Some(named) = Connector::current().named_founding().map(FoundingId)
        && let Some(found) = health.founding.as_ref().filter(|found| **found != named.to_string())
    {
        failure.what += &format!(
            "\nThe cause: a node belongs to founding {found}, and cluster.toml names {named}\n\
             If the cluster was founded again on purpose, delete the line `#:founding` from that \
             file. See docs/operate/three-machines.md"
        );
    }
}

/// Returns the addresses for a URL such as `synod://HOSTS/PATH`, and installs the connector for
/// them, which clients keep from their creation. Empty `hosts` mean the cluster that other commands find.
pub fn addresses_in_url(hosts: &str) -> Result<Vec<String>> {
    // The connector from before the first call, for hosts of no known cluster.
    static ORIGINAL: OnceLock<Connector> = OnceLock::new();
    let original = ORIGINAL.get_or_init(Connector::current).clone().with_cluster(None);
    let cluster = std::env::var("SYNOD_CLUSTER").ok().filter(|name| !name.is_empty());
    if hosts.is_empty() {
        return Ok(Target::named(cluster)?.http_or_client_addresses());
    }
    let addresses: Vec<_> = hosts.split_terminator(',').map(str::to_owned).collect();
    let mut files = cluster.map(PathBuf::from).into_iter().chain(in_reach());
    let Some(file) = files.find(|file| serves(file, &addresses)) else {
        original.install();
        return Ok(addresses);
    };

    // A job writes the addresses of a file into its URLs, which then still mean that file's cluster.
    let described = Cluster::read(&file)?;
    let is_from_file = described.http_or_client_addresses() == addresses;
    described.connector()?.with_cluster(is_from_file.then_some(described.cluster)).install();
    Ok(addresses)
}

/// The connector for typed addresses. `local` is the file of the local cluster, if the addresses
/// belong to it. An `https://` URL that `synod up --secure` has printed uses that file's certificates.
/// So does any address of a cluster that this machine has joined.
fn connector_for_addresses(
    is_https: bool,
    local: Option<&Path>,
    addresses: &[String],
) -> Result<Connector> {
    let unusable = |error| Failure::usage(format!("{error}; nothing was changed"));
    let has_authority = std::env::var_os("SYNOD_CA").is_some_and(|path| !path.is_empty());
    let joined = joined().into_iter().find(|file| local.is_none() && serves(file, addresses));
    let connector = match local.filter(|_| is_https).or(joined.as_deref()) {
        Some(file) if !has_authority => Cluster::read(file)?.connector()?,
        _ => Connector::from_environment(None).map_err(unusable)?,
    };
    if is_https {
        connector.host_and_port("https://").map_err(unusable)?;
    }
    Ok(connector)
}

/// Parses a typed `host:port` or `http[s]://host:port/`, and returns `host:port`.
pub fn address(typed: &str) -> Result<String> {
    let (typed, bare) = (typed.trim(), synod_tls::address::without_scheme(typed));
    match is_host_and_port(bare) && !bare.contains('/') {
        true => Ok(bare.to_owned()),
        false => Err(Failure::usage(format!("{typed:?} is not host:port; nothing was changed"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_may_have_spaces_and_an_http_prefix() {
        for typed in ["db1:7101", " db1:7101 ", "http://db1:7101", "https://db1:7101/"] {
            assert_eq!(address(typed).unwrap(), "db1:7101");
        }
        assert_eq!(address("[::1]:7101").unwrap(), "[::1]:7101");
        for typed in ["db1", "db1:", "db1:port", ":7101", "ftp://db1:7101", "http://db1:7101/v2"] {
            assert!(address(typed).unwrap_err().what.contains("is not host:port"), "{typed}");
        }
    }
}
