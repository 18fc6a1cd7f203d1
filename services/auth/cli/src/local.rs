//! `synod up --secure`: certificates for a cluster of this machine, and `[tls]` in its files.

use std::fs;
use std::path::Path;
use std::time::Duration;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cluster::LocalOptions;
use synod_cluster::config::{Cluster, Node};
use synod_cluster::layout::{CLUSTER_FILE, node_file, prepare, write_node_file};
use synod_error::ErrorMessage;
use synod_io::file::write_durably;
use synod_rights::{AUTH, ROOT};
use synod_tls::address::host;
use synod_tls::authority::{Authority, CA, REVOKED, Subject};

const CERTS: &str = "certs";
const YEAR: Duration = Duration::from_secs(365 * 86_400);

/// Secures the cluster in `dir` if `is_asked`, or if it has users, as after a restore from a secure
/// cluster. Creates the cluster first if there is none. `cluster.toml` is changed last, so that the
/// next call finishes an interrupted one.
pub(crate) fn secure(dir: &Path, options: &LocalOptions, is_asked: bool) -> Result<()> {
    let file = dir.join(CLUSTER_FILE);
    let there = Cluster::read(&file).ok();
    let has_users = |cluster: &Cluster| {
        Node::read(&node_file(dir, cluster.nodes[0].id)).is_ok_and(|node| node.has_users())
    };
    let is_wanted = is_asked
        || options.services.iter().any(|service| service == AUTH)
        || there.as_ref().is_some_and(has_users);
    if !is_wanted || there.is_some_and(|cluster| cluster.tls.is_some()) {
        return Ok(());
    }
    let (cluster, _hold) = prepare(dir, options)?;
    let (certs, failed) =
        (dir.join(CERTS), |why: ErrorMessage| Failure::new(Exit::Data, why.to_string()));
    let authority = match certs.join(CA).exists() {
        true => Authority::open(&certs),
        false => Authority::create(&certs, 10 * YEAR),
    };
    let authority = authority.map_err(failed)?;
    for member in &cluster.nodes {
        let (name, file) = (format!("node{}", member.id), node_file(dir, member.id));
        if Node::read(&file)?.tls.is_some() {
            continue;
        }
        let addresses = [&member.client].into_iter().chain(&member.http);
        let mut hosts: Vec<String> = addresses.map(|address| host(address).into()).collect();
        hosts.push("localhost".into());
        hosts.dedup();
        authority.issue(&name, Subject::Node(&hosts), YEAR).map_err(failed)?;
        add_section(&file, &name, &format!("revoked = \"{CERTS}/{REVOKED}\"\n"))?;
    }
    authority.issue(ROOT, Subject::User, YEAR).map_err(failed)?;
    add_section(&file, ROOT, "")
}

fn add_section(file: &Path, name: &str, more: &str) -> Result<()> {
    let section = format!(
        "\n[tls]\nca = \"{CERTS}/{CA}\"\ncert = \"{CERTS}/{name}.pem\"\nkey = \"{CERTS}/{name}.key\"\n{more}"
    );
    let text = fs::read_to_string(file).map(|text| text + &section);
    // Other users may read the cluster's file, but a node's may hold a secret.
    let write = |text: String| match name {
        ROOT => write_durably(file, text.as_bytes()),
        _ => write_node_file(file, &text),
    };
    text.and_then(write).map_err(|error| {
        Failure::new(Exit::Data, format!("cannot write {}: {error}", file.display()))
    })
}
