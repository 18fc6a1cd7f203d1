//! Commands on lists.

use super::{
    NO_SUCH_KEY, NOT_POSITIVE, Outcome, Run, SYNTAX, at_least, borrow, integer, is, next, resolve,
    symmetric,
};
use crate::command::Id;
use crate::effect::Op;
use crate::list::{End, List};
use crate::reply::Reply;
use crate::store::Key;

/// `LREM` removes up to this many items one by one. Each removal moves the items behind it.
const MAX_SPLICES: usize = 16;

/// The positions of the items that equal `wanted`, among the first `limit` from `end`.
fn matches<'a>(
    list: &'a List,
    wanted: &'a [u8],
    end: End,
    limit: usize,
) -> impl Iterator<Item = usize> {
    let mut items = list.range(0..list.len()).enumerate();
    let items =
        std::iter::from_fn(
            move || if end == End::Front { items.next() } else { items.next_back() },
        );
    items.take(limit).filter(move |(_, item)| *item == wanted).map(|(position, _)| position)
}

/// The items of an [`Op::Splice`].
fn splice(removed: usize, inserted: impl IntoIterator<Item = Vec<u8>>) -> Vec<Vec<u8>> {
    [(removed as u64).to_le_bytes().into()].into_iter().chain(inserted).collect()
}

impl Run<'_> {
    pub(super) fn push(&mut self, args: &[&[u8]], op: Op, reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        let length = self.length(key)?;
        let is_refused = length == 0 && matches!(self.command.id, Id::Lpushx | Id::Rpushx);
        if !is_refused {
            self.commit(op, key, 0, &args[2..]);
        }
        reply.integer(if is_refused { 0 } else { (length + args.len() - 2) as i64 });
        Ok(())
    }

    pub(super) fn pop(&mut self, args: &[&[u8]], end: End, reply: &mut Reply<'_>) -> Outcome {
        let wanted = match args[2..] {
            [] => None,
            [count] => Some(at_least(0, count, NOT_POSITIVE)?),
            _ => return Err(self.wrong_arity()),
        };
        let key = self.key(args[1]);
        match (self.length(key)?, wanted) {
            (0, Some(_)) => reply.null_array(),
            (0, None) => reply.null(),
            (_, None) => self.take_items(key, end, 1, reply)?,
            (length, Some(wanted)) => {
                reply.array(wanted.min(length));
                self.take_items(key, end, wanted.min(length), reply)?;
            }
        }
        Ok(())
    }

    /// Writes and removes items. The list has at least `count`.
    pub(super) fn take_items(
        &mut self,
        key: Key<'_>,
        end: End,
        count: usize,
        reply: &mut Reply<'_>,
    ) -> Outcome {
        let Some(list) = self.list(key)?.filter(|_| count > 0) else { return Ok(()) };
        let items = list.range(0..list.len());
        match end {
            End::Front => self.write_all(items.take(count), reply)?,
            End::Back => self.write_all(items.rev().take(count), reply)?,
        }
        let op = if end == End::Front { Op::PopFront } else { Op::PopBack };
        self.commit(op, key, count as u64, &[]);
        Ok(())
    }

    pub(super) fn lset(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        let length = self.list(key)?.ok_or(NO_SUCH_KEY)?.len();
        let index = integer(args[2])?;
        let position = resolve(index, index, length).next().ok_or("ERR index out of range")?;
        self.commit(Op::Splice, key, position as u64, &[&1_u64.to_le_bytes(), args[3]]);
        reply.ok();
        Ok(())
    }

    pub(super) fn linsert(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let offset = ["before", "after"].iter().position(|name| is(args[2], name)).ok_or(SYNTAX)?;
        let key = self.key(args[1]);
        let found = self
            .list(key)?
            .map(|list| (list.len(), matches(list, args[3], End::Front, usize::MAX).next()));
        reply.integer(match found {
            None => 0,
            Some((_, None)) => -1,
            Some((length, Some(position))) => {
                self.commit(Op::Splice, key, (position + offset) as u64, &[&[0; 8], args[4]]);
                length as i64 + 1
            }
        });
        Ok(())
    }

    pub(super) fn lrem(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let count = symmetric(args[2])?;
        let end = if count < 0 { End::Back } else { End::Front };
        let limit = if count == 0 { usize::MAX } else { count.unsigned_abs() as usize };
        let key = self.key(args[1]);
        let list = self.list(key)?;
        let found = list.into_iter().flat_map(|list| matches(list, args[3], end, usize::MAX));
        let mut found = Vec::from_iter(found.take(limit));
        found.sort_unstable();
        reply.integer(found.len() as i64);

        let Some((&first, rest)) = found.split_first() else { return Ok(()) };
        if found.len() > MAX_SPLICES {
            let positions = found.iter().flat_map(|position| (*position as u32).to_le_bytes());
            self.commit(Op::RemoveAt, key, 0, &[&Vec::from_iter(positions)]);
            return Ok(());
        }

        // Removing from the back keeps the earlier positions valid.
        let items = splice(1, []);
        for position in rest.iter().rev() {
            self.change(Op::Splice, key, *position as u64, &borrow(&items));
        }
        self.commit(Op::Splice, key, first as u64, &borrow(&items));
        Ok(())
    }

    pub(super) fn lpos(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let (mut options, mut rank, mut count, mut limit) = (&args[3..], 1, None, 0);
        while let Some(option) = options.split_off_first() {
            let value = next(&mut options)?;
            if is(option, "rank") {
                rank = symmetric(value)?;
            } else if is(option, "count") {
                count = Some(at_least(0, value, "ERR COUNT can't be negative")?);
            } else if is(option, "maxlen") {
                limit = at_least(0, value, "ERR MAXLEN can't be negative")?;
            } else {
                return Err(SYNTAX);
            }
        }
        let skipped = (rank.unsigned_abs() as usize).checked_sub(1).ok_or(
            "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... \
             or use negative to start from the end of the list",
        )?;

        let key = self.key(args[1]);
        let end = if rank < 0 { End::Back } else { End::Front };
        let or_all = |number: usize| if number == 0 { usize::MAX } else { number };
        let found =
            self.list(key)?.into_iter().flat_map(|list| matches(list, args[2], end, or_all(limit)));
        let found = Vec::from_iter(found.skip(skipped).take(count.map_or(1, or_all)));
        match count {
            Some(_) => reply.array(found.len()),
            None if found.is_empty() => reply.null(),
            None => {}
        }
        found.iter().for_each(|position| reply.integer(*position as i64));
        Ok(())
    }

    pub(super) fn lindex(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        let item = match self.list(key)? {
            Some(list) => {
                let index = integer(args[2])?;
                list.range(resolve(index, index, list.len())).next()
            }
            None => None,
        };
        reply.optional(item);
        Ok(())
    }

    pub(super) fn lrange(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let (first, last) = (integer(args[2])?, integer(args[3])?);
        let key = self.key(args[1]);
        let list = self.list(key)?;
        let range = resolve(first, last, list.map_or(0, List::len));
        reply.array(range.len());
        list.map_or(Ok(()), |list| self.write_all(list.range(range), reply))
    }

    pub(super) fn ltrim(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let (first, last) = (integer(args[2])?, integer(args[3])?);
        let key = self.key(args[1]);
        if let Some(length) = self.list(key)?.map(List::len) {
            let kept = resolve(first, last, length);
            if kept.start > 0 {
                self.change(Op::PopFront, key, kept.start as u64, &[]);
            }
            // This effect is sent even for zero items: in Redis, every `LTRIM` fails a watch.
            self.commit(Op::PopBack, key, (length - kept.end) as u64, &[]);
        }
        reply.ok();
        Ok(())
    }

    pub(super) fn llen(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        reply.integer(self.list(key)?.map_or(0, List::len) as i64);
        Ok(())
    }
}
