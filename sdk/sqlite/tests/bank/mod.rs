//! Processes of the example, and clients that move money between accounts.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use replicated_sqlite::{Sqlite, Statement, Value};
use synod_sdk::replicate::Client;
use synod_sdk::{Cluster, ErrorKind};
use tempfile::TempDir;
use tokio::task::JoinSet;

const TIMEOUT: Duration = Duration::from_secs(600);

pub struct Nodes {
    pub addresses: Vec<String>,
    pub running: BTreeMap<usize, Child>,
    dir: TempDir,
    snapshot_every: u64,
}

impl Nodes {
    /// Starts three nodes with ten accounts. A fourth can join.
    pub async fn new(snapshot_every: u64) -> Self {
        // On this address, no outgoing connection takes the port of a node that restarts.
        let ports = [(); 4].map(|()| TcpListener::bind("127.77.0.1:0").unwrap());
        let addresses = ports.map(|port| port.local_addr().unwrap().to_string()).into();
        let mut nodes = Self {
            addresses,
            running: BTreeMap::new(),
            dir: TempDir::new().unwrap(),
            snapshot_every,
        };
        let mut found = Command::new(env!("CARGO_BIN_EXE_replicated-sqlite"));
        found.arg(nodes.addresses[..3].join(",")).args(["found", "1"]).arg(nodes.dir(1));
        assert!(found.status().unwrap().success());
        (1..=3).for_each(|id| nodes.start(id));
        let schema = [
            "CREATE TABLE accounts(id INTEGER PRIMARY KEY, balance INTEGER)",
            "CREATE TABLE transfers(number INTEGER)",
            "WITH RECURSIVE n(i) AS (SELECT 0 UNION SELECT i + 1 FROM n WHERE i < 9) INSERT INTO accounts SELECT i, 0 FROM n",
        ];
        nodes.client().write(schema.map(|text| sql(text, &[])).into()).await.unwrap().unwrap();
        nodes
    }

    pub fn dir(&self, id: usize) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    pub fn start(&mut self, id: usize) {
        let (peers, how) = if id == 4 { (4, "join") } else { (3, "serve") };
        let mut command = Command::new(env!("CARGO_BIN_EXE_replicated-sqlite"));
        command.arg(self.addresses[..peers].join(",")).args([how, &id.to_string()]);
        self.running.insert(
            id,
            command.arg(self.dir(id)).arg(self.snapshot_every.to_string()).spawn().unwrap(),
        );
    }

    pub fn kill(&mut self, id: usize) {
        let mut child = self.running.remove(&id).unwrap();
        assert_eq!(child.try_wait().unwrap(), None, "node {id} has ended by itself");
        child.kill().and_then(|()| child.wait()).unwrap();
    }

    pub fn client(&self) -> Client<Sqlite> {
        Client::new("sqlite", &Cluster::new(&self.addresses).with_timeout(TIMEOUT))
    }

    /// Numbers from one node, once it is up to date.
    pub async fn numbers(&self, id: usize, text: &str) -> Vec<i64> {
        let client = Client::<Sqlite>::new(
            "sqlite",
            &Cluster::new([&self.addresses[id - 1]]).with_timeout(TIMEOUT),
        );
        client.read(sql("SELECT 1", &[])).await.unwrap().unwrap();
        let rows = client.read_local(sql(text, &[])).await.unwrap().unwrap();
        let number =
            |value| if let Value::Integer(number) = value { number } else { panic!("{value:?}") };
        rows.into_iter().flatten().map(number).collect()
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for child in self.running.values_mut() {
            child.kill().and_then(|()| child.wait()).ok();
        }
    }
}

pub fn sql(text: &str, numbers: &[i64]) -> Statement {
    Statement(text.into(), numbers.iter().copied().map(Value::Integer).collect())
}

pub struct Transfers {
    pub next: Arc<AtomicI64>,
    is_over: Arc<AtomicBool>,
    /// Each returns its acknowledged transfers, with their times.
    clients: JoinSet<Vec<(i64, Duration)>>,
}

/// The accounts from and to which a transfer moves its own number.
fn accounts(number: i64) -> [i64; 2] {
    [number % 10, number / 10 % 10]
}

impl Transfers {
    pub fn start(nodes: &Nodes, pause: Duration) -> Self {
        let mut transfers =
            Self { next: Arc::default(), is_over: Arc::default(), clients: JoinSet::new() };
        for _ in 0..8 {
            let (client, next, is_over) =
                (nodes.client(), transfers.next.clone(), transfers.is_over.clone());
            transfers.clients.spawn(async move {
                let mut acknowledged = Vec::new();
                while !is_over.load(SeqCst) {
                    let number = next.fetch_add(1, SeqCst);
                    let [from, to] = accounts(number);
                    let change = "UPDATE accounts SET balance = balance + ? WHERE id = ?";
                    let note = sql("INSERT INTO transfers VALUES (?)", &[number]);
                    let start = Instant::now();
                    match client
                        .write(vec![
                            sql(change, &[-number, from]),
                            sql(change, &[number, to]),
                            note,
                        ])
                        .await
                    {
                        Ok(rows) => {
                            acknowledged.push(rows.map(|_| (number, start.elapsed())).unwrap())
                        }
                        // A client gives up after a second node has died while it had the command.
                        Err(error) => assert!(
                            matches!(error.kind(), ErrorKind::Unknown | ErrorKind::Unavailable),
                            "{error}"
                        ),
                    }
                    tokio::time::sleep(pause).await;
                }
                acknowledged
            });
        }
        transfers
    }

    /// Checks that each node has each acknowledged transfer once, and no half one. Returns their times.
    pub async fn finish(self, nodes: &Nodes) -> Vec<Duration> {
        self.is_over.store(true, SeqCst);
        let acknowledged = self.clients.join_all().await.concat();
        let stored = nodes.numbers(1, "SELECT number FROM transfers ORDER BY number").await;
        assert!(stored.is_sorted_by(|a, b| a < b), "a transfer was applied twice");
        assert!(
            acknowledged.iter().all(|(number, _)| stored.binary_search(number).is_ok()),
            "a transfer is lost"
        );

        let mut balances = [0; 10];
        for &number in &stored {
            let [from, to] = accounts(number);
            balances[from as usize] -= number;
            balances[to as usize] += number;
        }
        for &id in nodes.running.keys() {
            assert_eq!(
                nodes.numbers(id, "SELECT balance FROM accounts ORDER BY id").await,
                balances
            );
            assert_eq!(
                nodes.numbers(id, "SELECT count(*) FROM transfers").await,
                [stored.len() as i64]
            );
        }
        acknowledged.into_iter().map(|(_, time)| time).collect()
    }
}
