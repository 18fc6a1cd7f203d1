//! `PUBLISH`, `PUBSUB`, `CONFIG` and `INFO`. At the plain port, they cover all hosts.

use std::collections::BTreeSet;

use synod_io::sync::lock;
use synod_redis_client::reply;
use synod_redis_durable::{Channel, Listeners};
use synod_redis_keyspace::command::{Command, Id};
use synod_redis_keyspace::{EventClasses, Policy, Reply};

use super::{Session, endpoint};
use crate::client::config::{self, Setting};
use crate::client::info::{Facts, is_wanted};
use crate::connection::PortKind;

const EVENTS: &str = "notify-keyspace-events";

/// The number after `name` in a host's `INFO keyspace`.
fn figure(info: &[u8], name: &str) -> u64 {
    let text = str::from_utf8(reply::bulk(info).unwrap_or_default()).unwrap_or_default();
    let rest = text.split_once(name).map_or("", |(_, rest)| rest);
    rest.split(',').next().and_then(|digits| digits.parse().ok()).unwrap_or(0)
}

impl Session {
    /// Runs one of the four commands at the plain port. A host that does not answer is left out.
    pub(crate) async fn run_on_all_hosts(
        &mut self,
        command: &Command,
        args: &[&[u8]],
        out: &mut Vec<u8>,
    ) {
        let (host, reply) = (self.host.clone(), &mut Reply::new(out, self.protocol));
        match command.id {
            Id::Publish | Id::Spublish => {
                reply.integer(host.publish_and_count(command, args).await);
            }
            Id::Pubsub => self.describe_listeners(
                &host.ask_others(&[b"CLIENT", b"LISTENERS"]).await,
                args,
                reply,
            ),
            Id::Info if is_wanted(&args[1..], "keyspace") => {
                let others = host.ask_others(&[b"INFO", b"keyspace"]).await;
                self.info(&self.facts(&others), args, reply);
            }
            Id::Info => self.info(&self.facts(&[]), args, reply),
            _ => {
                let start = reply.position();
                let Some(classes) = self.config(args, reply) else { return };
                let classes = classes.to_string();
                let answers = host
                    .ask_others(&[b"CONFIG", b"SET", EVENTS.as_bytes(), classes.as_bytes()])
                    .await;
                if answers.iter().filter(|answer| *answer == b"+OK\r\n").count() + 1
                    < host.picture().map.hosts.len()
                {
                    reply.rewind(start);
                    reply.error("ERR a node has not taken the setting; set notify_keyspace_events in [cache] of each node's file");
                }
            }
        }
    }

    /// Runs `CLIENT LISTENERS`: for each kind, the names and their counts.
    pub(super) fn list_listeners(&self, reply: &mut Reply<'_>) {
        let counts = lock(&self.front.subscribers).counts();
        reply.array(Channel::ALL.len());
        for kind in Channel::ALL {
            reply.array(2 * counts.names(kind).count());
            for (name, count) in counts.names(kind) {
                reply.bulk(name);
                reply.integer(count as i64);
            }
        }
    }

    /// Runs `PUBSUB` on this host's subscribers, and on those that `others` have listed.
    pub(super) fn describe_listeners(
        &self,
        others: &[Vec<u8>],
        args: &[&[u8]],
        reply: &mut Reply<'_>,
    ) {
        let mut all = vec![lock(&self.front.subscribers).counts()];
        for listed in others {
            let mut counts = Listeners::default();
            for (kind, names) in Channel::ALL.into_iter().zip(reply::elements(listed)) {
                for [name, count] in Vec::from_iter(reply::elements(names)).as_chunks().0 {
                    counts.set(
                        kind,
                        reply::bulk(name).unwrap_or_default(),
                        reply::integer(count).unwrap_or(0) as u64,
                    );
                }
            }
            all.push(counts);
        }
        Listeners::describe(&Vec::from_iter(&all), args, reply);
    }

    /// Runs `CONFIG` on this host. Returns the classes of events if the command has set them.
    pub(super) fn config(&self, args: &[&[u8]], reply: &mut Reply<'_>) -> Option<EventClasses> {
        let (host, is_cluster) = (&self.host, self.port == PortKind::Cluster);
        let (max_memory_bytes, policy) = host.memory_limit();
        let tunables = lock(&host.tunables).clone();
        let own = vec![
            ("maxmemory", max_memory_bytes.to_string()),
            ("maxmemory-policy", policy.to_string()),
            ("cluster-enabled", if is_cluster { "yes" } else { "no" }.into()),
            ("cluster-require-full-coverage", "no".into()),
            ("databases", "1".into()),
            ("appendonly", "no".into()),
            (EVENTS, tunables.events.to_string()),
            ("stream-node-max-entries", tunables.stream_block.to_string()),
        ];
        let refusal = |(name, value): &Setting| match *name {
            "maxmemory" | "maxmemory-policy" | "stream-node-max-entries" if !is_cluster => {
                Some("it is a setting of each node: use the node's file or its cluster port")
            }
            "maxmemory-policy"
                if host.picture().map.safe && value != Policy::default_for(true).name() =>
            {
                Some("in safe mode, eviction could release a lock")
            }
            _ => None,
        };
        let changes = config::run(&self.front, own, refusal, args, reply)?;

        let mut events = None;
        for (name, value) in changes {
            let tunables = &mut *lock(&host.tunables);
            match name {
                "maxmemory" => tunables.max_memory_bytes = value.parse().unwrap_or(0),
                "maxmemory-policy" => tunables.eviction = value.parse().ok(),
                EVENTS => {
                    tunables.events =
                        *events.insert(EventClasses::parse(value.as_bytes()).unwrap_or_default());
                }
                _ => tunables.stream_block = value.parse().unwrap_or(1),
            }
        }
        host.tune_copies();
        reply.ok();
        events
    }

    /// `others` are the other hosts' replies to `INFO keyspace`.
    pub(super) fn facts(&self, others: &[Vec<u8>]) -> Facts<'_> {
        let (host, picture) = (&self.host, self.host.picture());
        let mut totals = ["keys=", "expires="]
            .map(|name| others.iter().map(|info| figure(info, name)).sum::<u64>());
        let (mut copies, mut replicas) = (Vec::new(), BTreeSet::new());
        // The keys of this host are a sample of all keys.
        let (mut ttl_sum_ms, mut expiring_keys) = (0, 0);
        for shard in host.shards() {
            let state = shard.lock();
            let stats = state.keyspace.stats();
            if state.replication.is_primary() {
                totals = [totals[0] + stats.keys, totals[1] + stats.expiring_keys];
                replicas.extend(state.replication.connected_replicas());
                let ttl_ms = state.keyspace.average_ttl_ms(crate::clock::now_ms());
                ttl_sum_ms += u128::from(ttl_ms) * u128::from(stats.expiring_keys);
                expiring_keys += u128::from(stats.expiring_keys);
            }
            copies.push(stats);
        }
        let addresses = picture.map.hosts.get(&picture.me);
        let address = addresses.map_or("", |own| {
            if self.port == PortKind::Cluster { &own.cluster } else { &own.plain }
        });
        Facts {
            tcp_port: endpoint(address).1,
            copies,
            databases: vec![(
                0,
                totals[0],
                totals[1],
                ttl_sum_ms.checked_div(expiring_keys).unwrap_or(0) as u64,
            )],
            memory_limit: host.memory_limit(),
            scripts: &host.scripts,
            lua_bytes: host.with_scripts(|scripts| scripts.memory_bytes()),
            server: vec![("synod_safe_mode", u8::from(picture.map.safe).to_string())],
            persistence: Vec::new(),
            stats: host.replication.rows().map(|(name, _, count)| (name, count.to_string())).into(),
            replication: vec![
                ("role".into(), "master".into()),
                ("connected_slaves".into(), replicas.len().to_string()),
            ],
        }
    }
}
