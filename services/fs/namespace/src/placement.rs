//! Places chunks on servers by rendezvous hashing: each chunk ranks all servers in its own order,
//! and takes the best of each rack in turn.
//!
//! This needs no load accounting. A new server gets only its share of new and old chunks, and the
//! chunks of a dead server spread over all the others.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use synod_chunks::Rules;
use synod_codec::hash_chained;
use synod_engine::NodeId;

use crate::leases::Stored;
use crate::{Error, Namespace, Server};

type Servers = BTreeMap<NodeId, Server>;

/// The chain for a write. It prefers the holders, since others must fetch the chunk first.
/// Draining servers are used only if the write would fail without them, and never alone.
pub(crate) fn for_write<R: Rules>(
    state: &Namespace<R>,
    chunk: &Stored,
    avoid: &[NodeId],
) -> Result<Vec<NodeId>, Error> {
    let mut ranked = ranked(&state.servers, chunk);
    if !chunk.holders.is_empty() && !ranked.iter().any(|(id, _)| chunk.holders.contains(id)) {
        return Err(Error::NoHolder);
    }
    // An acknowledged write survives the loss of any one disk, unless its file asks for one copy.
    let is_alone = ranked.iter().any(|(_, server)| server.is_alone)
        || !state.draining.is_empty() && state.staying().count() == 1;
    let least = if chunk.copies == 1 || is_alone { 1 } else { 2 };
    if ranked.len() < least {
        return Err(Error::TooFewServers);
    }
    ranked.retain(|(_, server)| !server.is_full);
    if ranked.len() < least {
        return Err(Error::Full);
    }
    let stays = |id: &NodeId| !state.draining.contains(id);
    if state.staying().next().is_some() && !ranked.iter().any(|(id, _)| stays(id)) {
        let is_full = state.staying().any(|id| state.is_up(id));
        return Err(if is_full { Error::Full } else { Error::TooFewServers });
    }
    for unwanted in avoid.iter().chain(&state.draining) {
        if ranked.len() > least && ranked.iter().any(|(id, _)| id != unwanted && stays(id)) {
            ranked.retain(|(id, _)| id != unwanted);
        }
    }
    ranked.sort_by_key(|(id, _)| !chunk.holders.contains(id));
    Ok(across_racks(&ranked, chunk.copies))
}

/// The servers on which a chunk belongs. A full server keeps an intact copy, and gets no new one.
/// A draining server keeps its copy only while fewer than `wanted` other servers can have one.
pub(crate) fn ideal<R: Rules>(
    state: &Namespace<R>,
    chunk: &Stored,
    wanted: usize,
    is_intact: impl Fn(NodeId) -> bool,
) -> Vec<NodeId> {
    let (draining, mut staying): (Vec<_>, Vec<_>) =
        ranked(&state.servers, chunk).into_iter().partition(|(id, _)| state.draining.contains(id));
    staying.retain(|(id, server)| !server.is_full || is_intact(*id));
    let mut chain = across_racks(&staying, chunk.copies);
    let missing = wanted.saturating_sub(chain.len());
    chain.extend(draining.into_iter().map(|(id, _)| id).filter(|id| is_intact(*id)).take(missing));
    chain
}

fn ranked<'a>(servers: &'a Servers, chunk: &Stored) -> Vec<(NodeId, &'a Server)> {
    let up = servers.iter().filter(|(_, server)| server.is_up);
    let mut ranked: Vec<_> = up.map(|(id, server)| (*id, server)).collect();
    ranked.sort_by_key(|(id, _)| hash_chained(id.0, &chunk.seed.to_le_bytes()));
    ranked
}

fn across_racks(ranked: &[(NodeId, &Server)], copies: u8) -> Vec<NodeId> {
    let turn = |rank: usize| {
        ranked[..rank].iter().filter(|(_, other)| other.rack == ranked[rank].1.rack).count()
    };
    let mut turns: Vec<_> = (0..ranked.len()).map(|rank| (turn(rank), rank)).collect();
    turns.sort_unstable();
    turns.into_iter().take(copies.into()).map(|(_, rank)| ranked[rank].0).collect()
}
