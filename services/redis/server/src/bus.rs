//! Published messages and questions from one host of the sharded mode to all others.
//!
//! Each other host has a queue, so messages from one host keep their order. As in Redis Cluster,
//! the subscribers of a host that cannot be reached miss them.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use synod_engine::{NodeId, SmallMap};
use synod_io::sync::lock;
use synod_redis_client::{Receiver, encode, reply};
use synod_redis_durable::Channel;
use synod_redis_keyspace::command::{Command, Id};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use crate::budget::Charge;
use crate::host::Host;
use crate::plain::{Link, Settings};

/// Maximum number of commands that wait for one host. Further ones are dropped.
const MAX_QUEUED: usize = 1 << 16;
/// Maximum number of commands in one write.
const MAX_BATCH: usize = 1_024;
/// Time for a host's answer. After a failure, it gets nothing for as long.
const TIMEOUT: Duration = Duration::from_secs(2);

struct Item {
    /// The encoded command, and its share of the memory for connections.
    request: Arc<(Vec<u8>, Charge)>,
    answer: Option<oneshot::Sender<Vec<u8>>>,
}

#[derive(Default)]
pub(crate) struct Bus(Mutex<SmallMap<NodeId, mpsc::Sender<Item>>>);

fn kind_of(command: &Command) -> &'static [u8] {
    if command.id == Id::Spublish { b"shard" } else { b"plain" }
}

impl Host {
    /// Passes a message to this host's subscribers. Returns the number of copies.
    pub(crate) fn deliver(&self, kind: &[u8], channel: &[u8], message: &[u8]) -> usize {
        let kind = if kind == b"shard" { Channel::Shard } else { Channel::Plain };
        lock(&self.subscribers).publish(kind, channel, message)
    }

    /// Runs `PUBLISH` or `SPUBLISH`, and returns the number of receivers on this host.
    pub(crate) fn publish(&self, command: &Command, args: &[&[u8]]) -> usize {
        self.broadcast(kind_of(command), args[1], args[2])
    }

    pub(crate) fn broadcast(&self, kind: &[u8], channel: &[u8], message: &[u8]) -> usize {
        self.send_to_others(&[b"CLIENT", b"DELIVER", kind, channel, message], || None);
        self.deliver(kind, channel, message)
    }

    /// Like [`publish`](Self::publish), but counts the receivers on all hosts.
    pub(crate) async fn publish_and_count(&self, command: &Command, args: &[&[u8]]) -> i64 {
        let (kind, channel, message) = (kind_of(command), args[1], args[2]);
        let own = self.deliver(kind, channel, message) as i64;
        let answers = self.ask_others(&[b"CLIENT", b"DELIVER", kind, channel, message]).await;
        own + answers.iter().filter_map(|answer| reply::integer(answer)).sum::<i64>()
    }

    /// The replies of the other hosts that answer in time.
    pub(crate) async fn ask_others(&self, args: &[&[u8]]) -> Vec<Vec<u8>> {
        let mut answers = Vec::new();
        self.send_to_others(args, || {
            let (sender, receiver) = oneshot::channel();
            answers.push(receiver);
            Some(sender)
        });
        join_all(answers).await.into_iter().flatten().collect()
    }

    fn send_to_others(
        &self,
        args: &[&[u8]],
        mut answer: impl FnMut() -> Option<oneshot::Sender<Vec<u8>>>,
    ) {
        let (picture, mut request, mut charge) = (self.picture(), Vec::new(), self.budget.charge());
        encode(&mut request, args);
        if !charge.set(request.len()) {
            return;
        }
        let request = Arc::new((request, charge));

        let mut queues = lock(&self.bus.0);
        queues.retain(|node, _| picture.map.hosts.contains_key(node));
        for &node in picture.map.hosts.keys().filter(|node| **node != picture.me) {
            let queue = queues.entry(node).or_insert_with(|| {
                let (queue, items) = mpsc::channel(MAX_QUEUED);
                self.spawn(carry(self.weak.clone(), node, items));
                queue
            });
            queue.try_send(Item { request: request.clone(), answer: answer() }).ok();
        }
    }
}

/// The commands of one write that have no reply yet.
struct Awaited<'a>(std::vec::Drain<'a, Item>);

impl Receiver for Awaited<'_> {
    fn receive(&mut self, reply: &[u8]) {
        if let Some(answer) = self.0.next().and_then(|item| item.answer) {
            answer.send(reply.into()).ok();
        }
    }

    fn may_buffer(&mut self, bytes: usize) -> bool {
        bytes <= 256 << 20
    }
}

async fn carry(host: Weak<Host>, node: NodeId, mut queue: mpsc::Receiver<Item>) {
    let (mut items, mut failed_at) = (Vec::new(), None::<Instant>);
    while queue.recv_many(&mut items, MAX_BATCH).await > 0
        && let Some(host) = host.upgrade()
    {
        let request = Vec::from_iter(items.iter().map(|item| &item.request.0[..])).concat();
        let (count, mut awaited) = (items.len(), Awaited(items.drain(..)));
        if failed_at.is_some_and(|at| at.elapsed() < TIMEOUT) {
            continue;
        }
        let exchange = async {
            let Some(mut link) = Link::take(&host, node, &Settings::default()).await else {
                return;
            };
            if link.connection.exchange(&request, count, &mut awaited).await.is_ok() {
                link.give_back(&host, node);
            }
        };
        // A host that refuses connections costs no time, and is tried again at once.
        failed_at = timeout(TIMEOUT, exchange).await.is_err().then(Instant::now);
    }
}
