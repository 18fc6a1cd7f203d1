//! Which servers hold a chunk, by rendezvous hashing: each chunk ranks all servers in an order of its own,
//! and takes the best of each rack in turn.
//!
//! This needs no account of load. A new server gets its share of new chunks and no more, only its share of
//! old ones moves, and the chunks of a dead one spread over all the others.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use synod_codec::hash_chained;
use synod_engine::NodeId;

use crate::leases::Stored;
use crate::{Error, Server};

type Servers = BTreeMap<NodeId, Server>;

/// The chain for a write. It prefers the holders, since others must fetch the chunk first.
pub(crate) fn for_write(
    servers: &Servers,
    chunk: &Stored,
    avoid: &[NodeId],
) -> Result<Vec<NodeId>, Error> {
    let mut ranked = ranked(servers, chunk);
    if !chunk.holders.is_empty() && !ranked.iter().any(|(id, _)| chunk.holders.contains(id)) {
        return Err(Error::NoHolder);
    }
    // An acknowledged write survives the loss of any one disk, unless its file asks for one copy.
    let least = if chunk.copies == 1 || ranked.iter().any(|(_, it)| it.is_alone) { 1 } else { 2 };
    if ranked.len() < least {
        return Err(Error::TooFewServers);
    }
    ranked.retain(|(_, server)| !server.is_full);
    if ranked.len() < least {
        return Err(Error::Full);
    }
    for suspect in avoid {
        if ranked.len() > least {
            ranked.retain(|(id, _)| id != suspect);
        }
    }
    ranked.sort_by_key(|(id, _)| !chunk.holders.contains(id));
    Ok(across_racks(&ranked, chunk.copies))
}

/// Where a chunk belongs. A full server keeps what it has, and gets no more.
pub(crate) fn ideal(servers: &Servers, chunk: &Stored) -> Vec<NodeId> {
    let mut ranked = ranked(servers, chunk);
    ranked.retain(|(id, server)| !server.is_full || chunk.holders.contains(id));
    across_racks(&ranked, chunk.copies)
}

fn ranked<'a>(servers: &'a Servers, chunk: &Stored) -> Vec<(NodeId, &'a Server)> {
    let up = servers.iter().filter(|(_, server)| server.is_up);
    let mut ranked: Vec<_> = up.map(|(id, server)| (*id, server)).collect();
    ranked.sort_by_key(|(id, _)| hash_chained(id.0, &chunk.seed.to_le_bytes()));
    ranked
}

fn across_racks(ranked: &[(NodeId, &Server)], copies: u8) -> Vec<NodeId> {
    let turn =
        |rank: usize| ranked[..rank].iter().filter(|it| it.1.rack == ranked[rank].1.rack).count();
    let mut turns: Vec<_> = (0..ranked.len()).map(|rank| (turn(rank), rank)).collect();
    turns.sort_unstable();
    turns.into_iter().take(copies.into()).map(|(_, rank)| ranked[rank].0).collect()
}
