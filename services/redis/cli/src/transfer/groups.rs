//! All of a stream but its entries: the counters, consumer groups and pending entries.

use std::collections::BTreeMap;

use synod_redis_client::reply;
use synod_redis_keyspace::formats::dump::{Consumer, Group, Pending, Stream};

use super::link::{Error, Link, Result};
use super::server::{Server, now_ms};

/// The most pending entries of a stream. They travel in one `RESTORE`, at about 41 bytes each,
/// because no other command can make an entry pending that was trimmed away.
const MAX_PENDING: usize = 1_000_000;
/// The difference up to which two times of delivery are equal. `XPENDING` reports only the idle
/// time, so each reading is off by up to a round trip.
const TOLERANCE_MS: u64 = 5_000;

pub(super) fn parse_id(encoded: &[u8]) -> Option<u128> {
    let (ms, sequence) = str::from_utf8(reply::bulk(encoded)?).ok()?.split_once('-')?;
    Some(u128::from(ms.parse::<u64>().ok()?) << 64 | u128::from(sequence.parse::<u64>().ok()?))
}

pub(super) fn id_text(id: u128) -> String {
    format!("{}-{}", id >> 64, id as u64)
}

/// Whether both servers keep the counters for the lag of groups.
pub(super) fn have_counters(source: &Server<'_>, target: &Server<'_>) -> bool {
    source.version.min(target.version) >= (7, 0)
}

/// The encoded value of a name, in a reply where names and values alternate. Empty if it is absent.
fn field<'a>(map: &'a [u8], name: &str) -> &'a [u8] {
    let mut elements = reply::elements(map);
    while let (Some(found), Some(value)) = (elements.next(), elements.next()) {
        if reply::bulk(found) == Some(name.as_bytes()) {
            return value;
        }
    }
    &[]
}

fn count(encoded: &[u8]) -> Option<u64> {
    reply::integer(encoded)?.try_into().ok()
}

fn malformed() -> Error {
    Error::Refused("a reply about the stream has an unknown form".into())
}

/// Reads a stream without its entries and groups.
pub(super) async fn read_totals(link: &mut Link<'_>, key: &[u8]) -> Result<Stream> {
    let info = link.call(&[b"XINFO", b"STREAM", key]).await?;
    let added = count(field(&info, "entries-added")).or(count(field(&info, "length")));
    Ok(Stream {
        last_id: parse_id(field(&info, "last-generated-id")).ok_or_else(malformed)?,
        max_deleted_id: parse_id(field(&info, "max-deleted-entry-id")).unwrap_or(0),
        entries_added: added.ok_or_else(malformed)?,
        ..Stream::default()
    })
}

/// Reads a stream without its entries.
pub(super) async fn read(link: &mut Link<'_>, key: &[u8]) -> Result<Stream> {
    let mut stream = read_totals(link, key).await?;
    let groups = link.call(&[b"XINFO", b"GROUPS", key]).await?;
    let pending: u64 =
        reply::elements(&groups).filter_map(|group| count(field(group, "pending"))).sum();
    if pending > MAX_PENDING as u64 {
        return Err(Error::Refused(format!(
            "the stream has {pending} pending entries, and the limit is {MAX_PENDING}"
        )));
    }
    for group in reply::elements(&groups) {
        let name = reply::bulk(field(group, "name")).ok_or_else(malformed)?;
        stream.groups.push(Group {
            name: name.into(),
            last_id: parse_id(field(group, "last-delivered-id")).ok_or_else(malformed)?,
            entries_read: count(field(group, "entries-read")),
            consumers: read_consumers(link, key, name).await?,
        });
    }
    Ok(stream)
}

async fn read_consumers(link: &mut Link<'_>, key: &[u8], group: &[u8]) -> Result<Vec<Consumer>> {
    let offset_ms = link.server.clock_offset_ms.unwrap_or(0);
    let date_ms = |idle: &[u8]| Some(((now_ms() + offset_ms) as u64).saturating_sub(count(idle)?));
    let mut consumers = BTreeMap::new();
    for consumer in reply::elements(&link.call(&[b"XINFO", b"CONSUMERS", key, group]).await?) {
        let name = reply::bulk(field(consumer, "name")).ok_or_else(malformed)?.to_vec();
        let seen_ms = date_ms(field(consumer, "idle")).unwrap_or(0);
        let active_ms = date_ms(field(consumer, "inactive"));
        consumers.insert(name.clone(), Consumer { name, seen_ms, active_ms, pending: Vec::new() });
    }

    let mut next_id = Some(0);
    while let Some(start) = next_id.take() {
        let page =
            link.call(&[b"XPENDING", key, group, id_text(start).as_bytes(), b"+", b"5000"]).await?;
        for entry in reply::elements(&page) {
            let [id, owner, idle, deliveries] = Vec::from_iter(reply::elements(entry))[..] else {
                return Err(malformed());
            };
            let id = parse_id(id).ok_or_else(malformed)?;
            // An entry that `XNACK` has released has an empty owner and no idle time. It gets a
            // consumer of that name, as it does in a decoded payload.
            let name = reply::bulk(owner).unwrap_or_default();
            let consumer = consumers
                .entry(name.into())
                .or_insert_with(|| Consumer { name: name.into(), ..Consumer::default() });
            let delivered_ms = date_ms(idle).unwrap_or(0);
            consumer.pending.push(Pending {
                id,
                delivered_ms,
                deliveries: count(deliveries).ok_or_else(malformed)?,
            });
            next_id = id.checked_add(1);
        }
    }
    Ok(consumers.into_values().collect())
}

/// Compares all but the entries, and the times at which consumers were seen.
pub(super) fn difference(
    mut original: Stream,
    mut copy: Stream,
    has_counters: bool,
) -> Option<&'static str> {
    for stream in [&mut original, &mut copy] {
        stream.groups.sort_unstable_by(|left, right| left.name.cmp(&right.name));
        for group in &mut stream.groups {
            group.consumers.sort_unstable_by(|left, right| left.name.cmp(&right.name));
            for consumer in &mut group.consumers {
                consumer.pending.sort_unstable_by_key(|entry| entry.id);
            }
        }
    }

    let counters =
        |stream: &Stream| has_counters.then_some((stream.entries_added, stream.max_deleted_id));
    let is_same_entry = |left: &Pending, right: &Pending| {
        (left.id, left.deliveries) == (right.id, right.deliveries)
            && left.delivered_ms.abs_diff(right.delivered_ms) <= TOLERANCE_MS
    };
    let is_same_consumer = |left: &Consumer, right: &Consumer| {
        left.name == right.name && are_alike(&left.pending, &right.pending, is_same_entry)
    };
    let is_same_group = |left: &Group, right: &Group| {
        (&left.name, left.last_id) == (&right.name, right.last_id)
            && (!has_counters || left.entries_read == right.entries_read)
            && are_alike(&left.consumers, &right.consumers, is_same_consumer)
    };
    if original.last_id != copy.last_id || counters(&original) != counters(&copy) {
        Some("the last id or the counters differ")
    } else if are_alike(&original.groups, &copy.groups, is_same_group) {
        None
    } else {
        Some("the consumer groups or pending entries differ")
    }
}

fn are_alike<T>(left: &[T], right: &[T], is_same: impl Fn(&T, &T) -> bool) -> bool {
    left.len() == right.len() && left.iter().zip(right).all(|(left, right)| is_same(left, right))
}
