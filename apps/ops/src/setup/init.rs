//! `synod init`: founds a secure cluster on its first machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use humantime::parse_duration;
use synod_auth_server::folder::Folder;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::note;
use synod_cli::program::{program, shell_quote};
use synod_cluster::config::{Member, Node, Profile, STORE};
use synod_cluster::discovery::TLS_FOLDER;
use synod_io::random;
use synod_rights::AUTH;
use synod_rights::trust::{Holder, Role, Roster};
use synod_tls::{address::host, issuing};
use tokio::time::{Instant, sleep};
use toml::{Table, Value};

use super::home::{Home, MachineArgs, check_data, check_same};
use super::launch::{POLL, Process, Way, own_command};
use super::proof::Proof;
use super::runners::Runners;
use super::{address, failed, refused, task_settings};
use synod_auth_cli::access::{TOKEN_LIFETIME, invite};
use synod_auth_cli::nodes::Nodes;
use synod_auth_cli::token::Kind;

/// The services of the manual's "Three machines".
const SERVICES: [&str; 7] = ["kv", "etcd", "zookeeper", "redis", "fs", "s3", "tasks"];
const LIFETIME: Duration = Duration::from_secs(90 * 86_400);
/// A renewal begins after half of the lifetime, and clients reload their files every five seconds.
const MIN_LIFETIME: Duration = Duration::from_secs(20);
const MAX_LIFETIME: Duration = Duration::from_secs(10 * 365 * 86_400);
/// Time for a node's start. A restored one reads its whole state first.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(120);
/// The folder in the data directory in which a backup is unpacked.
const RESTORING: &str = "restoring";
/// The table of a node's file that schedules backups.
const BACKUP: &str = "backup";

/// The arguments of `synod init`.
#[derive(Args, Debug)]
pub(crate) struct InitArgs {
    #[command(flatten)]
    machine: MachineArgs,
    /// A further name under which clients reach every member, such as one for S3; repeatable
    #[arg(long = "name", value_name = "HOST")]
    names: Vec<String>,
    /// The services to host [default: kv,etcd,zookeeper,redis,fs,s3,tasks]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', conflicts_with = "restore")]
    services: Option<Vec<String>>,
    /// The lifetime of the machines' certificates, which are renewed after half of it [default: 90days]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    lifetime: Option<Duration>,
    /// Start from this backup, with its services and settings
    #[arg(long, value_name = "BACKUP")]
    restore: Option<PathBuf>,
    /// With --restore, for a trial: add no scheduled backups to the old cluster's folder
    #[arg(long, requires = "restore")]
    no_schedule: bool,
    /// With --restore: accept a copy of etcd's member/snap/db, which has no checksum
    #[arg(long, requires = "restore")]
    skip_hash_check: bool,
}

impl InitArgs {
    pub(crate) fn is_json(&self) -> bool {
        self.machine.json
    }

    fn services(&self) -> Vec<String> {
        let named = self.services.clone().unwrap_or_else(|| SERVICES.map(str::to_owned).into());
        let mut services = vec![STORE.to_owned()];
        for name in named.iter().map(|name| name.trim().to_lowercase()).chain([AUTH.into()]) {
            let profile = Profile::declared().into_iter().find(|profile| profile.name == name);
            let required = profile.and_then(|profile| profile.requires).map(str::to_owned);
            for name in required.into_iter().chain([name]) {
                if !services.contains(&name) {
                    services.push(name);
                }
            }
        }
        services
    }

    fn check_same(&self, home: &Home, node: &Node) -> Result<()> {
        self.machine.check_same(home, node)?;
        if address::moved(&self.machine, node)?.is_some() {
            return Err(refused(
                "this machine has another address; `synod join --address` changes it",
            ));
        }
        let file = home.node_file();
        let services = self.services.as_ref().map(|_| self.services());
        check_same(
            "--services",
            services.as_ref(),
            &node.services.names().map(str::to_owned).collect(),
            &file,
        )?;
        let table: Table = node.settings(AUTH).map_err(refused)?;
        let names = Value::from(self.names.clone());
        let given = (!self.names.is_empty()).then_some(Some(&names));
        check_same("--name", given.as_ref(), &table.get("names"), &file)?;
        if self.no_schedule {
            let schedule: Table = node.settings(BACKUP).map_err(refused)?;
            check_same("--no-schedule", Some(&true), &schedule.is_empty(), &file)?;
        }

        let lifetime_s = home.folder.roster().map_err(failed)?.map(|roster| roster.lifetime_s);
        if self.lifetime.is_some_and(|given| Some(given.as_secs()) != lifetime_s) {
            return Err(refused("the cluster exists already, with another --lifetime"));
        }
        let is_restored =
            [RESTORING, "restored-from"].iter().any(|name| node.dir.join(name).exists());
        if self.restore.is_some() && !is_restored {
            let file = file.display();
            return Err(refused(format!(
                "a restore makes a new cluster; stop this node, and move {file} and its data away"
            )));
        }
        Ok(())
    }
}

pub(crate) async fn run(args: InitArgs) -> Result<Exit> {
    let home = Home::of_machine(&args.machine)?;
    let way = Way::of(&args.machine, &home)?;
    let node = match home.node()? {
        Some(node) => args.check_same(&home, &node).map(|()| node)?,
        None => set_up(&args, &home).await?,
    };
    finish_restore(&node.dir)
        .map_err(|error| failed(format!("{}: {error}", node.dir.display())))?;

    if node.join || node.awaits_founding() {
        check_data(&node)?;
    }
    let started = member_process(&home, &node).start(way, &home)?;
    let work = async {
        home.log_in()?;
        wait_for_founding(&home, &node).await?;

        // From now on, an empty directory waits to be added, as `synod join --replace` needs.
        if !node.join {
            home.write_node(&Node { join: true, ..node.clone() })?;
        }
        let nodes = Nodes::new(vec![node.me().client.clone()], START_TIMEOUT, args.machine.json);
        let invited = invite(&nodes, Kind::Member, Role::Member, TOKEN_LIFETIME).await?;
        if !args.machine.json {
            note!(
                "Node {} serves at {}. With three machines, one may fail.",
                node.id,
                node.me().client
            );
            home.note_cluster_file();
        }
        invited.print(args.machine.json);
        if let Some(backup) = &args.restore {
            let [backup, cluster] = [backup, &home.cluster_file()].map(|path| shell_quote(path));
            note!(
                "If the backup has files or rows, let them join first, and then: {} restore {backup} --into {cluster}",
                program()
            );
        }
        Ok(())
    };
    started.accompany(work, node.join).await
}

pub(super) fn member_process<'a>(home: &Home, node: &'a Node) -> Process<'a> {
    let arguments = vec!["node".into(), "--config".into(), home.node_file().display().to_string()];
    let runners = Runners::of_member(home, node);
    Process { arguments, data: &node.dir, disks: &[], lock: node.dir.join("lock"), runners }
}

/// Waits until the node serves, and its cluster has taken over the roster.
async fn wait_for_founding(home: &Home, node: &Node) -> Result<()> {
    let deadline = Instant::now() + START_TIMEOUT;
    let options = synod_client::Options::default();
    loop {
        let roster = home.folder.roster().map_err(failed)?;
        let is_adopted =
            roster.is_some_and(|roster| roster.cluster == node.cluster && roster.version > 0);
        let why = match synod_client::status_of(&node.me().client, &options).await {
            Ok(report) if report.is_ready && is_adopted => return Ok(()),
            Ok(_) => "it is not ready".to_owned(),
            Err(error) => error.to_string(),
        };
        if Instant::now() > deadline {
            return Err(Failure::new(Exit::NotDone, format!("the node does not serve: {why}")));
        }
        sleep(POLL).await;
    }
}

async fn set_up(args: &InitArgs, home: &Home) -> Result<Node> {
    let lifetime = args.lifetime.unwrap_or(LIFETIME);
    if !(MIN_LIFETIME..=MAX_LIFETIME).contains(&lifetime) {
        return Err(refused("--lifetime must be from 20 seconds to 10 years"));
    }
    if let Some(name) = args.names.iter().find(|name| !issuing::is_host(name)) {
        return Err(refused(format!(
            "--name {name:?} is neither the name nor the address of a host"
        )));
    }
    synod_auth_server::clock::check().map_err(refused)?;
    home.check_unused()?;

    // A restore on a former member keeps the authority, so that clients need no new certificates.
    let former = home.folder.roster().map_err(failed)?.filter(|roster| roster.version > 0);
    if former.is_some() && args.restore.is_none() {
        let folder = home.folder.0.display();
        return Err(refused(format!("{folder} has the keys of another cluster; move it away")));
    }
    let typed = args.machine.address.clone().map_or_else(address::only, Ok)?;
    let me = address::member(1, &address::with_port(&typed)?)?;
    address::check_not_loopback(&me.client, args.machine.listen)?;
    address::check_free(&me, args.machine.listen)?;

    let mut table = match &args.restore {
        Some(backup) => unpack(backup, args, &home.data)?,
        None => new_table(random::u64(), args.services())?,
    };
    set_names(&mut table, &args.names);
    let mut node = node_of(table, home, 1, std::slice::from_ref(&me))?;
    node.listen = address::listen_section(&me, args.machine.listen);

    // No other machine can call yet. The first `join` proves the address from outside.
    Proof::of_node(&node).await?;

    let _lock = home.create()?;
    if let Some(node) = home.node()? {
        return Ok(node);
    }
    let hosts = [host(&me.client).to_owned()];
    let roster = match former {
        Some(roster) => Roster {
            lifetime_s: args.lifetime.map_or(roster.lifetime_s, |given| given.as_secs()),
            ..roster
        },
        None => new_roster(&home.folder, lifetime, &hosts).map_err(failed)?,
    };
    let stored = home.folder.store_roster(&roster);
    stored.and_then(|()| home.folder.renew_member(&roster, 1, &hosts)).map_err(failed)?;

    // A former member's list names machines that are not in the new cluster.
    fs::remove_file(home.cluster_file()).ok();

    if args.restore.is_none() && node.services.has("tasks") {
        task_settings::inherit(
            &node.dir,
            task_settings::OF_NEW_CLUSTER,
            task_settings::OF_MEMBERS,
        )?;
    }

    // A repeated `init` finds the node's file, and so never founds again. A restore has its own request.
    if args.restore.is_none() {
        node.request_founding()
            .map_err(|error| failed(format!("{}: {error}", node.dir.display())))?;
    }
    home.write_node(&node).map(|()| node)
}

fn new_roster(folder: &Folder, lifetime: Duration, hosts: &[String]) -> std::io::Result<Roster> {
    let first =
        Holder::Member { node: 1, hosts: hosts.into(), pending_until_s: None, wants_vote: false };
    Ok(Roster {
        lineage: random::u64(),
        lifetime_s: lifetime.as_secs(),
        last_id: 1,
        holders: [(folder.make_key()?.public(), first)].into(),
        authorities: vec![folder.make_authority()?],
        ..Roster::default()
    })
}

/// The settings of a node's file that do not depend on its machine.
pub(super) fn new_table(cluster: u64, services: Vec<String>) -> Result<Table> {
    let known = Vec::from_iter(Profile::declared().into_iter().map(|profile| profile.name));
    if let Some(name) = services.iter().find(|name| !known.contains(&name.as_str())) {
        return Err(refused(format!("this program has no service {name:?}")));
    }
    let cluster = Value::from(format!("{cluster:016x}"));
    Ok(Table::from_iter([("cluster".into(), cluster), ("services".into(), services.into())]))
}

pub(super) fn set_names(table: &mut Table, names: &[String]) {
    if !names.is_empty() {
        table.insert(
            AUTH.into(),
            Table::from_iter([("names".into(), names.to_vec().into())]).into(),
        );
    }
}

/// Completes and checks a node's file.
pub(super) fn node_of(mut table: Table, home: &Home, id: u64, nodes: &[Member]) -> Result<Node> {
    let of_machine = [
        ("id", Value::try_from(id)),
        ("dir", Value::try_from(&home.data)),
        ("tls", Value::try_from(Folder::settings(Path::new(TLS_FOLDER)))),
        ("node", Value::try_from(nodes)),
    ];
    for (key, value) in of_machine {
        table.insert(key.into(), value.map_err(refused)?);
    }
    Ok(Node::of(&home.node_file(), &table.to_string())?)
}

/// Restores a backup as a cluster of one node inside the data directory. Returns that node's settings.
fn unpack(backup: &Path, args: &InitArgs, data: &Path) -> Result<Table> {
    // An interrupted attempt has left only a part of what the backup still has.
    let dir = data.join(RESTORING);
    fs::remove_dir_all(&dir).ok();
    let words = ["restore", "--nodes", "1", "--port", "0", "--dir"];
    let mut restore = own_command(&words.map(str::to_owned))?;
    restore.arg(&dir).arg(backup);
    restore.args((!args.no_schedule).then_some("--with-schedule"));
    restore.args(args.skip_hash_check.then_some("--skip-hash-check"));
    let output = restore.output().map_err(failed)?;
    let messages = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        return Err(Failure::new(
            Exit::of_node(output.status.code()),
            messages.trim().trim_start_matches("error: "),
        ));
    }
    // The indented lines list what each service holds, such as the apps and their counts.
    let report = String::from_utf8_lossy(&output.stdout);
    report.lines().filter(|line| line.starts_with("  ")).for_each(|line| note!("{line}"));
    messages.lines().filter(|line| !line.contains(RESTORING)).for_each(|line| note!("{line}"));

    task_settings::relocate(&dir.join("node1"))?;
    let text = fs::read_to_string(dir.join("node1.toml")).map_err(failed)?;
    let mut table: Table = text.parse().map_err(failed)?;
    if let Some(folder) = table.get(BACKUP).and_then(|schedule| schedule.get("dir")) {
        note!(
            "Scheduled backups go on in {folder}. A trial needs --no-schedule, or you must delete its list files there."
        );
    }

    // The services' ports follow the node's address again.
    let is_local =
        |value: &Value| value.as_str().is_some_and(|text| text.starts_with("127.0.0.1:"));
    for section in table.iter_mut().filter_map(|(_, value)| value.as_table_mut()) {
        section.retain(|_, value| !is_local(value));
    }
    Ok(table)
}

/// Moves unpacked data into its place. The node's file exists, so this is repeated after a kill.
fn finish_restore(data: &Path) -> std::io::Result<()> {
    let dir = data.join(RESTORING);
    if !dir.exists() {
        return Ok(());
    }
    for entry in fs::read_dir(dir.join("node1")).into_iter().flatten() {
        let entry = entry?;
        fs::rename(entry.path(), data.join(entry.file_name()))?;
    }
    synod_io::file::sync_dir(data)?;
    fs::remove_dir_all(dir)
}
