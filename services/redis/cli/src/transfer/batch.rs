//! Copies and compares small keys, many in each round trip. Keys that fail here go to `pieces.rs`.

use std::iter::repeat;

use synod_redis_client::reply;
use synod_redis_keyspace::formats::dump::{self, Value};

use super::lifetime::Lifetime;
use super::link::{Error, Link, MAX_REPLY_BYTES, Pipeline, REPLY_BYTES, Replies, Result};
use super::pieces::MAX_VALUE_BYTES;
use super::{Copied, KeyMatch, groups};

/// The number of keys in one `MGET`. The durable mode runs a command twice if its reply is large.
const MGET_KEYS: usize = 64;

/// Limits on the memory of a batch.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    reply_bytes: usize,
    /// Limit on a decoded value. A compact payload can expand 30 times.
    decoded_bytes: usize,
}

impl Limits {
    pub(super) const USUAL: Self = Self { reply_bytes: REPLY_BYTES, decoded_bytes: 8 << 20 };
    /// For a single key that the user has no right to read in pieces.
    pub(super) const WHOLE_KEY: Self =
        Self { reply_bytes: MAX_VALUE_BYTES, decoded_bytes: 1 << 30 };
}

/// The replies for a batch.
struct Fetched {
    lifetimes: Vec<Lifetime>,
    /// The replies to `MGET`, or none.
    texts: Replies,
    /// The replies to `DUMP`, for the keys that `MGET` has not returned.
    dumps: Replies,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Content<'a> {
    Missing,
    Text(&'a [u8]),
    Payload(&'a [u8]),
    /// The server has refused `DUMP`.
    Unread,
}

impl Content<'_> {
    fn decode(self, limits: Limits) -> Option<Value> {
        match self {
            Self::Text(text) => Some(Value::Text(text.into())),
            Self::Payload(payload) => dump::decode(payload, limits.decoded_bytes).ok(),
            Self::Missing | Self::Unread => None,
        }
    }
}

/// The string of each key in the replies to `MGET`, and then `None` forever. An error has no strings.
fn texts(replies: &Replies) -> impl Iterator<Item = Option<&[u8]>> {
    let padded =
        |reply| reply::elements(reply).map(reply::bulk).chain(repeat(None)).take(MGET_KEYS);
    replies.iter().flat_map(padded).chain(repeat(None))
}

impl Fetched {
    /// Returns `None` if the keys are much larger than the survey has found.
    async fn read(link: &mut Link<'_>, keys: &[&[u8]], limits: Limits) -> Result<Option<Self>> {
        let lifetimes = Lifetime::read(link, keys).await?;
        let values = async {
            // Most keys are strings, and one `MGET` costs a server far less than a `DUMP` for each.
            // A Redis Cluster refuses it for keys of different slots.
            let mut pipeline = Pipeline::default();
            for keys in keys.chunks(MGET_KEYS).filter(|_| !link.server.is_cluster) {
                pipeline.push(&[&[&b"MGET"[..]], keys].concat());
            }
            let found = link.exchange(&pipeline, limits.reply_bytes).await?;

            let mut pipeline = Pipeline::default();
            for (key, _) in keys.iter().zip(texts(&found)).filter(|(_, text)| text.is_none()) {
                pipeline.push(&[b"DUMP", key]);
            }
            Ok((found, link.exchange(&pipeline, limits.reply_bytes).await?))
        };
        match values.await {
            Ok((texts, dumps)) => Ok(Some(Self { lifetimes, texts, dumps })),
            Err(Error::Refused(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn iter(&self) -> impl Iterator<Item = (Lifetime, Content<'_>)> {
        let mut dumps = self.dumps.iter();
        self.lifetimes.iter().zip(texts(&self.texts)).map(move |(&lifetime, text)| {
            let content = text.map(Content::Text).unwrap_or_else(|| {
                match dumps.next().filter(|dumped| !dumped.starts_with(b"-")) {
                    Some(dumped) => reply::bulk(dumped).map_or(Content::Missing, Content::Payload),
                    None => Content::Unread,
                }
            });
            // A key that was created between the two reads has an unknown lifetime.
            (lifetime, if lifetime == Lifetime::Missing { Content::Missing } else { content })
        })
    }
}

/// Returns the result for each key, or `None` for one that must travel in pieces.
pub(super) async fn copy(
    source: &mut Link<'_>,
    target: &mut Link<'_>,
    keys: &[&[u8]],
    limits: Limits,
) -> Result<Vec<Option<Copied>>> {
    let Some(fetched) = Fetched::read(source, keys, limits).await? else {
        return Ok(keys.iter().map(|_| None).collect());
    };
    let mut pipeline = Pipeline::default();
    let mut mset = vec![&b"MSET"[..]];
    let mut results = Vec::with_capacity(keys.len());
    for (&key, (lifetime, content)) in keys.iter().zip(fetched.iter()) {
        results.push(match (content, lifetime.date_at(target.server)) {
            (Content::Missing, _) => Some(Copied::Gone),
            (Content::Text(text), None) => {
                mset.extend([key, text]);
                Some(Copied::Bytes(text.len()))
            }
            (Content::Text(text), Some(date)) => {
                pipeline.push(&[b"SET", key, text, b"PXAT", date.as_bytes()]);
                Some(Copied::Bytes(text.len()))
            }
            // A server refuses the payloads of later versions, so each is encoded again.
            (_, date) => content.decode(limits).and_then(|value| {
                let payload = dump::encode_for(&value, target.server.version);
                let date = date.as_deref().unwrap_or("0").as_bytes();
                (key.len() + payload.len() <= MAX_VALUE_BYTES).then(|| {
                    pipeline.push(&[b"RESTORE", key, date, &payload, b"REPLACE", b"ABSTTL"]);
                    Copied::Bytes(payload.len())
                })
            }),
        });
    }
    if mset.len() > 1 {
        pipeline.push(&mset);
    }

    let replies = target.exchange(&pipeline, MAX_REPLY_BYTES).await?;
    for reply in replies.iter() {
        match target.server.check(reply) {
            // A hosted server may lack `RESTORE`. Ordinary commands then copy each key, or name it.
            Err(Error::Refused(_) | Error::Denied(_)) => results.fill_with(|| None),
            other => other?,
        }
    }
    Ok(results)
}

/// Returns the verdict on each key, or `None` for one that must be compared in pieces.
pub(super) async fn compare(
    source: &mut Link<'_>,
    target: &mut Link<'_>,
    keys: &[&[u8]],
    limits: Limits,
) -> Result<Vec<Option<KeyMatch>>> {
    let has_counters = groups::have_counters(source.server, target.server);
    let (Some(originals), Some(copies)) =
        tokio::try_join!(Fetched::read(source, keys, limits), Fetched::read(target, keys, limits))?
    else {
        return Ok(keys.iter().map(|_| None).collect());
    };
    let verdicts =
        originals.iter().zip(copies.iter()).map(|((lifetime, original), (copy_lifetime, copy))| {
            let difference = match (original, copy) {
                (Content::Missing, _) => return Some(KeyMatch::Gone),
                (Content::Text(text), Content::Text(other)) => {
                    (text != other).then_some(KeyMatch::VALUE)
                }
                // `pieces.rs` knows which keys were left out on purpose.
                (_, Content::Missing) => original.decode(limits).map(|_| Some(KeyMatch::ABSENT))?,
                _ => difference(original.decode(limits)?, copy.decode(limits)?, has_counters),
            };
            Some(KeyMatch::of(difference, lifetime, copy_lifetime))
        });
    Ok(verdicts.collect())
}

fn difference(mut original: Value, mut copy: Value, has_counters: bool) -> Option<&'static str> {
    // Each server has its own order of members and fields.
    for value in [&mut original, &mut copy] {
        match value {
            Value::Set(members) => members.sort_unstable(),
            Value::Hash(fields) => fields.sort_unstable(),
            Value::SortedSet(members) => {
                members.sort_unstable_by(|left, right| left.0.cmp(&right.0));
            }
            Value::Text(_) | Value::List(_) | Value::Stream(_) => {}
        }
    }
    match (original, copy) {
        (Value::Stream(original), Value::Stream(copy)) if original.entries == copy.entries => {
            groups::difference(original, copy, has_counters)
        }
        (original, copy) => (original != copy).then_some(KeyMatch::VALUE),
    }
}
