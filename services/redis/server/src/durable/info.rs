//! The durable mode's part of `INFO`, and `ROLE`. Offsets are indexes of the log.

use synod_redis_keyspace::{Policy, Reply};

use super::directory::{Follower, View};
use super::node::Node;
use super::session::Session;
use super::settings::FollowerRole;
use crate::client::info::Facts;
use crate::session::endpoint;

type Rows = Vec<(String, String)>;

/// The connected replicas whose address is known, with their hosts and ports.
fn listed_replicas(view: &View) -> impl Iterator<Item = (&Follower, (&str, u16))> {
    let connected = view.replicas().filter(|(follower, _)| follower.is_connected);
    connected.map(|(follower, card)| (follower, endpoint(&card.address)))
}

impl Node {
    /// Whether the node calls itself a master. By default every fit node does, because it takes
    /// writes, and many clients refuse a replica.
    pub(super) fn is_master(&self) -> bool {
        self.is_fit()
            && (self.settings.follower_role() == FollowerRole::Master
                || self.log().leader_changes().borrow().leader == Some(self.id))
    }

    /// The rows of `INFO replication` on a master.
    fn master_rows(&self) -> Rows {
        // Without a view, as during an election, only the replicas of a majority are certain.
        let view = self.directory.view();
        let count = view.as_ref().map_or(self.replicas(), |view| view.connected_replicas().count());
        let mut rows =
            vec![("role".into(), "master".into()), ("connected_slaves".into(), count.to_string())];

        let replicas = view.iter().flat_map(|view| listed_replicas(view));
        for (position, (follower, (host, port))) in replicas.enumerate() {
            let state = if follower.receives_snapshot { "send_bulk" } else { "online" };
            let Follower { offset, lag_s, .. } = follower;
            let line = format!("ip={host},port={port},state={state},offset={offset},lag={lag_s}");
            rows.push((format!("slave{position}"), line));
        }
        let offset = view.map_or_else(|| self.log().status().log.last.0, |view| view.offset);
        rows.push(("master_repl_offset".into(), offset.to_string()));
        rows
    }

    /// The rows of `INFO replication` on any other node.
    fn replica_rows(&self) -> Rows {
        let view = self.directory.view();
        let (host, port) = view.as_ref().map_or(("?", 0), |view| endpoint(&view.leader.address));
        let is_up = view.is_some() && self.is_fit();
        let silence_s = self.directory.view_age().map_or(-1, |age| age.as_secs() as i64);
        let offset = self.log().status().log.applied.0;
        let rows = [
            ("role", "slave".into()),
            ("master_host", host.into()),
            ("master_port", port.to_string()),
            ("master_link_status", if is_up { "up" } else { "down" }.into()),
            ("master_last_io_seconds_ago", silence_s.to_string()),
            ("slave_repl_offset", offset.to_string()),
            // A follower passes writes on to the leader.
            ("slave_read_only", "0".into()),
            ("connected_slaves", "0".into()),
            ("master_repl_offset", offset.to_string()),
        ];
        rows.map(|(name, value): (&str, String)| (name.into(), value)).into()
    }

    pub(super) fn role(&self, reply: &mut Reply<'_>) {
        let (view, log) = (self.directory.view(), self.log().status().log);
        if !self.is_master() {
            let leader = view.as_ref().map(|view| endpoint(&view.leader.address));
            let (host, port) = leader.unwrap_or(("?", 0));
            reply.array(5);
            reply.bulk(b"slave");
            reply.bulk(host.as_bytes());
            reply.integer(port.into());
            reply.bulk(if leader.is_some() { b"connected" } else { b"connect" });
            return reply.integer(log.applied.0 as i64);
        }

        let replicas = Vec::from_iter(view.iter().flat_map(|view| listed_replicas(view)));
        reply.array(3);
        reply.bulk(b"master");
        reply.integer(view.as_ref().map_or(log.last.0, |view| view.offset) as i64);
        reply.array(replicas.len());
        for (follower, (host, port)) in replicas {
            reply.array(3);
            reply.bulk(host.as_bytes());
            reply.bulk(port.to_string().as_bytes());
            reply.bulk(follower.offset.to_string().as_bytes());
        }
    }
}

impl Session {
    pub(super) fn info(&self, args: &[&[u8]], reply: &mut Reply<'_>) {
        let node = &self.node;
        let (databases, scripts, max_bytes, lua_bytes) = node.drive(|inner, lua| {
            let state = inner.server.state();
            (
                Vec::from_iter(
                    state
                        .stats()
                        .map(|(index, stats)| (index, stats, inner.server.average_ttl_ms(index))),
                ),
                state.scripts().clone(),
                state.max_memory_bytes(),
                lua.memory_bytes(),
            )
        });
        let leader = node.log().status().log.leader.map_or(0, |leader| leader.0);
        let mut replication =
            if node.is_master() { node.master_rows() } else { node.replica_rows() };
        replication.push(("synod_leader".into(), leader.to_string()));
        self.client.front.stats.note_memory(node.figures.peak_bytes());
        let health = node.log().health();
        let can_store = !node.log().memory().is_disk_low()
            && !health.is_disk_hung()
            && health.fault().is_none();
        let write_status = if can_store { "ok" } else { "err" };
        let facts = Facts {
            tcp_port: endpoint(&node.serving().address).1,
            copies: databases.iter().map(|(_, stats, _)| *stats).collect(),
            databases: databases
                .iter()
                .map(|(index, stats, ttl_ms)| (*index, stats.keys, stats.expiring_keys, *ttl_ms))
                .collect(),
            memory_limit: (node.limit_bytes(max_bytes), Policy::NoEviction),
            scripts: &scripts,
            lua_bytes,
            server: vec![("synod_node", node.id.0.to_string())],
            persistence: vec![("aof_last_write_status", write_status.into())],
            stats: Vec::new(),
            replication,
        };
        self.client.info(&facts, args, reply);
    }
}
