//! `XCLAIM` and `XAUTOCLAIM`, which give pending entries to another consumer.

use std::collections::BTreeSet;

use super::streams::{Changes, parse_id, parse_ids, write_id};
use super::{Outcome, Run, SYNTAX, at_least, is, next};
use crate::number::parse_i64;
use crate::reply::{Reply, quoted};
use crate::stream::{GROUPS, Group, Pending, Stream, StreamId};

/// `XAUTOCLAIM` examines this many pending entries for each that it is asked for.
const ATTEMPTS_PER_CLAIM: usize = 10;

#[derive(Default)]
struct ClaimOptions<'a> {
    group: &'a [u8],
    consumer: &'a [u8],
    min_idle_ms: u64,
    now_ms: u64,
    delivered_ms: u64,
    deliveries: Option<u64>,
    wants_only_ids: bool,
    is_forced: bool,
    last_id: StreamId,

    claimed: Vec<StreamId>,
    /// Pending entries that are no longer in the stream.
    deleted: Vec<StreamId>,
    changes: Changes,
}

impl ClaimOptions<'_> {
    fn offer(&mut self, stream: &Stream, id: StreamId, old: Option<Pending<'_>>) {
        let is_idle =
            |old: Pending<'_>| self.now_ms.saturating_sub(old.delivered_ms) >= self.min_idle_ms;
        if let Some(old) = old.filter(|_| stream.entry(id).is_none()) {
            self.changes.release(self.group, (id, old));
            self.deleted.push(id);
        } else if old.map_or(self.is_forced && stream.entry(id).is_some(), is_idle) {
            let counted =
                old.map_or(1, |old| old.deliveries).saturating_add((!self.wants_only_ids).into());
            let deliveries = self.deliveries.unwrap_or(counted);
            let pending =
                Pending { delivered_ms: self.delivered_ms, deliveries, consumer: self.consumer };
            self.changes.assign(stream, self.group, id, pending);
            self.claimed.push(id);
        }
    }

    fn parse_options(&mut self, mut rest: &[&[u8]]) -> Outcome {
        while let Some(option) = rest.split_off_first() {
            let name = quoted(option).to_uppercase();
            match (name.as_str(), rest.is_empty()) {
                ("FORCE", _) => self.is_forced = true,
                ("JUSTID", _) => self.wants_only_ids = true,
                ("LASTID", false) => self.last_id = parse_id(next(&mut rest)?)?,
                ("IDLE" | "TIME" | "RETRYCOUNT", false) => {
                    let invalid = || format!("ERR Invalid {name} option argument for XCLAIM");
                    let number =
                        u64::try_from(parse_i64(next(&mut rest)?).ok_or_else(invalid)?).ok();
                    // A negative or future date counts as the current time.
                    let past = number.filter(|ms| *ms <= self.now_ms);
                    match name.as_str() {
                        "IDLE" => self.delivered_ms = self.now_ms - past.unwrap_or(0),
                        "TIME" => self.delivered_ms = past.unwrap_or(self.now_ms),
                        _ => self.deliveries = number,
                    }
                }
                _ => {
                    return Err(
                        format!("ERR Unrecognized XCLAIM option '{}'", quoted(option)).into()
                    );
                }
            }
        }
        Ok(())
    }
}

impl Run<'_> {
    fn begin_claim<'a>(&self, args: &[&'a [u8]]) -> Outcome<ClaimOptions<'a>> {
        let invalid = || {
            format!("ERR Invalid min-idle-time argument for {}", self.command.name.to_uppercase())
        };
        let min_idle_ms = parse_i64(args[4]).ok_or_else(invalid)?.max(0) as u64;
        let now_ms = self.now.unix_ms;
        Ok(ClaimOptions {
            group: args[2],
            consumer: args[3],
            min_idle_ms,
            now_ms,
            delivered_ms: now_ms,
            ..ClaimOptions::default()
        })
    }

    /// Writes the claimed entries, and notes the consumer's visit. Returns the event.
    fn end_claim(
        &self,
        stream: &Stream,
        claim: &mut ClaimOptions<'_>,
        reply: &mut Reply<'_>,
    ) -> Outcome<Option<&'static str>> {
        if claim.wants_only_ids {
            reply.array(claim.claimed.len());
            claim.claimed.iter().for_each(|id| write_id(*id, reply));
        } else {
            self.write_stream_entries(
                claim.claimed.iter().map(|id| (*id, stream.entry(*id))),
                reply,
            )?;
        }
        Ok(self.visit(
            stream,
            [claim.group, claim.consumer],
            !claim.claimed.is_empty(),
            &mut claim.changes,
        ))
    }

    pub(super) fn xclaim(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        let stream = self.with_group(key, args[2])?;
        let mut claim = self.begin_claim(args)?;
        let ids = Vec::from_iter(args[5..].iter().map_while(|id| parse_id(id).ok()));
        claim.parse_options(&args[5 + ids.len()..])?;
        let added = if claim.is_forced { ids.len() } else { 0 };
        self.pending_limit([claim.group, claim.consumer]).count(stream, claim.group, added)?;

        let mut seen = BTreeSet::new();
        for id in ids.into_iter().filter(|id| seen.insert(*id)) {
            claim.offer(
                stream,
                id,
                stream.pending(claim.group, None, id..=id).next().map(|(_, old)| old),
            );
        }
        if let Some(group) = stream.group(claim.group).filter(|group| group.last_id < claim.last_id)
        {
            let group = Group { last_id: claim.last_id, ..group };
            claim.changes.written.extend([[GROUPS, claim.group].concat(), group.encode()]);
        }
        let event = self.end_claim(stream, &mut claim, reply)?;
        self.change_stream(key, &claim.changes, event);
        Ok(())
    }

    pub(super) fn xautoclaim(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let mut claim = self.begin_claim(args)?;
        let (ids, mut rest, mut count) = (parse_ids(args[5], b"+")?, &args[6..], 100);
        let mut attempts = count * ATTEMPTS_PER_CLAIM;
        while let Some(option) = rest.split_off_first() {
            if is(option, "count") {
                count = at_least(1, next(&mut rest)?, "ERR COUNT must be > 0")?;
                attempts = count.checked_mul(ATTEMPTS_PER_CLAIM).ok_or("ERR COUNT must be > 0")?;
            } else if is(option, "justid") {
                claim.wants_only_ids = true;
            } else {
                return Err(SYNTAX);
            }
        }

        let key = self.key(args[1]);
        let stream = self.with_group(key, args[2])?;
        self.pending_limit([claim.group, claim.consumer]).count(stream, claim.group, 0)?;
        let mut pending = stream.pending(claim.group, None, ids);
        for (id, old) in pending.by_ref().take(attempts) {
            claim.offer(stream, id, Some(old));
            if claim.claimed.len() + claim.deleted.len() == count {
                break;
            }
        }
        reply.array(3);
        write_id(pending.next().map_or(0, |(id, _)| id), reply);
        drop(pending);
        let event = self.end_claim(stream, &mut claim, reply)?;
        reply.array(claim.deleted.len());
        claim.deleted.iter().for_each(|id| write_id(*id, reply));
        self.change_stream(key, &claim.changes, event);
        Ok(())
    }
}
