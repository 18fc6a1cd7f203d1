//! Watches that move between nodes, under random writes, slow readers, compaction and snapshots.
//! [`synod_check::watch`] checks the delivered events.

use super::*;

/// Random writes at two nodes that apply the same log, one of which lags and is restored from
/// snapshots; clients watch at one, disconnect at any point, and resume at the other.
struct Scenario {
    random: Random,
    nodes: [Node; 2],
    log: Vec<Op>,
    applied: [usize; 2],
    clients: Vec<Client>,
}

struct Client {
    watch: Watch,
    next: Revision,
    deliveries: Vec<check::Batch>,
    at: Option<(usize, Watches, Received)>,
    compacted: bool,
}

impl Scenario {
    fn op(&mut self) -> Op {
        let random = &mut self.random;
        let key = |random: &mut Random| Bytes::from(format!("k{}", random.below(5)));
        // Large now and then, so that histories are compacted.
        let size = if random.chance(80_000) { 1 << 20 } else { random.below(50) };
        let value = Bytes::from(vec![b'v'; size as usize]);
        match random.below(10) {
            0..5 => Op::Put { key: key(random), value },
            5..8 => Op::Delete { key: key(random) },
            _ => {
                let prev = false;
                let set = Action::Put { key: key(random), value, prev };
                let gone = Action::Delete { keys: Span::prefix("k1"), prev };
                Op::Txn(Txn { compares: vec![], success: vec![set, gone], failure: vec![] })
            }
        }
    }

    fn step(&mut self) {
        match self.random.below(200) {
            0..80 => {
                let op = self.op();
                self.log.push(op);
            }
            80..140 => {
                let node = self.random.below(2) as usize;
                for _ in 0..self.random.below(20) {
                    let Some(op) = self.log.get(self.applied[node]).cloned() else { break };
                    self.nodes[node].apply(op);
                    self.applied[node] += 1;
                }
                self.nodes[node].show();
            }
            140 => {
                let behind = usize::from(self.applied[1] < self.applied[0]);
                let [one, two] = &mut self.nodes;
                let (to, from) = if behind == 0 { (one, two) } else { (two, one) };
                to.install(from);
                to.show();
                self.applied[behind] = self.applied[1 - behind];
            }
            _ => {
                let client = self.random.below(self.clients.len() as u64) as usize;
                self.serve(client);
            }
        }
    }

    /// Delivers one turn of events to the client, disconnects it, or resumes it at some node.
    fn serve(&mut self, client: usize) {
        let node = self.random.below(2) as usize;
        let breaks = self.random.chance(200_000);
        let client = &mut self.clients[client];
        let hub = &self.nodes[node].hub;
        let limits = Limits { watch_progress_ms: 0, ..Limits::default() };
        let mut out = Vec::new();
        let (at, watches, received) = client.at.get_or_insert_with(|| {
            let mut watches = Watches::new(hub.clone(), limits);
            watches.begin(1, Watch { from: Some(client.next), ..client.watch.clone() }, &mut out);
            (node, watches, Received::default())
        });
        assert!(*at < 2);
        watches.write_updates(&mut out);
        received.parse(&mut out);
        let deliveries = received.deliveries.remove(&1).unwrap_or_default();
        client.next =
            deliveries.last().map_or(client.next, |last| client.next.max(last.through + 1));
        client.deliveries.extend(deliveries);
        client.compacted |= received.ended.contains_key(&1);
        if breaks || client.compacted {
            client.at = None;
        }
        if client.compacted {
            self.check(self.clients.iter().position(|client| client.compacted).unwrap());
        }
    }

    /// Checks the client's events against the history, then restarts its watch.
    fn check(&mut self, client: usize) {
        let watch = self.clients[client].watch.clone();
        let wants = |event: &check::Event| {
            watch.keys.contains(&event.key)
                && match watch.filter {
                    Filter::All => true,
                    Filter::Puts => event.value.is_some(),
                    Filter::Deletes => event.value.is_none(),
                }
        };
        let history = &self.nodes[usize::from(self.applied[1] > self.applied[0])].happened;
        let deliveries = std::mem::take(&mut self.clients[client].deliveries);
        let next = self.clients[client].next;
        let from = watch.from.unwrap();
        assert!(deliveries.last().is_none_or(|last| last.through < next));
        let checked = Checked { from, wants: &wants, prev: watch.prev, batches: deliveries };
        check_watch(history, &checked).unwrap_or_else(|broken| panic!("{broken}"));
        let from = self.nodes[0].store.revision().max(self.nodes[1].store.revision()) + 1;
        let client = &mut self.clients[client];
        (client.next, client.watch.from, client.compacted) = (from, Some(from), false);
    }
}

/// A watch went back in time when it was resumed at a node that had been cut off (etcd#15271).
#[tokio::test]
#[ignore = "ci: computes for several seconds"]
async fn watches_that_break_off_go_on_anywhere_without_a_gap_or_a_repeat() {
    let mut compacted = 0;
    for seed in 0..6 {
        let mut random = Random::new(seed);
        let clients = (0..4).map(|place| {
            let keys = match place {
                0 => Span::all(),
                1 => Span::prefix("k1"),
                _ => Span::One(Bytes::from(format!("k{}", random.below(5)))),
            };
            let filter = [Filter::All, Filter::Puts, Filter::Deletes][random.below(3) as usize];
            let watch = Watch { keys, from: Some(1), seen: 0, filter, prev: place % 2 == 0 };
            Client { watch, next: 1, deliveries: vec![], at: None, compacted: false }
        });
        let clients = clients.collect();
        let nodes = [Node::new(), Node::new()];
        let mut scenario = Scenario { random, nodes, log: vec![], applied: [0; 2], clients };
        for _ in 0..3_000 {
            scenario.step();
        }
        for client in 0..scenario.clients.len() {
            scenario.check(client);
        }
        for node in &scenario.nodes {
            check_history(0, &node.happened, &[]).unwrap_or_else(|broken| panic!("{broken}"));
            compacted += node.store.compacted();
        }
    }
    assert!(compacted > 0, "histories are compacted on the way");
}
