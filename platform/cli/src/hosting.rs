//! Advice for a cluster that lacks a service, or does not answer. It depends on how the cluster was made.

use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_client::Operator;
use synod_cluster::config::{Cluster, Node};
use synod_cluster::discovery::{TLS_FOLDER, default_file, runner_of};
use synod_cluster::layout::{CLUSTER_FILE, node_file};
use synod_tls::Connector;

use crate::exit::{Exit, Failure};
use crate::program::{program, shell_quote};
use crate::target::CALLED;

/// The default of `synod up --dir`.
const DEFAULT_DIR: &str = "synod-data";
/// Time that the nodes have to list their services. It is used up only if none answers.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);

/// The folder with this process's keys and `cluster.toml`, if `synod init`, `join` or `connect` made it.
pub fn joined_folder() -> Option<PathBuf> {
    let mut files = Connector::current().environment().into_iter();
    let (_, authorities) = files.find(|(variable, _)| *variable == "SYNOD_CA")?;
    let folder = authorities.parent()?;
    (folder.ends_with(TLS_FOLDER) && folder.join(CLUSTER_FILE).exists()).then(|| folder.into())
}

/// The advice for a cluster of which no node answers.
pub fn unreachable_advice() -> &'static str {
    match joined_folder() {
        // `synod up` would start another cluster, and later commands might go to that one.
        Some(_) => "is the cluster running? `synod join` on a member starts its node",
        None => "is the cluster running? `synod up` starts one, and --cluster names another",
    }
}

/// The advice for a cluster that lacks `service`.
pub fn how_to_add(service: &str) -> String {
    match joined_folder() {
        Some(_) => format!(
            "add \"{service}\" to `services` in node.toml on every member, and restart them one at a time"
        ),
        None => format!("`{} up {service}` starts one that does", program()),
    }
}

/// Rewords the failure of a request to `service`, if the cluster is known to lack that
/// service. `cluster` is the value of `--cluster`. The exit code stays, because scripts rely on it.
pub fn explain(mut failure: Failure, service: &str, cluster: Option<&str>) -> Failure {
    // Any other code shows that the service has answered.
    let is_refusal = matches!(failure.exit, Exit::Usage | Exit::NotDone | Exit::Unreachable);
    let file = || cluster.map(PathBuf::from).or_else(|| default_file().ok()?);
    if is_refusal && let Some(dir) = file().and_then(|file| dir_without(service, &file)) {
        let flag = match dir == Path::new(DEFAULT_DIR) {
            true => String::new(),
            false => format!(" --dir {}", shell_quote(&dir)),
        };
        let (synod, dir) = (program(), dir.display());
        failure.what = format!(
            "the cluster in {dir} does not host {service}; nothing was changed; `{synod} \
             down{flag}` and then `{synod} up {service} --detach{flag}` add it, and keep the data"
        );
    } else if is_refusal && joined_folder().is_some() && is_missing(service) {
        let advice = how_to_add(service);
        failure.what =
            format!("the cluster does not host {service}; nothing was changed; {advice}");
    }
    failure
}

/// Whether the cluster that this process has called reports other services, and not this one.
fn is_missing(service: &str) -> bool {
    let Some((addresses, options)) = CALLED.get() else { return false };
    let ask = async {
        let operator = Operator::new(addresses.clone(), options.clone());
        let nodes = operator.nodes(SURVEY_TIMEOUT).await;
        let hosted = nodes.services();
        Ok(!hosted.is_empty() && hosted.iter().all(|other| other.name != service))
    };
    // The caller may be inside a runtime, which cannot be nested.
    std::thread::scope(|scope| matches!(scope.spawn(|| crate::block_on(ask)).join(), Ok(Ok(true))))
}

/// The directory of a cluster's file, if `synod up` runs the cluster and no node has `service`.
fn dir_without(service: &str, file: &Path) -> Option<PathBuf> {
    let nodes = Cluster::read(file).ok()?.nodes;
    runner_of(file)?;
    let dir = file.parent()?;
    let lacks = |id| Node::read(&node_file(dir, id)).is_ok_and(|node| !node.services.has(service));
    nodes.iter().all(|node| lacks(node.id)).then(|| dir.to_owned())
}
