//! The message for a service that the cluster of `synod up` does not host.

use std::path::{Path, PathBuf};

use synod_cluster::config::{Cluster, Node};
use synod_cluster::discovery::{default_file, runner_of};
use synod_cluster::layout::node_file;

use crate::exit::{Exit, Failure};
use crate::program::{program, shell_quote};

/// The default of `synod up --dir`.
const DEFAULT_DIR: &str = "synod-data";

/// Rewords the failure of a request to `service`, if `synod up` runs the cluster without that
/// service. `cluster` is the value of `--cluster`. The exit code stays, because scripts rely on it.
#[must_use]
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
    }
    failure
}

/// The directory of a cluster's file, if `synod up` runs the cluster and no node has `service`.
fn dir_without(service: &str, file: &Path) -> Option<PathBuf> {
    let nodes = Cluster::read(file).ok()?.nodes;
    runner_of(file)?;
    let dir = file.parent()?;
    let lacks = |id| Node::read(&node_file(dir, id)).is_ok_and(|node| !node.services.has(service));
    nodes.iter().all(|node| lacks(node.id)).then(|| dir.to_owned())
}
