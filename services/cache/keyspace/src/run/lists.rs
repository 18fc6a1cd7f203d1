//! Commands on lists.

use std::ops::Range;

use super::{Outcome, Run, integer};
use crate::effect::Op;
use crate::list::{End, List};
use crate::number::parse_i64;
use crate::reply::Reply;

/// The positions from `first` to `last` that exist. Negative positions count from the end.
fn resolve(first: i64, last: i64, length: usize) -> Range<usize> {
    let length = length as i64;
    let absolute = |index: i64| if index < 0 { index + length } else { index };
    let (first, last) = (absolute(first).max(0), absolute(last).min(length - 1));
    if first > last { 0..0 } else { first as usize..last as usize + 1 }
}

impl Run<'_> {
    pub(super) fn push(&mut self, args: &[&[u8]], op: Op, reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        let length = self.list(key)?.map_or(0, List::len) + args.len() - 2;
        self.commit(op, key, 0, &args[2..]);
        reply.integer(length as i64);
        Ok(())
    }

    pub(super) fn pop(&mut self, args: &[&[u8]], end: End, reply: &mut Reply<'_>) -> Outcome {
        let wanted = match args[2..] {
            [] => None,
            [count] => {
                let count = parse_i64(count).and_then(|count| usize::try_from(count).ok());
                Some(count.ok_or("ERR value is out of range, must be positive")?)
            }
            _ => return Err(self.wrong_arity()),
        };
        let key = self.key(args[1]);
        let Some(list) = self.list(key)? else {
            match wanted {
                Some(_) => reply.null_array(),
                None => reply.null(),
            }
            return Ok(());
        };
        let count = wanted.unwrap_or(1).min(list.len());
        if wanted.is_some() {
            reply.array(count);
        }
        let items = list.range(0..list.len());
        match end {
            End::Front => self.write_all(items.take(count), reply)?,
            End::Back => self.write_all(items.rev().take(count), reply)?,
        }
        if count > 0 {
            let op = if end == End::Front { Op::PopFront } else { Op::PopBack };
            self.commit(op, key, count as u64, &[]);
        }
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
            if kept.is_empty() {
                self.delete(key);
            } else {
                // This effect is sent even for zero items: in Redis, every `LTRIM` fails a watch.
                self.commit(Op::PopBack, key, (length - kept.end) as u64, &[]);
                if kept.start > 0 {
                    self.commit(Op::PopFront, key, kept.start as u64, &[]);
                }
            }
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
