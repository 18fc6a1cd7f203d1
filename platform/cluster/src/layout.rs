//! The directory of a local cluster: `cluster.toml`, and for each node its file, its log and its data.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use synod_engines::EngineName;
use synod_io::file::{PRIVATE_MODE, Replacement, rename_durably};
use synod_runtime::Founding;

use crate::config::{Cluster, Member, Node, Services, Setting};
use crate::error::{Error, Kind, Result};
use crate::lock::{DirLock, LOCK_FILE, acquire, try_lock_dir};
use crate::ports;

mod tables;

pub use tables::assign_ports;

/// Describes the cluster to clients.
pub const CLUSTER_FILE: &str = "cluster.toml";
/// The name of the cluster file until all other files are written.
const PENDING_FILE: &str = "cluster.toml.new";
const DEFAULT_NODES: u64 = 3;
/// The default client port of the first node.
const DEFAULT_PORT: u16 = 7101;
/// The distance from a node's client port to its peer port, and from there to its HTTP port.
const PORT_STEP: u16 = 100;

/// Options for a local cluster. An existing cluster keeps its nodes, log and ports.
#[derive(Clone, Debug, Default)]
pub struct LocalOptions {
    /// Services to add. A new cluster starts with the key-value store.
    pub services: Vec<String>,
    /// The number of nodes. The default is three.
    pub nodes: Option<u64>,
    /// The replicated log. The default is Raft.
    pub engine: Option<EngineName>,
    /// The first node's client port, 7101 by default. Other nodes use the next ports. Peer ports
    /// are 100 higher and HTTP ports 200 higher. 0 takes free ports.
    pub port: Option<u16>,
    /// Whether killed nodes are restarted.
    pub restart: bool,
    /// Whether the caller creates the nodes' directories from a backup, which founds the cluster.
    pub is_restore: bool,
}

/// Locks and reads the cluster in `dir`. Creates one if the directory is empty or missing.
/// Fails if the existing cluster contradicts `options` or is in use, or a new one cannot get its
/// directory or ports.
pub fn prepare(dir: &Path, options: &LocalOptions) -> Result<(Cluster, DirLock)> {
    prepare_with(dir, options, &[])
}

/// As [`prepare`], and writes each of the `settings` into the files that name its service.
/// Errors: as [`prepare`].
pub fn prepare_with(
    dir: &Path,
    options: &LocalOptions,
    settings: &[Setting],
) -> Result<(Cluster, DirLock)> {
    if dir.join(CLUSTER_FILE).exists() {
        let (cluster, lock) = (existing(dir, options)?, acquire(dir, options.restart)?);
        for member in &cluster.nodes {
            add_services(&node_file(dir, member.id), &options.services)?;
            tables::complete_file(&node_file(dir, member.id), settings)?;
        }
        return Ok((cluster, lock));
    }
    check_empty(dir)?;
    let cluster = new_cluster(options)?;
    let nodes = new_nodes(&cluster, options, settings)?;
    check_ports(&nodes)?;
    let missing: Vec<&Path> = dir.ancestors().take_while(|dir| !dir.exists()).collect();
    let made = std::fs::create_dir_all(dir).map_err(|error| cannot(dir, &error));
    let made = made.and_then(|()| {
        let mut lock = try_lock_dir(dir)?;
        let written =
            lock.write_holder(options.restart).and_then(|()| write(dir, &cluster, &nodes, options));
        if written.is_err() {
            clear(dir, &cluster);
        }
        written.map(|()| lock).map_err(|error| cannot(dir, &error))
    });
    if made.is_err() {
        // Directories that are not empty stay.
        missing.iter().for_each(|dir| drop(std::fs::remove_dir(dir)));
    }
    Ok((cluster, made?))
}

pub(crate) fn cannot(dir: &Path, error: &std::io::Error) -> Error {
    let what = format!("{} cannot be used: {error}; nothing was changed", dir.display());
    Error::new(Kind::Data, what)
}

/// Reads the existing cluster and checks it against `options`.
pub(crate) fn existing(dir: &Path, options: &LocalOptions) -> Result<Cluster> {
    let cluster = Cluster::read(&dir.join(CLUSTER_FILE))?;
    let refuse = |is: String, flag: &str| {
        let dir = dir.display();
        let what = format!(
            "{dir} holds a cluster {is}; nothing was changed; leave out {flag}, or choose another directory \
             with --dir"
        );
        Error::new(Kind::Usage, what)
    };
    let has = cluster.nodes.len() as u64;
    if let Some(wanted) = options.nodes.filter(|wanted| *wanted != has) {
        return Err(refuse(format!("of {has} nodes, not {wanted}"), "--nodes"));
    }
    if let Some(wanted) = options.engine.filter(|wanted| *wanted != cluster.engine) {
        return Err(refuse(format!("on {}, not on {wanted}", cluster.engine), "--engine"));
    }

    // Port 0 stands for any ports. Node 1 may have been removed since the cluster was created.
    if let Some(wanted) = options.port.filter(|wanted| *wanted != 0)
        && let Some(Member { id, client, .. }) = cluster.nodes.first()
        && !client.ends_with(&format!(":{}", u64::from(wanted - 1).saturating_add(*id)))
    {
        return Err(refuse(format!("at {client}, not at port {wanted}"), "--port"));
    }
    Ok(cluster)
}

/// Checks that a cluster may be created here. Files of an unfinished `synod up` may be overwritten,
/// since no node has run on them.
fn check_empty(dir: &Path) -> Result<()> {
    if !dir.exists() || dir.join(PENDING_FILE).exists() {
        return Ok(());
    }
    let entries = std::fs::read_dir(dir).map_err(|error| cannot(dir, &error))?;
    for entry in entries {
        let there =
            entry.and_then(|entry| entry.metadata()).map_err(|error| cannot(dir, &error))?;
        if !there.is_file() || there.len() > 0 {
            let what = format!(
                "{} is not empty and holds no cluster; nothing was changed; choose another directory \
                 with --dir",
                dir.display()
            );
            return Err(Error::new(Kind::Data, what));
        }
    }
    Ok(())
}

/// Writes the files of a new cluster. `cluster.toml` gets its name last: a directory with it is complete.
fn write(
    dir: &Path,
    cluster: &Cluster,
    nodes: &[Node],
    options: &LocalOptions,
) -> std::io::Result<()> {
    let mut pending = File::create(dir.join(PENDING_FILE))?;
    pending.write_all(cluster.to_toml().as_bytes())?;
    pending.sync_all()?;
    for node in nodes {
        write_node_file(&node_file(dir, node.id), &node.to_toml())?;
    }

    // Only the creation of the cluster requests its founding, and never a later start.
    if let Some(first) = nodes.first().filter(|_| !options.is_restore) {
        Founding::request(&node_dir(dir, first.id))?;
    }
    rename_durably(&dir.join(PENDING_FILE), &dir.join(CLUSTER_FILE))
}

/// The files of the nodes of a new cluster.
fn new_nodes(cluster: &Cluster, options: &LocalOptions, settings: &[Setting]) -> Result<Vec<Node>> {
    let describe = |member: &Member| {
        let mut node = Node {
            id: member.id,
            dir: format!("node{}", member.id).into(),
            cluster: cluster.cluster,
            join: false,
            insecure: false,
            local_users: Vec::new(),
            trusted_hosts: Vec::new(),
            founds_when_empty: false,
            listen: Default::default(),
            engine: cluster.engine,
            log: Default::default(),
            services: Services::default().with(&options.services),
            limits: Default::default(),
            tls: None,
            nodes: cluster.nodes.clone(),
        };
        tables::complete(&mut node, settings)?;
        Ok(node)
    };
    cluster.nodes.iter().map(describe).collect()
}

/// Adds services to a node's file. The rest of the file stays as it is.
fn add_services(file: &Path, services: &[String]) -> Result<()> {
    let node = Node::read(file)?;
    let wanted = node.services.with(services);
    if wanted == node.services {
        return Ok(());
    }
    let cannot = |error| cannot(file, &error);
    let text = std::fs::read_to_string(file).map_err(cannot)?;
    let text = wanted.write_into(&text).ok_or_else(|| {
        let what = format!("{} changed while it was read; try again", file.display());
        Error::new(Kind::Usage, what)
    })?;
    write_node_file(file, &text).map_err(cannot)
}

/// Replaces a node's file durably. Only its owner can read it, since a service's table may hold a secret.
pub fn write_node_file(file: &Path, text: &str) -> std::io::Result<()> {
    let mut replacement = Replacement::create(file, PRIVATE_MODE)?;
    replacement.write_all(text.as_bytes())?;
    replacement.commit().map(drop)
}

/// Removes the files of a cluster that could not be created. The next attempt overwrites leftovers.
fn clear(dir: &Path, cluster: &Cluster) {
    let nodes = cluster.nodes.iter().map(|node| node_file(dir, node.id));
    let others = [CLUSTER_FILE, LOCK_FILE, PENDING_FILE].map(|name| dir.join(name));
    nodes.chain(others).for_each(|file| drop(std::fs::remove_file(file)));

    if let Some(first) = cluster.nodes.first().map(|node| node_dir(dir, node.id)) {
        Founding::withdraw_request(&first);
        // A directory that has anything else stays.
        std::fs::remove_dir(first).ok();
    }
}

/// A node's configuration.
pub fn node_file(dir: &Path, node: u64) -> PathBuf {
    dir.join(format!("node{node}.toml"))
}

/// A node's data.
pub fn node_dir(dir: &Path, node: u64) -> PathBuf {
    dir.join(format!("node{node}"))
}

pub fn log_file(dir: &Path, node: u64) -> PathBuf {
    dir.join(format!("node{node}.log"))
}

/// Opens a log for appending. Other users cannot read it: it names keys, files and users.
pub(crate) fn open_log(path: &Path) -> std::io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt;
    let file = File::options().append(true).create(true).mode(0o600).open(path)?;
    // Earlier releases made readable logs. One that cannot be changed is no reason to stop.
    for log in [path, &old_log(path)].into_iter().filter(|log| log.is_file()) {
        synod_runtime::private::restrict(log).ok();
    }
    Ok(file)
}

/// The path to which a long log is rotated.
pub fn old_log(log: &Path) -> PathBuf {
    log.with_extension("log.1")
}

/// The last message in a node's log: its error, which may span lines, or else the last line.
pub fn last_line(file: &Path) -> Option<String> {
    const TAIL_BYTES: u64 = 4 << 10;
    let mut file = File::open(file).ok()?;
    let len = file.metadata().ok()?.len();
    file.seek(SeekFrom::Start(len.saturating_sub(TAIL_BYTES))).ok()?;
    let mut tail = Vec::new();
    file.take(TAIL_BYTES).read_to_end(&mut tail).ok()?;
    let tail = String::from_utf8_lossy(&tail);
    let lines: Vec<&str> = tail.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let is_logged = |line: &&str| line.starts_with('{') || line.get(4..5) == Some("-");
    let logged = lines.iter().rposition(is_logged).map_or(0, |last| last + 1);
    let error = lines[logged..].iter().position(|line| line.starts_with("error: "));
    let last = error.map_or(lines.len().checked_sub(1)?, |error| logged + error);
    Some(lines[last..].join(" "))
}

fn new_cluster(options: &LocalOptions) -> Result<Cluster> {
    let (nodes, port) =
        (options.nodes.unwrap_or(DEFAULT_NODES), options.port.unwrap_or(DEFAULT_PORT));
    let mut free = match port {
        0 => ports::free(3 * nodes as usize)?,
        _ => Vec::new(),
    };
    let members = (1..=nodes).map(|id| {
        let mut address = |step: u16| -> Result<String> {
            let port = match free.pop() {
                Some(free) => free,
                None => port.checked_add(step * PORT_STEP + (id - 1) as u16).ok_or_else(|| {
                    Error::new(Kind::Usage, "--port is too high for this number of nodes")
                })?,
            };
            Ok(format!("127.0.0.1:{port}"))
        };
        Ok(Member { id, client: address(0)?, peer: address(1)?, http: Some(address(2)?) })
    });
    let (engine, nodes) = (options.engine.unwrap_or_default(), members.collect::<Result<_>>()?);
    Ok(Cluster { cluster: synod_io::random::u64(), founding: None, engine, tls: None, nodes })
}

/// Checks that all addresses of a new cluster are free, before any file is written.
fn check_ports(nodes: &[Node]) -> Result<()> {
    let mut addresses = Vec::new();
    for node in nodes {
        let Member { id, client, peer, http } = node.me().clone();
        addresses.extend([client, peer].into_iter().chain(http).map(|address| (id, address)));
        for profile in node.services.profiles() {
            let ports = profile.addresses(node).map_err(|_| {
                let what = format!("--port is too high for the {}'s ports", profile.name);
                Error::new(Kind::Usage, what)
            })?;
            addresses.extend(ports.into_iter().map(|port| (id, port.listen)));
        }
    }
    for (node, address) in addresses {
        TcpListener::bind(&address).map_err(|error| {
            let what = format!(
                "node {node} cannot listen on {address}: {error}; nothing was changed; choose other ports with \
                 --port (0 takes free ones)"
            );
            Error::new(Kind::Address, what)
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(nodes: u64, port: u16) -> LocalOptions {
        LocalOptions { nodes: Some(nodes), port: Some(port), ..LocalOptions::default() }
    }

    fn prepare(dir: &Path, options: &LocalOptions) -> Result<Cluster> {
        super::prepare(dir, options).map(|(cluster, _)| cluster)
    }

    fn names(dir: &Path) -> Vec<String> {
        let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name());
        let mut names: Vec<_> = entries.map(|name| name.into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn a_cluster_is_made_once_and_found_again() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("new");
        let made = prepare(&dir, &of(2, 9_000)).unwrap();
        assert_eq!(made.nodes[1].peer, "127.0.0.1:9101");
        assert_eq!(Node::read(&node_file(&dir, 2)).unwrap().nodes, made.nodes);
        assert_eq!(names(&dir), ["cluster.toml", "node1", "node1.toml", "node2.toml", "up.lock"]);
        let same = LocalOptions {
            engine: Some(EngineName::Raft),
            port: Some(9_000),
            ..LocalOptions::default()
        };
        assert_eq!(prepare(&dir, &same).unwrap(), made);
        assert_eq!(prepare(&dir, &of(3, 0)).unwrap_err().kind, Kind::Usage);
        assert!(prepare(&dir, &of(2, 9_001)).unwrap_err().what.contains("leave out --port"));
    }

    #[test]
    fn adding_a_service_changes_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let options = |name: &str| LocalOptions { services: vec![name.to_owned()], ..of(2, 0) };
        let made = prepare(dir.path(), &options("kv")).unwrap();
        let file = node_file(dir.path(), 2);
        let text = std::fs::read_to_string(&file).unwrap();
        assert!(!text.contains("services"), "{text}");
        let mine = text.replacen("[[node]]", "# Mine.\n[limits]\nmax_in_flight = 9\n\n[[node]]", 1);
        std::fs::write(&file, &mine).unwrap();
        assert_eq!(prepare(dir.path(), &options("queue")).unwrap(), made);
        let names = |node: &Node| node.services.names().map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(names(&Node::read(&file).unwrap()), ["kv", "queue"]);
        let text = std::fs::read_to_string(&file).unwrap();
        assert_eq!(text.replacen("services = [\"kv\", \"queue\"]\n", "", 1), mine);
        prepare(dir.path(), &options("mail")).unwrap();
        prepare(dir.path(), &LocalOptions::default()).unwrap();
        assert_eq!(names(&Node::read(&file).unwrap()), ["kv", "queue", "mail"]);
    }

    #[test]
    fn a_service_is_added_to_a_list_that_spans_lines() {
        let dir = tempfile::tempdir().unwrap();
        prepare(dir.path(), &of(1, 0)).unwrap();
        let file = node_file(dir.path(), 1);
        let list = "services = [\n  # Required.\n  \"kv\",\n] # Ours.\n";
        std::fs::write(&file, list.to_owned() + &std::fs::read_to_string(&file).unwrap()).unwrap();
        prepare(dir.path(), &LocalOptions { services: vec!["fs".into()], ..of(1, 0) }).unwrap();
        assert!(Node::read(&file).unwrap().services.names().eq(["kv", "fs"]));
        let text = std::fs::read_to_string(&file).unwrap();
        assert!(text.contains("# Required.") && text.contains("] # Ours."), "{text}");
    }

    #[test]
    fn a_port_in_use_is_named_and_nothing_is_created() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("new");
        let failure = prepare(&dir, &of(1, port)).unwrap_err();
        assert_eq!(failure.kind, Kind::Address);
        assert!(failure.what.contains(&format!("127.0.0.1:{port}")), "{}", failure.what);
        assert!(!dir.exists());
    }

    #[test]
    fn a_failed_creation_is_undone() {
        let above = tempfile::tempdir().unwrap();
        let dir = above.path().join("a/b");
        // A directory in the file's place makes the write fail.
        std::fs::create_dir_all(dir.join("node2.toml")).unwrap();
        std::fs::write(dir.join(PENDING_FILE), "half").unwrap();
        let failure = prepare(&dir, &of(2, 0)).unwrap_err();
        assert!(failure.kind == Kind::Data && failure.what.contains("nothing was changed"));
        assert_eq!(names(&dir), ["node2.toml"]);
    }

    #[test]
    fn an_undone_creation_leaves_no_request_to_found() {
        let dir = tempfile::tempdir().unwrap();
        let made = prepare(dir.path(), &of(1, 0)).unwrap();
        clear(dir.path(), &made);
        assert!(names(dir.path()).is_empty());
    }

    #[test]
    fn an_interrupted_creation_is_repeated() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(PENDING_FILE), "cluster = \"54").unwrap();
        std::fs::write(dir.path().join("node1.toml"), "id = 1").unwrap();
        let made = prepare(dir.path(), &of(1, 0)).unwrap();
        assert_eq!(Node::read(&node_file(dir.path(), 1)).unwrap().nodes, made.nodes);
        assert_eq!(names(dir.path()), ["cluster.toml", "node1", "node1.toml", "up.lock"]);
    }

    #[test]
    fn a_directory_with_something_else_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("thesis.txt"), "precious").unwrap();
        assert_eq!(prepare(dir.path(), &LocalOptions::default()).unwrap_err().kind, Kind::Data);
        assert_eq!(names(dir.path()), ["thesis.txt"]);
    }

    #[test]
    fn the_last_message_may_span_lines() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("node1.log");
        let last_message = |text: &str| {
            std::fs::write(&file, text).unwrap();
            last_line(&file)
        };
        assert_eq!(last_message(""), None);
        let logged = "error: of yesterday\n2026-12-18T10:00:00Z  INFO a: serving\n";
        assert_eq!(last_message(logged).unwrap(), "2026-12-18T10:00:00Z  INFO a: serving");
        let error = "error: a.toml: no key\n  |\n1 | nonsense\n  | ^^^\nrestore it\n\n";
        let whole = "error: a.toml: no key | 1 | nonsense | ^^^ restore it";
        assert_eq!(last_message(&format!("{logged}{error}")).unwrap(), whole);
    }

    #[test]
    fn free_ports_are_all_different() {
        let cluster = new_cluster(&of(9, 0)).unwrap();
        let addresses = cluster.nodes.iter().flat_map(|node| [&node.client, &node.peer]);
        assert_eq!(addresses.collect::<std::collections::BTreeSet<_>>().len(), 18);
    }
}
