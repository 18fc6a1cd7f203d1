//! `CONFIG`. After `CONFIG SET` has answered `OK`, the setting is in effect on this node.
//!
//! | settings | `CONFIG SET` |
//! |---|---|
//! | `maxmemory`, `maxmemory-policy` | applied to this node until it restarts; at the cluster port only |
//! | [`ENCODING_LIMITS`] | any number; the limit holds, because no value has such an encoding |
//! | the other settings of `CONFIG GET` | only the value that they have |
//! | all others | refused |

use synod_cache_keyspace::{Policy, Reply, glob_match, parse_i64};
use synod_io::sync::lock;

use super::{shown, subcommand};
use crate::access::is_word;
use crate::connection::PortKind;
use crate::host::{Host, Tunables};

/// The sizes up to which Redis keeps a hash or a list in a listpack, with Redis's defaults.
const ENCODING_LIMITS: [(&str, i64); 6] = [
    ("hash-max-listpack-entries", 128),
    ("hash-max-listpack-value", 64),
    ("hash-max-ziplist-entries", 128),
    ("hash-max-ziplist-value", 64),
    ("list-max-listpack-size", -2),
    ("list-max-ziplist-size", -2),
];

/// Maximum length of a pattern of `CONFIG GET`. No name is as long.
const MAX_PATTERN_BYTES: usize = 256;

pub(super) fn run(host: &Host, port: PortKind, args: &[&[u8]], reply: &mut Reply<'_>) {
    match (subcommand(args).as_str(), &args[2..]) {
        ("get", patterns @ [_, ..]) => {
            let mut found = settings(host, port);
            found.retain(|(name, _)| {
                let mut short =
                    patterns.iter().filter(|pattern| pattern.len() <= MAX_PATTERN_BYTES);
                short.any(|pattern| glob_match(&pattern.to_ascii_lowercase(), name.as_bytes()))
            });
            reply.map(found.len());
            for (name, value) in found {
                reply.bulk(name.as_bytes());
                reply.bulk(value.as_bytes());
            }
        }
        ("set", pairs @ [_, ..]) if pairs.len().is_multiple_of(2) => match set(host, port, pairs) {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(&error),
        },
        (name @ ("get" | "set"), _) => reply.wrong_arity(&format!("config|{name}")),
        _ => reply.unknown_subcommand(args),
    }
}

/// The settings of Redis that describe this node, with their values.
fn settings(host: &Host, port: PortKind) -> Vec<(&'static str, String)> {
    let (max_memory_bytes, policy) = host.memory_limit();
    let mut settings = vec![
        ("maxmemory", max_memory_bytes.to_string()),
        ("maxmemory-policy", policy.to_string()),
        ("maxclients", host.max_connections.to_string()),
        ("cluster-enabled", if port == PortKind::Cluster { "yes" } else { "no" }.into()),
        ("cluster-require-full-coverage", "no".into()),
        ("databases", "1".into()),
        ("timeout", "0".into()),
        ("save", String::new()),
        ("appendonly", "no".into()),
        ("notify-keyspace-events", String::new()),
        ("min-replicas-to-write", "0".into()),
    ];
    let chosen = &lock(&host.tunables).encoding_limits;
    for (name, default) in ENCODING_LIMITS {
        settings.push((name, chosen.get(name).unwrap_or(&default).to_string()));
    }
    settings
}

/// Applies all settings, or none.
fn set(host: &Host, port: PortKind, pairs: &[&[u8]]) -> Result<(), String> {
    let (current, is_safe) = (settings(host, port), host.picture().map.safe);
    let mut tunables = lock(&host.tunables);
    let mut changed = tunables.clone();
    for pair in pairs.chunks_exact(2) {
        let Some((name, old)) = current.iter().find(|(name, _)| is_word(pair[0], name)) else {
            return Err(format!(
                "ERR Unknown option or number of arguments for CONFIG SET - '{}'",
                shown(pair[0])
            ));
        };
        if !is_word(pair[1], old) {
            change(&mut changed, name, pair[1], port, is_safe).map_err(|why| {
                format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}")
            })?;
        }
    }
    *tunables = changed;
    drop(tunables);
    host.share_memory();
    Ok(())
}

fn change(
    tunables: &mut Tunables,
    name: &'static str,
    value: &[u8],
    port: PortKind,
    is_safe: bool,
) -> Result<(), &'static str> {
    let text = str::from_utf8(value).unwrap_or_default().to_ascii_lowercase();
    match name {
        "maxmemory" | "maxmemory-policy" if port == PortKind::Plain => {
            return Err("it is a setting of each node: use the node's file or its cluster port");
        }
        "maxmemory" => {
            tunables.max_memory_bytes =
                parse_size(&text).ok_or("argument must be a memory value")?;
        }
        "maxmemory-policy" => {
            let policy: Policy = text.parse().map_err(|_| "the policy is unknown")?;
            if is_safe && policy != Policy::default_for(true) {
                return Err("in safe mode, eviction could release a lock");
            }
            tunables.eviction = Some(policy);
        }
        _ if ENCODING_LIMITS.iter().any(|(limit, _)| *limit == name) => {
            let limit = parse_i64(value).ok_or("argument must be an integer")?;
            tunables.encoding_limits.insert(name, limit);
        }
        _ => return Err("can't set immutable config"),
    }
    Ok(())
}

/// Parses a size as Redis does: `1k` is 1,000 bytes, and `1kb` is 1,024.
fn parse_size(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let factor = match unit {
        "" | "b" => 1,
        "k" => 1_000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "kb" => 1 << 10,
        "mb" => 1 << 20,
        "gb" => 1 << 30,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(factor)
}
