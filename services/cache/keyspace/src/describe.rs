//! The description of a command in the reply of `COMMAND`.

use crate::command::{Command, Flags, Id, Kind};
use crate::reply::Reply;

/// The only subcommand that has a key. Cluster clients need its position for routing.
static MEMORY_USAGE: Command = Command {
    id: Id::Memory,
    name: "memory|usage",
    kind: Kind::Data,
    group: "server",
    arity: -3,
    flags: Flags::READONLY,
    first_key: 2,
    last_key: 2,
    key_step: 1,
};

impl Command {
    /// Writes the command's element of the reply to `COMMAND` and `COMMAND INFO`.
    pub fn write_info(&self, reply: &mut Reply<'_>) {
        reply.array(10);
        reply.bulk(self.name.as_bytes());
        reply.integer(self.arity.into());
        write_statuses(self.flags.names(), reply);
        for position in [self.first_key, self.last_key, self.key_step] {
            reply.integer(position.into());
        }
        write_statuses(self.categories(), reply);
        reply.set(self.tips().len());
        for tip in self.tips() {
            reply.bulk(tip.as_bytes());
        }
        self.write_key_specs(reply);
        let has_subcommand = self.id == Id::Memory && self.first_key == 0;
        reply.array(has_subcommand.into());
        if has_subcommand {
            MEMORY_USAGE.write_info(reply);
        }
    }

    fn categories(&self) -> impl Iterator<Item = &'static str> {
        let group = match self.group {
            "string" => Some("@string"),
            "hash" => Some("@hash"),
            "list" => Some("@list"),
            "generic" if self.kind == Kind::Data => Some("@keyspace"),
            "scripting" => Some("@scripting"),
            "transactions" => Some("@transaction"),
            "connection" => Some("@connection"),
            _ => None,
        };
        let access = self.is_write().then_some("@write").or(self.is_readonly().then_some("@read"));
        let speed = if self.flags.contains(Flags::FAST) { "@fast" } else { "@slow" };
        [access, group, Some(speed)].into_iter().flatten()
    }

    /// Hints that tell cluster clients where to send a command, and how to merge the replies.
    fn tips(&self) -> &'static [&'static str] {
        const ALL: &str = "request_policy:all_shards";
        const SPLIT: &str = "request_policy:multi_shard";
        const SUM: &str = "response_policy:agg_sum";
        const SUCCEEDED: &str = "response_policy:all_succeeded";
        match self.id {
            Id::Mget => &[SPLIT],
            Id::Mset => &[SPLIT, SUCCEEDED],
            Id::Del | Id::Unlink | Id::Exists | Id::Touch => &[SPLIT, SUM],
            Id::Keys => &[ALL, "nondeterministic_output_order"],
            Id::Dbsize => &[ALL, SUM],
            Id::Flushdb | Id::Flushall | Id::Ping => &[ALL, SUCCEEDED],
            Id::Wait => &[ALL, "response_policy:agg_min"],
            Id::Scan => {
                &["nondeterministic_output", "request_policy:special", "response_policy:special"]
            }
            _ => &[],
        }
    }

    fn write_key_specs(&self, reply: &mut Reply<'_>) {
        let is_script = self.flags.contains(Flags::MOVABLEKEYS);
        if self.first_key == 0 && !is_script {
            return reply.set(0);
        }
        reply.set(1);
        reply.map(3);
        reply.bulk(b"flags");
        let flags: &[&str] = if is_script || self.is_write() {
            &["RW", "access", "update"]
        } else {
            &["RO", "access"]
        };
        write_statuses(flags.iter().copied(), reply);
        reply.bulk(b"begin_search");
        write_search("index", &[("index", if is_script { 2 } else { self.first_key })], reply);
        reply.bulk(b"find_keys");
        if is_script {
            write_search("keynum", &[("keynumidx", 0), ("firstkey", 1), ("keystep", 1)], reply);
        } else {
            let last = (self.last_key - self.first_key).max(-1);
            let fields = [("lastkey", last), ("keystep", self.key_step), ("limit", 0)];
            write_search("range", &fields, reply);
        }
    }
}

fn write_statuses(names: impl Iterator<Item = &'static str>, reply: &mut Reply<'_>) {
    let names: Vec<_> = names.collect();
    reply.set(names.len());
    for name in names {
        reply.simple(name);
    }
}

fn write_search(kind: &str, fields: &[(&str, i32)], reply: &mut Reply<'_>) {
    reply.map(2);
    for word in ["type", kind, "spec"] {
        reply.bulk(word.as_bytes());
    }
    reply.map(fields.len());
    for (name, value) in fields {
        reply.bulk(name.as_bytes());
        reply.integer((*value).into());
    }
}
