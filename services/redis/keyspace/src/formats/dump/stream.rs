//! Reads streams.
//!
//! Entries are stored in nodes. A node has a base id and a listpack. The listpack starts with the
//! numbers of live and deleted entries and a list of shared fields. Each entry has flags, the
//! differences of its id from the base, its data, and the number of items that it took.
//!
//! Version 2 (Redis 7.0) added the counters for the lag of groups. Version 3 (Redis 7.2) added the
//! time at which a consumer was last active. Version 4 (Redis 8.6) ends with the ids of idempotent
//! producers, which are not read. Version 5 (Redis 8.8) added the entries that `XNACK` has released.

use std::collections::BTreeMap;

use super::input::{Cursor, Input, require};
use super::packed::{Item, Items, Packing};
use super::read::are_distinct;
use super::{Consumer, Error, Group, Pending, Stream, kind};

/// Flag of an entry that `XDEL` or trimming removed.
const DELETED: i64 = 1;
/// Flag of an entry that has the node's shared fields, and stores only values.
pub(super) const SHARED_FIELDS: i64 = 2;
/// The stored form of an unknown counter or time.
pub(super) const UNKNOWN: u64 = u64::MAX;

/// Reads a stream. `version` is the payload's type byte.
pub(super) fn read(input: &mut Input<'_>, version: u8) -> Result<Stream, Error> {
    let mut stream = Stream::default();
    for _ in 0..input.number()? {
        read_node(input, &mut stream.entries)?;
    }

    stream.entries_added = input.number()?;
    require(stream.entries_added == stream.entries.len() as u64)?;
    stream.last_id = read_id(input)?;
    if version >= kind::STREAM_2 {
        // The first id follows from the entries.
        read_id(input)?;
        stream.max_deleted_id = read_id(input)?;
        stream.entries_added = input.number()?;
    }
    require(stream.entries.is_sorted_by(|earlier, later| earlier.0 < later.0))?;
    require(stream.entries.last().is_none_or(|(id, _)| *id <= stream.last_id))?;
    require(stream.entries_added >= stream.entries.len() as u64)?;

    stream.groups = input.repeat(|input| read_group(input, version))?;
    require(are_distinct(&stream.groups, |group| &group.name))?;
    Ok(stream)
}

fn join_id(milliseconds: u64, sequence: u64) -> u128 {
    u128::from(milliseconds) << 64 | u128::from(sequence)
}

pub(super) fn split_id(id: u128) -> (u64, u64) {
    ((id >> 64) as u64, id as u64)
}

fn read_id(input: &mut Input<'_>) -> Result<u128, Error> {
    Ok(join_id(input.number()?, input.number()?))
}

fn read_node(input: &mut Input<'_>, entries: &mut Vec<(u128, Vec<Vec<u8>>)>) -> Result<(), Error> {
    let base = input.string()?;
    require(base.len() == 16)?;
    let (base_ms, base_sequence) = split_id(u128::from_be_bytes(Cursor(&base).array()?));
    let bytes = input.string()?;
    let mut items = Items::new(Packing::Listpack, &bytes)?;

    let live_count = items.integer()?;
    let _deleted_count = items.integer()?;
    let shared_fields: Vec<_> =
        (0..items.integer()?).map(|_| input.keep(items.item()?)).collect::<Result<_, _>>()?;
    require(items.integer()? == 0)?;

    let earlier_count = entries.len();
    while items.has_more()? {
        let flags = items.integer()?;
        let milliseconds = base_ms.wrapping_add_signed(items.integer()?);
        let sequence = base_sequence.wrapping_add_signed(items.integer()?);
        // Deleted entries count against the limit too, because reading them takes time.
        input.count_element(size_of::<u128>())?;
        let mut data = Vec::new();
        if flags & SHARED_FIELDS == 0 {
            for _ in 0..items.integer()? {
                data.extend([input.keep(items.item()?)?, input.keep(items.item()?)?]);
            }
        } else {
            for field in &shared_fields {
                data.extend([input.keep(Item::Text(field))?, input.keep(items.item()?)?]);
            }
        }
        let _item_count = items.integer()?;

        if flags & DELETED == 0 {
            require(!data.is_empty())?;
            entries.push((join_id(milliseconds, sequence), data));
        }
    }
    require(usize::try_from(live_count) == Ok(entries.len() - earlier_count))
}

fn read_group(input: &mut Input<'_>, version: u8) -> Result<Group, Error> {
    input.count_element(size_of::<Group>())?;
    let name = input.element()?;
    let last_id = read_id(input)?;
    let entries_read = if version >= kind::STREAM_2 { known(input.number()?) } else { None };

    // The group lists the pending entries. Each consumer then lists the ids of its own.
    let mut unowned = BTreeMap::new();
    for _ in 0..input.number()? {
        input.count_element(size_of::<Pending>())?;
        let id = u128::from_be_bytes(input.cursor.array()?);
        let pending = Pending { id, delivered_ms: read_time(input)?, deliveries: input.number()? };
        require(unowned.insert(id, pending).is_none())?;
    }
    let mut consumers = input.repeat(|input| read_consumer(input, version, &mut unowned))?;
    if version >= kind::STREAM_5 {
        // A released entry has no owner, and `XPENDING` shows an empty name for it. Here every
        // entry needs an owner, so a consumer of that name gets it. Others can still claim it.
        let released = read_owned(input, &mut unowned)?;
        match consumers.iter_mut().find(|consumer| consumer.name.is_empty()) {
            Some(nameless) => nameless.pending.extend(released),
            None if released.is_empty() => {}
            None => consumers.push(Consumer { pending: released, ..Consumer::default() }),
        }
    }
    require(unowned.is_empty() && are_distinct(&consumers, |consumer| &consumer.name))?;
    Ok(Group { name, last_id, entries_read, consumers })
}

fn read_consumer(
    input: &mut Input<'_>,
    version: u8,
    unowned: &mut BTreeMap<u128, Pending>,
) -> Result<Consumer, Error> {
    input.count_element(size_of::<Consumer>())?;
    let name = input.element()?;
    let seen_ms = read_time(input)?;
    let active_ms = known(if version >= kind::STREAM_3 { read_time(input)? } else { seen_ms });
    Ok(Consumer { name, seen_ms, active_ms, pending: read_owned(input, unowned)? })
}

/// Reads a list of ids, and takes these entries out of `unowned`.
fn read_owned(
    input: &mut Input<'_>,
    unowned: &mut BTreeMap<u128, Pending>,
) -> Result<Vec<Pending>, Error> {
    input.repeat(|input| {
        unowned.remove(&u128::from_be_bytes(input.cursor.array()?)).ok_or(Error::BadFormat)
    })
}

fn read_time(input: &mut Input<'_>) -> Result<u64, Error> {
    input.cursor.array().map(u64::from_le_bytes)
}

fn known(number: u64) -> Option<u64> {
    (number != UNKNOWN).then_some(number)
}
