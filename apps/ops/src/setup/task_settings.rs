//! The `tasks.toml` of a new machine. The cluster's settings pass from one machine to the next, and a
//! machine's own settings and addresses do not.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use synod_auth_server::folder::Folder;
use synod_auth_server::wire::{Directory, TASK_SETTINGS};
use synod_cli::exit::Result;
use synod_cli::note;
use synod_cluster::config::Node;
use toml::{Table, Value};

use super::failed;
use super::home::Home;
use synod_auth_cli::nodes::Nodes;

const TIMEOUT: Duration = Duration::from_secs(5);

/// The settings of a new cluster: DNS is on, at its default port.
pub(super) const OF_NEW_CLUSTER: &str = "[dns]";
/// The tables that are equal on all members.
pub(super) const OF_MEMBERS: &[&str] = &["master", "dns", "files"];
/// The tables that also apply to an agent that is no member.
pub(super) const OF_AGENTS: &[&str] = &["files"];

/// Adds these `tables` of another machine's `settings` to the file in `dir`, unless it has them.
pub(super) fn inherit(dir: &Path, settings: &str, tables: &[&str]) -> Result<()> {
    let folder = Folder(dir.into());
    let own_text = folder.read(TASK_SETTINGS).map_err(failed)?.unwrap_or_default();
    let own = parse(&own_text, "this machine's")?;

    let mut added = parse(settings, "the member's")?;
    added.retain(|name, _| tables.contains(&name) && !own.contains_key(name));
    if added.is_empty() {
        return Ok(());
    }
    remove_addresses(&mut added);
    let write = || {
        fs::create_dir_all(dir)?;
        folder.write(TASK_SETTINGS, format!("{own_text}\n{added}").trim_start())
    };
    write().map_err(|error: io::Error| failed(format!("{}: {error}", dir.display())))
}

/// Asks the other members for the settings of a node that has lost its data, and has no token.
pub(super) async fn recover(home: &Home, node: &Node) -> Result<()> {
    if !node.services.has("tasks") || node.dir.join(TASK_SETTINGS).exists() {
        return Ok(());
    }
    let members = home.folder.cluster().map(|cluster| cluster.nodes).unwrap_or_default();
    let others = members.into_iter().filter(|member| member.id != node.id);
    let others = Nodes::new(others.map(|member| member.client).collect(), TIMEOUT, false);
    home.log_in()?;
    match others.ask::<Directory>("directory", "null").await {
        Ok(directory) => inherit(&node.dir, &directory.task_settings, OF_MEMBERS),
        // The certificate may have expired, and only the node's start renews it.
        Err(_) => {
            note!("No member has sent its {TASK_SETTINGS}. Copy that file, and restart this node.");
            Ok(())
        }
    }
}

/// Fits the restored file in `dir` to a machine that may have another address.
pub(super) fn relocate(dir: &Path) -> Result<()> {
    let folder = Folder(dir.into());
    let Some(text) = folder.read(TASK_SETTINGS).map_err(failed)? else { return Ok(()) };
    let restored = parse(&text, "the backup's")?;
    let mut settings = restored.clone();
    remove_addresses(&mut settings);
    if settings == restored {
        return Ok(());
    }
    note!("NOT restored: the old machine's addresses in {TASK_SETTINGS}");
    folder.write(TASK_SETTINGS, &settings.to_string()).map_err(failed)
}

fn parse(text: &str, whose: &str) -> Result<Table> {
    text.parse().map_err(|error| failed(format!("{whose} {TASK_SETTINGS}: {error}")))
}

fn remove_addresses(settings: &mut Table) {
    if let Some(Value::Table(agent)) = settings.get_mut("agent") {
        agent.remove("hostname");
        // Localhost and the wildcard mean the same on every machine, here and below.
        let listen = agent.get("listen").and_then(|listen| listen.as_str()?.parse().ok());
        if listen.is_some_and(is_of_one_machine) {
            agent.remove("listen");
        }
    }
    if let Some(Value::Table(dns)) = settings.get_mut("dns")
        && let Some(listen) = dns.get("listen").and_then(Value::as_str)
        && let Ok(listen) = listen.parse::<SocketAddr>()
        && is_of_one_machine(listen.ip())
    {
        dns.remove("listen");
        dns.insert("port".into(), i64::from(listen.port()).into());
    }
}

fn is_of_one_machine(ip: IpAddr) -> bool {
    !ip.is_unspecified() && ip != Ipv4Addr::LOCALHOST && ip != Ipv6Addr::LOCALHOST
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "master.gone_ms = 1\nfiles.cache_bytes = 2\ndns.listen = '10.0.0.1:53'\n\
                       agent = { hostname = 'a', listen = '10.0.0.1', log_bytes = 3 }";

    fn assert_settings(dir: &Path, expected: &str) {
        let written = fs::read_to_string(dir.join(TASK_SETTINGS)).unwrap();
        assert_eq!(written.parse::<Table>().unwrap(), expected.parse::<Table>().unwrap());
    }

    #[test]
    fn a_machine_keeps_its_own_tables_and_gets_the_others_without_addresses() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(TASK_SETTINGS), "[files]\ncache_bytes = 9").unwrap();
        inherit(dir.path(), OLD, OF_MEMBERS).unwrap();
        assert_settings(dir.path(), "master.gone_ms = 1\nfiles.cache_bytes = 9\ndns.port = 53");
    }

    #[test]
    fn a_restore_keeps_all_but_the_addresses() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(TASK_SETTINGS), OLD).unwrap();
        relocate(dir.path()).unwrap();
        let kept = "master.gone_ms = 1\nfiles.cache_bytes = 2\ndns.port = 53\nagent.log_bytes = 3";
        assert_settings(dir.path(), kept);
    }
}
