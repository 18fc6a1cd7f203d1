//! The commands that concern several hosts: `KEYS`, `DBSIZE`, `RANDOMKEY`, the flushes, `SCAN`, `SCRIPT` and `WAIT`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use synod_engine::NodeId;
use synod_redis_client::reply;
use synod_redis_core::Picture;
use synod_redis_keyspace::command::Id;
use synod_redis_keyspace::{Reply, SLOTS, key_slot, parse_i64};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::Proxy;
use super::dispatch::{RETRY_PAUSE, Request, Target, UNAVAILABLE, WAIT_TIMEOUT};
use super::link::{Link, Settings};
use super::split::{Args, Merge, borrow, command};
use crate::connection::has_left;
use crate::session::Session;

/// Time in which other hosts must take a script. A host that misses it answers `NOSCRIPT` later.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum timeout of `WAIT`. A host that stays silent for 15 s is given up.
const MAX_WAIT_MS: i64 = 10_000;

/// The first slot and the primary of each range of slots, in order.
fn ranges(picture: &Picture) -> impl Iterator<Item = (u16, Option<NodeId>)> {
    picture.map.ranges.iter().map(|range| (range.slots.start, picture.primary(range.shard)))
}

/// The hosts that serve slots. Contains `None` if a slot has no primary.
pub(super) fn primaries(picture: &Picture) -> BTreeSet<Option<NodeId>> {
    ranges(picture).map(|(_, primary)| primary).collect()
}

/// A fingerprint of the assignment of slots to hosts. Hosts that agree on it cover each slot once.
pub(crate) fn layout(picture: &Picture) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for (slot, primary) in ranges(picture) {
        for word in [slot.into(), primary.map_or(u64::MAX, |node| node.0)] {
            hash = (hash ^ word).wrapping_mul(0x0100_0000_01b3).rotate_left(23);
        }
    }
    hash
}

/// A number that changes with each failover and handover.
pub(super) fn epochs(picture: &Picture) -> u64 {
    picture.assignments.values().map(|assignment| assignment.epoch).sum()
}

impl Proxy {
    /// Runs a command on the hosts that `choose` names, until all have run it under one layout.
    /// Returns the picture that has this layout, and the replies.
    async fn on_hosts(
        &mut self,
        session: &mut Session,
        args: &Args,
        socket: &TcpStream,
        choose: impl Fn(&Picture) -> Option<Vec<NodeId>>,
    ) -> Option<(Arc<Picture>, Vec<Request>)> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let (mut requests, mut tried) = (Vec::new(), None);
        while Instant::now() < deadline {
            let picture = self.host.picture();
            let layout = layout(&picture);
            if tried.replace(layout) != Some(layout) {
                let hosts = choose(&picture).into_iter().flatten();
                requests =
                    hosts.map(|node| Request::command(Target::Host(node), args.clone())).collect();
            }
            self.round(session, &mut requests, Some(layout)).await;
            if !requests.is_empty() && requests.iter().all(Request::is_finished) {
                return Some((picture, requests));
            }
            sleep(RETRY_PAUSE).await;
            if has_left(socket) {
                break;
            }
        }
        None
    }

    /// Runs `KEYS`, `DBSIZE` or a flush on every primary.
    pub(super) async fn gather(
        &mut self,
        session: &mut Session,
        args: Args,
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) {
        let all = |picture: &Picture| primaries(picture).into_iter().collect();
        let gathered = self.on_hosts(session, &args, socket, all).await;
        let mut out = Reply::new(out, session.protocol);
        let merge = match command(&args).id {
            Id::Keys => Merge::Concatenate,
            Id::Dbsize => Merge::Sum,
            Id::Randomkey => Merge::Any,
            _ => Merge::First,
        };
        match gathered {
            Some((_, requests)) => {
                merge.write(&Vec::from_iter(requests.iter().map(Request::reply)), &mut out);
            }
            None if merge == Merge::First => {
                out.error("UNKNOWN a shard has no primary; the others may have been flushed");
            }
            None => out.raw(UNAVAILABLE),
        }
    }

    /// Continues a scan at the primary of the cursor's slot. That host would skip the slots of
    /// other hosts, so the step is cut off at the first of them. The cursor thus names no host, and
    /// stays valid across failovers and moves.
    pub(super) async fn scan(
        &mut self,
        session: &mut Session,
        args: Args,
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) {
        let slot_of = |cursor: i64| cursor.rem_euclid(SLOTS as i64) as u16;
        // The primary reports an invalid cursor.
        let start = parse_i64(&args[1]).map_or(0, slot_of);
        let primary = |picture: &Picture| picture.host_of(start).map(|(node, _)| node);
        let scanned =
            self.on_hosts(session, &args, socket, |picture| Some(vec![primary(picture)?])).await;
        let mut out = Reply::new(out, session.protocol);
        let Some((picture, requests)) = scanned else { return out.raw(UNAVAILABLE) };
        let [cursor, keys] = Vec::from_iter(reply::elements(requests[0].reply()))[..] else {
            return out.raw(requests[0].reply());
        };
        let node = primary(&picture);
        let end = ranges(&picture).find(|(slot, primary)| *slot > start && *primary != node);
        let Some((end, _)) = end else { return out.raw(requests[0].reply()) };
        let cursor = reply::bulk(cursor).and_then(parse_i64);
        let cursor = cursor.filter(|cursor| *cursor != 0 && slot_of(*cursor) < end);
        let is_before_end = |key: &&[u8]| reply::bulk(key).is_some_and(|key| key_slot(key) < end);
        let keys: Vec<_> = reply::elements(keys).filter(is_before_end).collect();
        out.array(2);
        out.bulk(cursor.unwrap_or(end.into()).to_string().as_bytes());
        out.array(keys.len());
        keys.iter().for_each(|key| out.raw(key));
    }

    /// Runs `SCRIPT` on this host, whose scripts the proxy uses. `LOAD` and `FLUSH` also go to the
    /// other hosts, for clients that connect to several.
    pub(super) async fn script(
        &mut self,
        session: &mut Session,
        args: Args,
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) {
        let picture = self.host.picture();
        let mut here = [Request::command(Target::Host(picture.me), args.clone())];
        self.deliver(session, &mut here, socket).await;
        out.extend_from_slice(here[0].reply());
        let is_change =
            [&b"load"[..], b"flush"].iter().any(|name| args[1].eq_ignore_ascii_case(name));
        if is_change && reply::error(here[0].reply()).is_none() {
            let others = picture.map.hosts.keys().filter(|node| **node != picture.me);
            let mut requests: Vec<_> =
                others.map(|node| Request::command(Target::Host(*node), args.clone())).collect();
            timeout(SCRIPT_TIMEOUT, self.round(session, &mut requests, None)).await.ok();
        }
    }

    /// Runs `WAIT` on each host that took writes of this client, and answers the lowest count. After
    /// a failover, the host may no longer have the writes, and can confirm nothing.
    pub(super) async fn wait(&mut self, session: &mut Session, args: &Args, out: &mut Vec<u8>) {
        let mut args = args.clone();
        if parse_i64(&args[2]).is_some_and(|timeout_ms| timeout_ms == 0 || timeout_ms > MAX_WAIT_MS)
        {
            args[2] = MAX_WAIT_MS.to_string().into();
        }
        let (me, args) = (self.host.picture().me, borrow(&args));
        let asks_here = self.written.is_empty() || self.written.contains_key(&me);
        let mut calls = Vec::new();
        let (host, current) = (&self.host, epochs(&self.host.picture()));
        for (node, epochs) in self.written.iter().filter(|(node, _)| **node != me) {
            let args = &args;
            calls.push(async move {
                (*epochs == current).then_some(())?;
                // After `FORWARD`, the link waits for all writes that the host has taken.
                let mut link = Link::take(host, *node, &Settings::default()).await?;
                let call = async {
                    link.connection.call(&[b"CLIENT", b"FORWARD"]).await?;
                    link.connection.call(args).await
                };
                let reply = timeout(WAIT_TIMEOUT, call).await.ok()?.ok()?;
                link.give_back(host, *node);
                Some(reply)
            });
        }
        let mut replies = Vec::new();
        let here = async {
            if asks_here {
                let mut reply = Vec::new();
                session.wait_local(&args, &mut reply).await;
                replies.push(reply);
            }
        };
        let (answers, ()) = join(join_all(calls), here).await;
        replies.extend(answers.into_iter().map(|answer| answer.unwrap_or(b":0\r\n".into())));
        self.written.retain(|node, epochs| *node == me || *epochs == current);
        // An error has no count, and sorts first.
        let lowest = replies.iter().min_by_key(|count| reply::integer(count));
        out.extend_from_slice(lowest.expect("at least one host was asked"));
    }
}
