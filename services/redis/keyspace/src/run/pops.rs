//! The pops that take from the first of several keys, move an item, or wait for one.

use super::sorted_sets::Pairs;
use super::{Outcome, Run, SYNTAX, at_least, is};
use crate::command::{Flags, Id};
use crate::effect::Op;
use crate::list::End;
use crate::number::parse_f64;
use crate::reply::Reply;
use crate::store::Key;

fn parse_end(arg: &[u8], [front, back]: [&str; 2]) -> Outcome<End> {
    match arg {
        _ if is(arg, front) => Ok(End::Front),
        _ if is(arg, back) => Ok(End::Back),
        _ => Err(SYNTAX),
    }
}

impl Run<'_> {
    /// The timeout in milliseconds, if the command is a blocking one.
    fn timeout_ms(&self, seconds: &[u8]) -> Outcome<Option<u64>> {
        if !self.command.flags.contains(Flags::BLOCKING) {
            return Ok(None);
        }
        let seconds = parse_f64(seconds).ok_or("ERR timeout is not a float or out of range")?;
        match (seconds * 1000.0).ceil() {
            ..0.0 => Err("ERR timeout is negative".into()),
            ms if ms + self.now.unix_ms as f64 >= i64::MAX as f64 => {
                Err("ERR timeout is out of range".into())
            }
            ms => Ok(Some(ms as u64)),
        }
    }

    /// The first key that exists, with the length of its value.
    fn first_filled<'k>(&mut self, names: &[&'k [u8]]) -> Outcome<Option<(Key<'k>, usize)>> {
        for name in names {
            let key = self.key(name);
            if let length @ 1.. = self.length(key)? {
                return Ok(Some((key, length)));
            }
        }
        Ok(None)
    }

    fn wait(&mut self, timeout_ms: Option<u64>, args: &[&[u8]]) {
        if let Some(timeout_ms) = timeout_ms {
            self.block(timeout_ms, args);
        }
    }

    /// `BLPOP`, `BRPOP`, `BZPOPMIN` and `BZPOPMAX`.
    pub(super) fn pop_first(&mut self, args: &[&[u8]], end: End, reply: &mut Reply<'_>) -> Outcome {
        let timeout_ms = self.timeout_ms(args[args.len() - 1])?;
        let Some((key, _)) = self.first_filled(&args[1..args.len() - 1])? else {
            reply.null_array();
            self.wait(timeout_ms, args);
            return Ok(());
        };
        let is_list = self.command.group == "list";
        reply.array(if is_list { 2 } else { 3 });
        reply.bulk(key.name);
        match is_list {
            true => self.take_items(key, end, 1, reply),
            false => self.take_members(key, end, 1, Pairs::Flat, reply),
        }
    }

    /// `LMPOP`, `ZMPOP`, and their blocking forms.
    pub(super) fn pop_many(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let position = self.command.count_position().expect("these commands count their keys");
        let count = at_least(1, args[position], "ERR numkeys should be greater than 0")?;
        let (names, options) = args[position + 1..].split_at_checked(count).ok_or(SYNTAX)?;
        let is_list = self.command.group == "list";
        let ends = if is_list { ["left", "right"] } else { ["min", "max"] };
        let end = parse_end(options.first().ok_or(SYNTAX)?, ends)?;
        let wanted = match options[1..] {
            [] => 1,
            [option, count] if is(option, "count") => {
                at_least(1, count, "ERR count should be greater than 0")?
            }
            _ => return Err(SYNTAX),
        };
        let timeout_ms = self.timeout_ms(args[1])?;

        let Some((key, length)) = self.first_filled(names)? else {
            reply.null_array();
            self.wait(timeout_ms, args);
            return Ok(());
        };
        reply.array(2);
        reply.bulk(key.name);
        reply.array(wanted.min(length));
        match is_list {
            true => self.take_items(key, end, wanted.min(length), reply),
            false => self.take_members(key, end, wanted.min(length), Pairs::Nested, reply),
        }
    }

    /// `LMOVE`, `RPOPLPUSH`, and their blocking forms.
    pub(super) fn lmove(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let (from_end, to_end) = match self.command.id {
            Id::Rpoplpush | Id::Brpoplpush => (End::Back, End::Front),
            _ => (parse_end(args[3], ["left", "right"])?, parse_end(args[4], ["left", "right"])?),
        };
        let timeout_ms = self.timeout_ms(args[args.len() - 1])?;
        let (from, to) = (self.key(args[1]), self.key(args[2]));
        let Some(list) = self.list(from)? else {
            reply.null();
            self.wait(timeout_ms, args);
            return Ok(());
        };
        self.list(to)?;

        // The push comes first, so that a list which is its own target keeps its deadline.
        let mut items = list.range(0..list.len());
        let item = if from_end == End::Front { items.next() } else { items.next_back() };
        let item = item.expect("no list is empty").to_vec();
        drop(items);
        let push = if to_end == End::Front { Op::PushFront } else { Op::PushBack };
        self.commit(push, to, 0, &[&item]);
        self.take_items(from, from_end, 1, reply)
    }
}
