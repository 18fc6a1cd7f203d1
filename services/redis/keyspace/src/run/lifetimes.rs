//! Commands that set and read the expiry of keys.

use super::{Error, Outcome, Run, integer, is};
use crate::effect::Op;
use crate::entry::Entry;
use crate::reply::{Reply, quoted};
use crate::store::Key;

/// The way in which a command expresses an expiry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    Seconds,
    Milliseconds,
    UnixSeconds,
    UnixMilliseconds,
}

impl Unit {
    pub(super) fn of_option(option: &[u8]) -> Option<Self> {
        let units = [
            ("ex", Self::Seconds),
            ("px", Self::Milliseconds),
            ("exat", Self::UnixSeconds),
            ("pxat", Self::UnixMilliseconds),
        ];
        units.into_iter().find(|(name, _)| is(option, name)).map(|(_, unit)| unit)
    }

    fn in_ms(self) -> i64 {
        if matches!(self, Self::Seconds | Self::UnixSeconds) { 1000 } else { 1 }
    }

    fn is_date(self) -> bool {
        matches!(self, Self::UnixSeconds | Self::UnixMilliseconds)
    }
}

/// The options `NX`, `XX`, `GT` and `LT` of `EXPIRE`.
fn parse_conditions(options: &[&[u8]]) -> Outcome<[bool; 4]> {
    let mut given = [false; 4];
    for option in options {
        let index = ["nx", "xx", "gt", "lt"].iter().position(|name| is(option, name));
        given[index.ok_or_else(|| format!("ERR Unsupported option {}", quoted(option)))?] = true;
    }
    match given {
        [true, xx, gt, lt] if xx || gt || lt => {
            Err("ERR NX and XX, GT or LT options at the same time are not compatible".into())
        }
        [_, _, true, true] => {
            Err("ERR GT and LT options at the same time are not compatible".into())
        }
        _ => Ok(given),
    }
}

impl Run<'_> {
    fn invalid_time(&self) -> Error {
        format!("ERR invalid expire time in '{}' command", self.command.name).into()
    }

    /// The time from now until `time`. The date of the expiry must fit into an `i64`.
    pub(super) fn ttl_ms(&mut self, time: i64, unit: Unit) -> Outcome<i64> {
        let unix_ms = self.keyspace.steady_unix_ms(self.now);
        match time.checked_mul(unit.in_ms()) {
            Some(date_ms) if unit.is_date() => Ok(date_ms.saturating_sub(unix_ms)),
            Some(ttl_ms) if ttl_ms.checked_add(unix_ms).is_some() => Ok(ttl_ms),
            _ => Err(self.invalid_time()),
        }
    }

    /// Like [`Self::ttl_ms`], for an argument that must be positive. A date may be in the past.
    pub(super) fn positive_ttl_ms(&mut self, time: &[u8], unit: Unit) -> Outcome<i64> {
        match integer(time)? {
            ..=0 => Err(self.invalid_time()),
            time => self.ttl_ms(time, unit),
        }
    }

    fn remaining_ms(&self, entry: &Entry) -> Option<i64> {
        let remaining_ms = entry.deadline_ms()?.saturating_sub(self.now.monotonic_ms);
        Some(i64::try_from(remaining_ms).unwrap_or(i64::MAX))
    }

    pub(super) fn set_ttl(&mut self, key: Key<'_>, ttl_ms: i64) {
        if ttl_ms > 0 {
            self.commit(Op::Expire, key, ttl_ms as u64 + 1, &[]);
        } else {
            self.keyspace.expired += u64::from(self.delete(key));
        }
    }

    /// Makes `key` permanent. Returns whether it had an expiry.
    pub(super) fn remove_ttl(&mut self, key: Key<'_>) -> bool {
        let has_ttl = self.peek(key).and_then(Entry::deadline_ms).is_some();
        if has_ttl {
            self.commit(Op::Expire, key, 0, &[]);
        }
        has_ttl
    }

    pub(super) fn expire(&mut self, args: &[&[u8]], unit: Unit, reply: &mut Reply<'_>) -> Outcome {
        let [nx, xx, gt, lt] = parse_conditions(&args[3..])?;
        let ttl_ms = self.ttl_ms(integer(args[2])?, unit)?;
        let key = self.key(args[1]);
        let is_set = self.peek(key).is_some_and(|entry| match self.remaining_ms(entry) {
            None => !xx && !gt,
            Some(old_ms) => !nx && (!gt || ttl_ms > old_ms) && (!lt || ttl_ms < old_ms),
        });
        if is_set {
            self.set_ttl(key, ttl_ms);
        }
        reply.integer(is_set.into());
        Ok(())
    }

    pub(super) fn ttl(&mut self, args: &[&[u8]], unit: Unit, reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        let origin_ms = if unit.is_date() { self.keyspace.steady_unix_ms(self.now) } else { 0 };
        reply.integer(match self.peek(key).map(|entry| self.remaining_ms(entry)) {
            None => -2,
            Some(None) => -1,
            Some(Some(ms)) => ms.saturating_add(origin_ms + unit.in_ms() / 2) / unit.in_ms(),
        });
        Ok(())
    }

    pub(super) fn persist(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        reply.integer(self.remove_ttl(key).into());
        Ok(())
    }
}
