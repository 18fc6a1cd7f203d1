//! Splits a command by the slots of its keys, and merges the replies of the pieces.

use std::collections::BTreeMap;

use synod_redis_client::reply;
use synod_redis_keyspace::command::{Command, Id};
use synod_redis_keyspace::{Reply, key_slot};

/// A command with its arguments.
pub(super) type Args = Vec<Vec<u8>>;

/// Borrows the arguments in the form that commands take.
pub(crate) fn borrow(args: &[Vec<u8>]) -> Vec<&[u8]> {
    args.iter().map(Vec::as_slice).collect()
}

/// The table entry of a command that the connection has accepted.
pub(super) fn command(args: &[impl AsRef<[u8]>]) -> &'static Command {
    Command::find(args[0].as_ref()).expect("the connection refuses unknown commands")
}

/// The slot of each key of a command.
pub(super) fn slots(args: &[Vec<u8>]) -> Vec<u16> {
    let positions = command(args).key_positions(&borrow(args));
    positions.filter_map(|position| args.get(position)).map(|key| key_slot(key)).collect()
}

/// The method that makes one reply of the pieces' replies. An error in any piece is the reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Merge {
    /// All replies are equal.
    First,
    /// Any reply that is not null will do.
    Any,
    /// The replies are counts.
    Sum,
    /// The replies are arrays in no order.
    Concatenate,
    /// The replies are arrays of values. Holds the index of the piece of each key.
    ByKey(Vec<usize>),
}

impl Merge {
    pub(super) fn write(&self, replies: &[&[u8]], out: &mut Reply<'_>) {
        if let Some(error) = replies.iter().find(|piece| reply::error(piece).is_some()) {
            return out.raw(error);
        }
        match self {
            Self::First => out.raw(replies[0]),
            Self::Any => {
                let found = Vec::from_iter(replies.iter().filter_map(|piece| reply::bulk(piece)));
                out.optional(
                    found.get(synod_io::random::u64() as usize % found.len().max(1)).copied(),
                );
            }
            Self::Sum => out.integer(replies.iter().filter_map(|sum| reply::integer(sum)).sum()),
            Self::Concatenate => {
                let arrays = replies.iter().filter_map(|piece| reply::array(piece));
                out.array(arrays.clone().map(|(count, _)| count).sum());
                arrays.for_each(|(_, elements)| out.raw(elements));
            }
            Self::ByKey(pieces) => {
                let mut values: Vec<_> = replies.iter().copied().map(reply::elements).collect();
                out.array(pieces.len());
                for piece in pieces {
                    match values[*piece].next() {
                        Some(value) => out.raw(value),
                        None => out.null(),
                    }
                }
            }
        }
    }
}

/// A command as pieces of one slot each.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Split {
    /// A command without keys is one piece without a slot.
    pub(super) pieces: Vec<(Option<u16>, Args)>,
    pub(super) merge: Merge,
}

/// The reason why a command with keys in several slots cannot be split.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SplitError {
    /// The last key of `MSET` has no value.
    KeyWithoutValue,
    /// The command with this name must be atomic.
    CrossSlot(&'static str),
}

pub(super) fn split(args: Args) -> Result<Split, SplitError> {
    let (command, slots) = (command(&args), slots(&args));
    if slots.iter().all(|slot| *slot == slots[0]) {
        return Ok(Split { pieces: vec![(slots.first().copied(), args)], merge: Merge::First });
    }
    let args_per_key = match command.id {
        Id::Mset if args.len().is_multiple_of(2) => return Err(SplitError::KeyWithoutValue),
        Id::Mset => 2,
        Id::Mget | Id::Del | Id::Unlink | Id::Exists | Id::Touch => 1,
        _ => return Err(SplitError::CrossSlot(command.name)),
    };
    let (mut pieces, mut indices, mut order) = (Vec::new(), BTreeMap::new(), Vec::new());
    let mut rest = args.into_iter().skip(1);
    for slot in slots {
        let index = *indices.entry(slot).or_insert_with(|| {
            pieces.push((Some(slot), vec![command.name.as_bytes().to_vec()]));
            pieces.len() - 1
        });
        pieces[index].1.extend(rest.by_ref().take(args_per_key));
        order.push(index);
    }
    let merge = match command.id {
        Id::Mget => Merge::ByKey(order),
        Id::Mset => Merge::First,
        _ => Merge::Sum,
    };
    Ok(Split { pieces, merge })
}

/// The consequence of running a command twice.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Effect {
    Read,
    /// The command sets a state that does not depend on the previous one.
    Overwrite,
    /// The second run could change the result or the data.
    Update,
}

impl Effect {
    /// The effect of one command, or of a transaction.
    pub(super) fn of(commands: &[Args]) -> Self {
        let mut effects = commands.iter().map(|args| Self::of_command(args));
        let first = effects.next().unwrap_or(Self::Read);
        if effects.all(|effect| effect == first) { first } else { Self::Update }
    }

    fn of_command(args: &[Vec<u8>]) -> Self {
        let command = command(args);
        match command.id {
            Id::Set if command.is_conditional(args) => Self::Update,
            Id::Set | Id::Setex | Id::Psetex | Id::Mset | Id::Hmset => Self::Overwrite,
            // An expiry in the past deletes the key, so that a second run would report no key.
            Id::Expire | Id::Pexpire
                if args.len() == 3 && matches!(args[2][..], [b'1'..=b'9', ..]) =>
            {
                Self::Overwrite
            }
            Id::Eval | Id::Evalsha => Self::Update,
            _ if command.is_write() => Self::Update,
            _ => Self::Read,
        }
    }
}

#[cfg(test)]
mod tests {
    use synod_redis_keyspace::Protocol;

    use super::*;

    fn args(line: &str) -> Args {
        line.split(' ').map(Vec::from).collect()
    }

    fn merged(merge: &Merge, replies: &[&str]) -> String {
        let (replies, mut out) = (Vec::from_iter(replies.iter().map(|r| r.as_bytes())), Vec::new());
        merge.write(&replies, &mut Reply::new(&mut out, Protocol::Resp2));
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn values_return_in_the_order_of_their_keys() {
        let Split { pieces, merge } = split(args("MGET a b {a}c")).unwrap();
        let (a, b) = (Some(key_slot(b"a")), Some(key_slot(b"b")));
        assert_eq!(pieces, [(a, args("mget a {a}c")), (b, args("mget b"))]);
        let replies = ["*2\r\n$1\r\nA\r\n$-1\r\n", "*1\r\n$1\r\nB\r\n"];
        assert_eq!(merged(&merge, &replies), "*3\r\n$1\r\nA\r\n$1\r\nB\r\n$-1\r\n");
    }

    #[test]
    fn an_error_in_one_piece_is_the_reply() {
        assert_eq!(merged(&Merge::Sum, &[":1\r\n", ":2\r\n"]), ":3\r\n");
        assert_eq!(merged(&Merge::First, &["+OK\r\n", "-OOM full\r\n"]), "-OOM full\r\n");
    }

    #[test]
    fn atomic_and_malformed_commands_are_not_split() {
        for line in ["RENAME a b", "MSETNX a 1 b 2", "EVAL s 2 a b"] {
            assert!(matches!(split(args(line)), Err(SplitError::CrossSlot(_))), "{line}");
        }
        assert_eq!(split(args("MSET a 1 b 2 c")).unwrap_err(), SplitError::KeyWithoutValue);
    }

    #[test]
    fn only_unconditional_writes_are_overwrites() {
        let effect = |lines: &[&str]| Effect::of(&Vec::from_iter(lines.iter().map(|l| args(l))));
        assert_eq!(effect(&["GET a"]), Effect::Read);
        assert_eq!(effect(&["SET a nx EX 5", "MSET a 1", "EXPIRE a 5"]), Effect::Overwrite);
        for line in ["SET a 1 NX", "SET a 1 get", "INCR a", "DEL a", "EXPIRE a 0", "EVAL s 0"] {
            assert_eq!(effect(&[line]), Effect::Update, "{line}");
        }
        assert_eq!(effect(&["GET a", "SET a 1"]), Effect::Update);
    }
}
