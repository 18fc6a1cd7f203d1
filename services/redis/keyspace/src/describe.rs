//! The description of a command in the reply of `COMMAND`.

use crate::command::{Command, Flags, Id, Kind};
use crate::reply::Reply;

/// The subcommands that have a key, with their arity. Cluster clients need its position.
const SUBCOMMANDS: [(Id, &str, i32); 13] = [
    (Id::Memory, "memory|usage", -3),
    (Id::Object, "object|encoding", 3),
    (Id::Object, "object|freq", 3),
    (Id::Object, "object|idletime", 3),
    (Id::Object, "object|refcount", 3),
    (Id::Xgroup, "xgroup|create", -5),
    (Id::Xgroup, "xgroup|createconsumer", 5),
    (Id::Xgroup, "xgroup|delconsumer", 5),
    (Id::Xgroup, "xgroup|destroy", 4),
    (Id::Xgroup, "xgroup|setid", -5),
    (Id::Xinfo, "xinfo|consumers", 4),
    (Id::Xinfo, "xinfo|groups", 3),
    (Id::Xinfo, "xinfo|stream", -3),
];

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
        let own = SUBCOMMANDS.iter().filter(|(id, ..)| *id == self.id && self.first_key == 0);
        reply.array(own.clone().count());
        for &(_, name, arity) in own {
            Self { name, arity, first_key: 2, last_key: 2, key_step: 1, ..*self }.write_info(reply);
        }
    }

    fn categories(&self) -> impl Iterator<Item = &'static str> {
        let group = match self.group {
            "string" => Some("@string"),
            "hash" => Some("@hash"),
            "list" => Some("@list"),
            "set" => Some("@set"),
            "sorted-set" => Some("@sortedset"),
            "stream" => Some("@stream"),
            "bitmap" => Some("@bitmap"),
            "hyperloglog" => Some("@hyperloglog"),
            "pubsub" => Some("@pubsub"),
            "generic" if self.kind == Kind::Data => Some("@keyspace"),
            "scripting" => Some("@scripting"),
            "transactions" => Some("@transaction"),
            "connection" => Some("@connection"),
            _ => None,
        };
        let access = self.is_write().then_some("@write").or(self.is_readonly().then_some("@read"));
        let speed = if self.flags.contains(Flags::FAST) { "@fast" } else { "@slow" };
        let blocking = self.flags.contains(Flags::BLOCKING).then_some("@blocking");
        [access, group, Some(speed), blocking].into_iter().flatten()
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
        let is_read = matches!(self.id, Id::Xread | Id::Xreadgroup);
        let count = self.count_position();
        reply.set(usize::from(self.first_key != 0) + usize::from(count.is_some() || is_read));
        let range = |last: i32, step: i32, limit: i32, reply: &mut Reply<'_>| {
            write_search("range", &[("lastkey", last), ("keystep", step), ("limit", limit)], reply);
        };
        if self.first_key != 0 {
            self.begin_key_spec(Some(self.first_key), reply);
            let start = if self.last_key < 0 { 0 } else { self.first_key };
            range(self.last_key - start, self.key_step, 0, reply);
        }
        if let Some(position) = count {
            self.begin_key_spec(Some(position as i32), reply);
            write_search("keynum", &[("keynumidx", 0), ("firstkey", 1), ("keystep", 1)], reply);
        } else if is_read {
            self.begin_key_spec(None, reply);
            range(-1, 1, 2, reply);
        }
    }

    /// Writes all but the last value. The keys start at `index`, or else after `STREAMS`.
    fn begin_key_spec(&self, index: Option<i32>, reply: &mut Reply<'_>) {
        reply.map(3);
        reply.bulk(b"flags");
        let may_write = self.is_write() || matches!(self.id, Id::Eval | Id::Evalsha);
        let flags: &[&str] =
            if may_write { &["RW", "access", "update"] } else { &["RO", "access"] };
        write_statuses(flags.iter().copied(), reply);
        reply.bulk(b"begin_search");
        if let Some(index) = index {
            write_search("index", &[("index", index)], reply);
        } else {
            reply.map(2);
            ["type", "keyword", "spec"].iter().for_each(|word| reply.bulk(word.as_bytes()));
            reply.map(2);
            ["keyword", "STREAMS", "startfrom"].iter().for_each(|word| reply.bulk(word.as_bytes()));
            reply.integer(if self.id == Id::Xread { 1 } else { 4 });
        }
        reply.bulk(b"find_keys");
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
