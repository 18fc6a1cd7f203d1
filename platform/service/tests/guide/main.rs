//! A service that the platform does not know gets its settings, its port and its log.

mod inbox;

use std::path::Path;

use synod_cluster::LocalOptions;
use synod_cluster::config::{Setting, Settings};
use synod_cluster::layout::{node_file, prepare_with};
use synod_cluster::listening::Listening;
use synod_consensus::Role;
use synod_error::ErrorMessage;
use synod_queue::Queue;
use synod_runtime::{AnyNode, DiskReserve, Oneshot, Resolver, start_mixed};
use synod_service::{Base, Front, Node, Startup};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use inbox::DECLARATION;

const FILE: &str = "id = 1\ndir = '/d'\ncluster = '1'\nservices = ['kv', 'inbox', 'cache']\n\
    node = [{ id = 1, client = 'db:7101', peer = 'db:7201' }]\n";

fn read(text: &str) -> Result<Node, ErrorMessage> {
    DECLARATION.profile.declare();
    let node = Node::of(Path::new("node.toml"), text).map_err(|error| error.what)?;
    DECLARATION.check(&node)?;
    Ok(node)
}

#[test]
fn a_setting_comes_from_the_file_or_a_variable_and_is_written_back() {
    let node = read(&format!("{FILE}[inbox]\nmax_task_bytes = 9")).unwrap();
    assert_ne!(read(FILE).unwrap(), node);
    assert_eq!(read(&node.to_toml()).unwrap(), node);
    assert_eq!(DECLARATION.profile.addresses(&node).unwrap()[0].listen, "db:8001");

    let variable = ("SYNOD_NODE_INBOX_MAX_TASK_BYTES".into(), "9".into());
    let mut settings = Settings::from_environment([variable]).unwrap();
    assert_eq!(settings.resolve(Some((Path::new("node.toml"), FILE))).unwrap(), node);
    let what = settings.set("--set", "inbox.colour", "red").unwrap_err().what;
    assert!(what.starts_with("--set: unknown field `colour`"), "{what}");
}

#[test]
fn errors_name_the_invalid_setting() {
    for (setting, words) in [
        ("inbox.colour = 1", "unknown field `colour`"),
        ("inbox.max_task_bytes = 'many'", "line 6"),
        ("inbox.max_task_bytes = 0", "must be above 0"),
        ("inbox.listen = '80'", "[inbox] listen = \"80\" is not host:port"),
        ("inbox.address = 'db:7201'", "[inbox] db:7201 is used twice: set address;"),
        ("inbox.address = 'db:7101'", "db:7101 is used twice"),
        ("outbox.address = 'db:1'", "unknown field `outbox`"),
        ("tls.ca = 'ca.pem'", "has no login"),
    ] {
        let what = read(&format!("{FILE}{setting}")).unwrap_err().to_string();
        assert!(what.contains(words), "{what}");
    }
    let unnamed = FILE.replace("'inbox', ", "") + "inbox.max_task_bytes = 9";
    assert!(read(&unnamed).unwrap_err().to_string().contains("does not name \"inbox\""));
}

/// Starts a node that hosts only the inbox.
fn start(file: &Node) -> (AnyNode, Vec<Front>) {
    let listening = Listening::take(file, &Resolver::default()).expect("the ports are free");
    let (config, endpoints) = file.hosted(listening.peers);
    let mut fronts = Vec::new();
    let node = start_mixed(&config, endpoints, |identity| {
        let base = Base {
            node: &config,
            file: Some(file),
            engine: file.engine,
            part: file.part_as(identity),
            settings: &file.log_settings(),
            reserve: DiskReserve::of(&config),
            hosted: vec![&DECLARATION],
            known: Vec::new(),
            members_group: DECLARATION.group,
            members_state: None,
            backup_sources: |_, _| Err("this node takes no backups".into()),
            fronts: &mut fronts,
        };
        base.seed_all().expect("the seed cannot fail")
    });
    let mut node = node.expect("the directory is new");
    let fronts: Result<_, _> = fronts.into_iter().map(|open| open(&mut node, file)).collect();
    (node, fronts.expect("the inbox's port is free"))
}

#[tokio::test]
async fn a_local_cluster_serves_the_port_that_it_announces() {
    DECLARATION.profile.declare();
    let dir = tempfile::tempdir().unwrap();
    let services = vec!["inbox".into()];
    let options = LocalOptions { services, nodes: Some(1), port: Some(0), ..Default::default() };
    let settings = [Setting::new("inbox", "max_task_bytes", 4)];
    let (cluster, _lock) = prepare_with(dir.path(), &options, &settings).unwrap();
    let file = Node::read(&node_file(dir.path(), 1)).unwrap();

    let (node, _fronts) = start(&file);
    let queue = node.group::<Queue, Oneshot<Queue>>(DECLARATION.group).unwrap();
    queue.changes().wait_for(|status| status.log.role == Role::Leader).await.unwrap();

    let text = DECLARATION.startup_text.unwrap()(&Startup { cluster: &cluster, nodes: &[file] });
    for (task, expected) in [("wash", "Pushed("), ("rinse", "too long")] {
        let mut client = TcpStream::connect(text.strip_prefix("Inbox: ").unwrap()).await.unwrap();
        client.write_all(task.as_bytes()).await.unwrap();
        client.shutdown().await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.contains(expected), "{answer}");
    }
    node.shutdown().await;
}
