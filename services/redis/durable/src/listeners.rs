//! Counts of subscribers, from which `PUBLISH` and `PUBSUB` are answered.

use std::collections::{BTreeMap, BTreeSet};

use synod_redis_keyspace::{Reply, glob_match};

use crate::message::Channel;

/// The subcommands of `PUBSUB`.
const SUBCOMMANDS: [&str; 5] = [
    "CHANNELS [<pattern>]",
    "NUMSUB [<channel> ...]",
    "NUMPAT",
    "SHARDCHANNELS [<pattern>]",
    "SHARDNUMSUB [<channel> ...]",
];

/// The number of subscribers by kind and name.
#[derive(Clone, Debug, Default)]
pub struct Listeners([BTreeMap<Vec<u8>, u64>; 3]);

impl Listeners {
    pub fn set(&mut self, kind: Channel, name: &[u8], count: u64) {
        match count {
            0 => self.0[kind as usize].remove(name),
            _ => self.0[kind as usize].insert(name.into(), count),
        };
    }

    /// The number of copies that a message to `channel` has.
    pub fn receivers(&self, kind: Channel, channel: &[u8]) -> u64 {
        let patterns = self.0[Channel::Pattern as usize].iter().filter(|_| kind == Channel::Plain);
        let matching = patterns.filter(|(pattern, _)| glob_match(pattern, channel));
        self.count(kind, channel) + matching.map(|(_, count)| count).sum::<u64>()
    }

    pub fn count(&self, kind: Channel, name: &[u8]) -> u64 {
        self.0[kind as usize].get(name).copied().unwrap_or(0)
    }

    /// The names of one kind, each with its number of subscribers.
    pub fn names(&self, kind: Channel) -> impl Iterator<Item = (&[u8], u64)> {
        self.0[kind as usize].iter().map(|(name, count)| (&name[..], *count))
    }

    /// Runs `PUBSUB` on the subscribers of several nodes.
    pub fn describe(all: &[&Self], args: &[&[u8]], reply: &mut Reply<'_>) {
        let subcommand = args[1].to_ascii_lowercase();
        let (kind, subcommand) = match subcommand.strip_prefix(b"shard") {
            Some(rest) => (Channel::Shard, rest),
            None => (Channel::Plain, &subcommand[..]),
        };
        let names = |kind| {
            BTreeSet::from_iter(all.iter().flat_map(|node| node.names(kind)).map(|(name, _)| name))
        };
        match (subcommand, &args[2..]) {
            (b"channels", pattern @ ([] | [_])) => {
                let mut names = names(kind);
                names.retain(|name| pattern.iter().all(|pattern| glob_match(pattern, name)));
                reply.array(names.len());
                names.iter().for_each(|name| reply.bulk(name));
            }
            (b"numsub", channels) => {
                reply.array(2 * channels.len());
                for channel in channels {
                    reply.bulk(channel);
                    reply.integer(all.iter().map(|node| node.count(kind, channel) as i64).sum());
                }
            }
            (b"numpat", []) if kind == Channel::Plain => {
                reply.integer(names(Channel::Pattern).len() as i64);
            }
            (b"help", []) => reply.help("PUBSUB", &SUBCOMMANDS),
            _ => reply.unknown_subcommand(args),
        }
    }
}
