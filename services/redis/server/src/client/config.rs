//! `CONFIG`. After `CONFIG SET` has answered `OK`, the setting is in effect.
//!
//! | settings | `CONFIG SET` |
//! |---|---|
//! | `maxmemory`, `maxmemory-policy`, `notify-keyspace-events`, `stream-node-max-entries` | as the mode decides |
//! | those of the slow log | applied to this node until it restarts |
//! | [`ENCODING_LIMITS`] | any number; the limit holds, because no value has such an encoding |
//! | the other settings of `CONFIG GET` | only the value that they have |
//! | all others | refused |

use std::sync::atomic::Ordering::Relaxed;

use synod_error::{ErrorMessage, bail, message};
use synod_io::sync::lock;
use synod_redis_keyspace::{EventClasses, Policy, Reply, glob_match, parse_i64};

use super::{shown, subcommand};
use crate::access::is_word;
use crate::front::Front;

/// The sizes up to which Redis keeps a value in a compact encoding, with Redis's defaults.
const ENCODING_LIMITS: [(&str, i64); 14] = [
    ("hash-max-listpack-entries", 128),
    ("hash-max-listpack-value", 64),
    ("hash-max-ziplist-entries", 128),
    ("hash-max-ziplist-value", 64),
    ("list-max-listpack-size", -2),
    ("list-max-ziplist-size", -2),
    ("list-compress-depth", 0),
    ("set-max-intset-entries", 512),
    ("set-max-listpack-entries", 128),
    ("set-max-listpack-value", 64),
    ("zset-max-listpack-entries", 128),
    ("zset-max-listpack-value", 64),
    ("zset-max-ziplist-entries", 128),
    ("zset-max-ziplist-value", 64),
];

/// Maximum length of a pattern of `CONFIG GET`. No name is as long.
const MAX_PATTERN_BYTES: usize = 256;
/// Maximum length of the slow log. An entry takes up to 5 KiB.
const MAX_SLOW_COMMANDS: i64 = 10_000;

pub(crate) type Setting = (&'static str, String);

/// Runs `CONFIG`. `own` are the settings of the mode, and `refusal` returns why one of these cannot
/// have a value. If the result is `Some`, the caller must make these changes and then answer.
pub(crate) fn run(
    front: &Front,
    own: Vec<Setting>,
    refusal: impl Fn(&Setting) -> Option<&'static str>,
    args: &[&[u8]],
    reply: &mut Reply<'_>,
) -> Option<Vec<Setting>> {
    let mut settings = own;
    settings.extend(shared_settings(front));
    match (subcommand(args).as_str(), &args[2..]) {
        ("get", patterns @ [_, ..]) => {
            settings.retain(|(name, _)| {
                let mut short =
                    patterns.iter().filter(|pattern| pattern.len() <= MAX_PATTERN_BYTES);
                short.any(|pattern| glob_match(&pattern.to_ascii_lowercase(), name.as_bytes()))
            });
            reply.map(settings.len());
            for (name, value) in settings {
                reply.bulk(name.as_bytes());
                reply.bulk(value.as_bytes());
            }
        }
        ("set", pairs @ [_, ..]) if pairs.len().is_multiple_of(2) => {
            match changes(&settings, refusal, pairs) {
                Ok(mut changes) => {
                    changes.retain(|change| !apply_shared(front, change));
                    return Some(changes);
                }
                Err(error) => reply.error(&error.to_string()),
            }
        }
        ("help", []) => reply.help("CONFIG", &["GET <pattern> ...", "SET <name> <value> ..."]),
        (name @ ("get" | "set"), _) => reply.wrong_arity(&format!("config|{name}")),
        _ => reply.unknown_subcommand(args),
    }
    None
}

fn shared_settings(front: &Front) -> Vec<Setting> {
    let mut settings = vec![
        ("maxclients", front.max_connections.to_string()),
        ("timeout", "0".into()),
        ("save", String::new()),
        ("min-replicas-to-write", "0".into()),
        ("slowlog-log-slower-than", front.observers.slower_than_us.load(Relaxed).to_string()),
        ("slowlog-max-len", front.observers.max_slow_commands.load(Relaxed).to_string()),
    ];
    let chosen = lock(&front.encoding_limits);
    settings.extend(
        ENCODING_LIMITS.map(|(name, default)| {
            (name, chosen.get(name).map_or(default.to_string(), Clone::clone))
        }),
    );
    settings
}

/// Returns false for a setting of the mode.
fn apply_shared(front: &Front, (name, value): &Setting) -> bool {
    match (*name, value.parse()) {
        ("slowlog-log-slower-than", Ok(us)) => front.observers.slower_than_us.store(us, Relaxed),
        ("slowlog-max-len", Ok(count)) => front.observers.max_slow_commands.store(count, Relaxed),
        _ if is_encoding_limit(name) => {
            drop(lock(&front.encoding_limits).insert(name, value.clone()));
        }
        _ => return false,
    }
    true
}

fn is_encoding_limit(name: &str) -> bool {
    ENCODING_LIMITS.iter().any(|(limit, _)| *limit == name)
}

/// Checks all settings before any is applied.
fn changes(
    current: &[Setting],
    refusal: impl Fn(&Setting) -> Option<&'static str>,
    pairs: &[&[u8]],
) -> Result<Vec<Setting>, ErrorMessage> {
    let mut changes = Vec::new();
    for [name, value] in pairs.as_chunks().0 {
        let Some((name, old)) = current.iter().find(|(known, _)| is_word(name, known)) else {
            bail!("ERR Unknown option or number of arguments for CONFIG SET - '{}'", shown(name));
        };
        let failed =
            |why| message!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}");
        let change = match normalized(name, value) {
            Ok(value) => (*name, value),
            Err(_) if is_word(value, old) => continue,
            Err(why) => return Err(failed(why)),
        };
        match refusal(&change) {
            None => changes.push(change),
            Some(_) if change.1 == *old => {}
            Some(why) => return Err(failed(why)),
        }
    }
    Ok(changes)
}

/// The value as `CONFIG GET` shows it.
fn normalized(name: &str, value: &[u8]) -> Result<String, &'static str> {
    let text = str::from_utf8(value).unwrap_or_default().to_ascii_lowercase();
    let number = |range: std::ops::RangeInclusive<i64>| {
        let number = parse_i64(value).ok_or("argument must be an integer")?;
        range.contains(&number).then(|| number.to_string()).ok_or("argument is out of range")
    };
    match name {
        "maxmemory" => Ok(parse_size(&text).ok_or("argument must be a memory value")?.to_string()),
        "maxmemory-policy" => {
            Ok(text.parse::<Policy>().or(Err("the policy is unknown"))?.to_string())
        }
        "notify-keyspace-events" => Ok(EventClasses::parse(value)
            .ok_or("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")?
            .to_string()),
        "stream-node-max-entries" => number(0..=i64::MAX),
        "slowlog-log-slower-than" => number(-1..=i64::MAX),
        "slowlog-max-len" => number(0..=MAX_SLOW_COMMANDS),
        _ if is_encoding_limit(name) => number(i64::MIN..=i64::MAX),
        _ => Err("can't set immutable config"),
    }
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
