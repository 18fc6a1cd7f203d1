//! The nodes' settings in a backup. A restore applies those that fit a new cluster, and lists the rest.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use serde_json::json;
use synod_cli::target::Target;
use synod_cluster::config::Node;
use synod_cluster::layout::{node_dir, node_file, write_node_file};
use synod_error::{ErrorMessage, bail};
use synod_host::Service;
use synod_http::backup::format::NodeSettings;
use synod_io::file::write_durably;
use synod_rights::{AUTH, BACKUP};
use synod_tls::Credential;
use toml::{Table, Value};

use crate::http::{get_as, json_of};
use crate::survey::Survey;

/// Maximum size of all settings. Readers refuse a manifest of more than 1 MiB.
const MAX_BYTES: usize = 512 << 10;

/// The settings in a node's file and directory.
pub(crate) fn of_node(node: &Node) -> Result<NodeSettings, ErrorMessage> {
    let mut settings = of_directory(node.id, &node.dir, &Service::hosted_by(node)?)?;
    settings.services = node.services.names().map(str::to_owned).collect();

    // Paths need not be text, and certificates are not saved anyway.
    let text = Node { dir: PathBuf::new(), tls: None, ..node.clone() }.to_toml();
    let mut sections: Table = text.parse().expect("the text was just written as TOML");
    sections.retain(|_, value| value.is_table());
    settings.sections = sections.to_string();

    // A node that joins need not name its services. No data shows a front end, but its table does.
    for front in sections
        .keys()
        .filter(|_| node.joins_all_services())
        .filter_map(|name| Service::named(name))
    {
        let named = Node { services: node.services.with(&[front.name.into()]), ..node.clone() };
        if front.requires().is_some() && (front.declaration().check_settings)(&named).is_ok() {
            settings.services.push(front.name.into());
        }
    }
    Ok(settings)
}

/// The settings of these services in a node's directory.
pub(crate) fn of_directory(
    node: u64,
    dir: &Path,
    services: &[Service],
) -> Result<NodeSettings, ErrorMessage> {
    let mut settings = NodeSettings::default();
    settings.node = node;
    for Service { name, .. } in services {
        let path = dir.join(format!("{name}.toml"));
        match fs::read_to_string(&path) {
            Ok(text) => drop(settings.files.insert((*name).to_owned(), text)),
            // The start of a node explains a directory that cannot be used.
            Err(_) if !path.exists() => {}
            Err(error) => bail!("{}: {error}", path.display()),
        }
    }
    Ok(settings)
}

/// Fetches the settings of all members that answer. A restore names the nodes that it has none for.
pub(crate) async fn collect(
    target: &Target,
    survey: &Survey,
    login: Option<&Credential>,
) -> Vec<NodeSettings> {
    let members = survey
        .nodes
        .iter()
        .filter(|node| survey.members.iter().any(|member| member.node == node.status.node));
    let requests = members.map(async |node| {
        let path = "/backup/settings";
        let response = get_as(target, &node.address, path, login).await.ok()?;
        json_of::<NodeSettings>(response).await.ok()
    });
    let mut size_bytes = 0;
    let fits = |settings: &NodeSettings| {
        size_bytes += json!(settings).to_string().len();
        size_bytes <= MAX_BYTES
    };
    join_all(requests).await.into_iter().flatten().take_while(fits).collect()
}

/// The treatment of `[backup]` in a restore.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Schedule {
    /// The new cluster takes the place of the old one.
    Continue,
    /// The new cluster may be a trial, which must not add its backups to the real ones.
    Omit,
}

/// Gives the `saved` settings to nodes 1 to `count` of the new cluster in `dir`. Returns lines for
/// the operator.
pub(crate) fn restore(
    saved: &[NodeSettings],
    schedule: Schedule,
    dir: &Path,
    count: u64,
) -> io::Result<Vec<String>> {
    if saved.is_empty() {
        let line = "NOT restored: the nodes' settings, and services that have no data of their own; \
                    older programs do not save them";
        return Ok(vec![line.into()]);
    }
    // Replacements have ids above the number of nodes. They take the ids that are free.
    let mut others = saved.iter().filter(|old| old.node > count);
    let mut lines = Vec::new();
    let mut has_schedule = false;
    for id in 1..=count {
        let Some(old) = saved.iter().find(|old| old.node == id).or_else(|| others.next()) else {
            lines.push(format!(
                "NOT restored on node {id}: any settings; the backup has none for it"
            ));
            continue;
        };
        let Outcome { restored, left } = restore_node(old, schedule, dir, id)?;
        has_schedule |= schedule_of(old).is_some();
        if !restored.is_empty() {
            lines.push(format!(
                "Node {id} has the settings of old node {}: {}",
                old.node,
                restored.join(", ")
            ));
        }
        if !left.is_empty() {
            lines.push(format!("NOT restored on node {id}: {}", left.join(", ")));
        }
    }

    // The old nodes that took the backups may have no successors.
    if schedule == Schedule::Continue
        && !has_schedule
        && let Some((old, section)) =
            saved.iter().find_map(|old| Some((old.node, schedule_of(old)?)))
    {
        let mut outcome = Outcome::default();
        restore_sections(&section, schedule, &node_file(dir, 1), &mut outcome)?;
        let verb = if outcome.left.is_empty() { "has" } else { "CANNOT use" };
        lines.push(format!("Node 1 {verb} the [{BACKUP}] of old node {old}"));
    }

    let unused = others.filter(|old| !old.sections.is_empty() || !old.files.is_empty());
    lines.extend(unused.map(|old| format!("NOT restored: the settings of old node {}", old.node)));
    Ok(lines)
}

/// A node's `[backup]`, as TOML.
fn schedule_of(settings: &NodeSettings) -> Option<String> {
    let section = settings.sections.parse::<Table>().ok()?.remove_entry(BACKUP)?;
    Some(Table::from_iter([section]).to_string())
}

/// The names of one node's settings.
#[derive(Default)]
struct Outcome {
    restored: Vec<String>,
    left: Vec<String>,
}

fn restore_node(
    old: &NodeSettings,
    schedule: Schedule,
    dir: &Path,
    id: u64,
) -> io::Result<Outcome> {
    let mut outcome = Outcome::default();
    restore_sections(&old.sections, schedule, &node_file(dir, id), &mut outcome)?;
    for (service, text) in &old.files {
        let name = format!("{service}.toml");
        // Any other name could lead out of the directory, or replace the node's identity.
        if Service::named(service).is_some() {
            write_durably(&node_dir(dir, id).join(&name), text.as_bytes())?;
            outcome.restored.push(name);
        } else {
            outcome.left.push(name);
        }
    }

    let unknown = old.services.iter().filter(|name| Service::named(name).is_none());
    outcome.left.extend(unknown.map(|name| format!("the service {name}")));
    if old.services.is_empty() {
        outcome
            .left
            .push("its configuration file, and services that have no data of their own".into());
    } else if old.services.iter().any(|name| name == AUTH) {
        outcome.left.push("[tls] and the certificates".into());
    }
    Ok(outcome)
}

fn restore_sections(
    sections: &str,
    schedule: Schedule,
    file: &Path,
    outcome: &mut Outcome,
) -> io::Result<()> {
    let parse = |text: &str| text.parse::<Table>().map_err(io::Error::other);
    let mut text = fs::read_to_string(file)?;
    for (section, values) in parse(sections)? {
        let Value::Table(values) = values else { continue };
        let (portable, mut left): (Table, Table) =
            values.into_iter().partition(|(key, _)| is_portable(&section, key, schedule));
        let mut merged = parse(&text)?;
        if let Value::Table(table) = merged.entry(section.clone()).or_insert(Table::new().into()) {
            table.extend(portable.clone());
        }

        // A section's values depend on each other, so it is taken as a whole or not at all. With a
        // bare file name, `dir` stays relative.
        match Node::of(Path::new("node.toml"), &merged.to_string()) {
            _ if portable.is_empty() => {}
            Ok(node) => {
                text = node.to_toml();
                outcome.restored.push(format!("[{section}]"));
            }
            Err(_) => left.extend(portable),
        }
        outcome.left.extend(left.iter().map(|(key, value)| format!("{section}.{key} = {value}")));
    }
    write_node_file(file, &text)
}

/// Whether a setting is right for a new cluster, which may be a trial on another machine.
fn is_portable(section: &str, key: &str, schedule: Schedule) -> bool {
    let ports = Service::named(section).map(|service| service.declaration().profile.ports);
    match (section, key) {
        (BACKUP, _) => schedule == Schedule::Continue,
        ("listen", _) => false,
        // The settings of the old certificates would keep the new nodes from starting.
        (AUTH, _) => false,
        // A restored cluster starts at the newest feature level.
        ("limits", "peer_version") => false,
        _ => !ports
            .into_iter()
            .flatten()
            .any(|port| [port.address_key, port.listen_key].contains(&key)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_in_the_old_certificates_are_listed_and_not_restored() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("node1.toml");
        let addresses = "client = '127.0.0.1:1'\npeer = '127.0.0.1:2'";
        fs::write(&file, format!("cluster = '541ab5484aa97e54'\nid = 1\ndir = 'node1'\n[[node]]\nid = 1\n{addresses}\n")).unwrap();

        let mut outcome = Outcome::default();
        restore_sections(
            "[auth]\nnames = ['old']\n[limits]\nmax_unanswered_requests = 70000\n",
            Schedule::Omit,
            &file,
            &mut outcome,
        )
        .unwrap();
        assert_eq!(outcome.left, [r#"auth.names = ["old"]"#]);
        assert_eq!(outcome.restored, ["[limits]"]);
    }
}
