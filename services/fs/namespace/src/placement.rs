//! Chooses the servers for a chunk. Every node must get the same result for a write.
//!
//! Copies are spread over racks, and then over hosts. Among the servers that are equally good in
//! this respect, a few are drawn with a chance that follows their free capacity, and the least
//! filled of these wins. Until the state is extended, writes use the rendezvous hashing of older
//! programs.

use alloc::vec::Vec;

use synod_codec::hash_chained;
use synod_engine::NodeId;

use crate::features::Feature;
use crate::tables::{Chunks, Context, Servers, Stored};
use crate::{Error, Server};

/// The capacity that is assumed while no server has reported one.
const DEFAULT_CAPACITY_BYTES: u64 = 1 << 40;

/// A server that is up, as placement sees it.
pub(crate) struct Candidate<'a> {
    pub(crate) id: NodeId,
    pub(crate) server: &'a Server,
    pub(crate) host: Option<&'a str>,
    pub(crate) capacity_bytes: u64,
    pub(crate) used_bytes: u64,
}

/// The numbers of a chunk's other copies that are in a server's rack and on its host.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Overlap {
    pub(crate) rack: u8,
    pub(crate) host: u8,
}

impl Overlap {
    fn add(&mut self, candidate: &Candidate<'_>, other: &Candidate<'_>) {
        self.rack += u8::from(candidate.server.rack == other.server.rack);
        self.host += u8::from(candidate.host.is_some() && candidate.host == other.host);
    }
}

/// The used share of a capacity, as a fixed-point number.
pub(crate) fn fill(used_bytes: u64, capacity_bytes: u64) -> u128 {
    (u128::from(used_bytes) << 48) / u128::from(capacity_bytes.max(1))
}

impl Candidate<'_> {
    pub(crate) fn fill(&self) -> u128 {
        fill(self.used_bytes, self.capacity_bytes)
    }

    pub(crate) fn overlap(&self, others: &[&Self]) -> Overlap {
        let mut overlap = Overlap::default();
        for other in others {
            overlap.add(self, other);
        }
        overlap
    }

    /// The server's place in the random order of `seed`. Free capacity moves it to the front.
    fn rank(&self, seed: u64) -> u64 {
        let free_bytes = self.capacity_bytes.saturating_sub(self.used_bytes);
        hash_chained(self.id.0, &seed.to_le_bytes()) / free_bytes.max(1)
    }
}

/// The servers that are up, in the order of their ids. One without a profile gets the mean capacity.
pub(crate) fn candidates<'a>(servers: &'a Servers, chunks: &Chunks) -> Vec<Candidate<'a>> {
    let (mut sum, mut count) = (0, 0);
    for (_, profile) in servers.profiles().filter(|(_, profile)| profile.capacity_bytes > 0) {
        (sum, count) = (sum + u128::from(profile.capacity_bytes), count + 1);
    }
    let mean = sum.checked_div(count).map_or(DEFAULT_CAPACITY_BYTES, |mean| mean as u64);
    let up = servers.up();
    up.map(|(id, server)| {
        let profile = servers.profile(id);
        Candidate {
            id,
            server,
            host: profile.map(|profile| profile.host.as_str()),
            capacity_bytes: profile.map_or(mean, |profile| profile.capacity_bytes),
            used_bytes: chunks.held().load(id).bytes,
        }
    })
    .collect()
}

/// The parameters of a choice among servers.
#[derive(Clone, Copy)]
pub(crate) struct Draw {
    /// Decides the random order.
    pub(crate) seed: u64,
    /// The number of servers whose fill is compared for each copy.
    pub(crate) sample: usize,
}

impl Draw {
    /// Compares all servers.
    pub(crate) const LEAST_FILLED: Self = Self { seed: 0, sample: usize::MAX };

    pub(crate) fn new(seed: u64, copies: u8) -> Self {
        Self { seed, sample: 2 * usize::from(copies) }
    }

    /// Adds servers from `pool` to `chain` until that has `length`. A server that is paired with
    /// `true` is busy, and is taken only if no other spreads the copies as well.
    pub(crate) fn extend<'a, 'b>(
        self,
        chain: &mut Vec<&'a Candidate<'b>>,
        length: usize,
        pool: impl Iterator<Item = (&'a Candidate<'b>, bool)>,
    ) {
        if chain.len() >= length {
            return;
        }
        let mut pool: Vec<_> = pool
            .map(|(candidate, is_busy)| {
                ((candidate.overlap(chain), is_busy), candidate.rank(self.seed), candidate)
            })
            .collect();
        while chain.len() < length
            && let Some(best) = pool.iter().map(|(class, ..)| *class).min()
        {
            let equals = pool.iter().enumerate().filter(|(_, (class, ..))| *class == best);
            let mut drawn: Vec<_> = equals.map(|(index, (_, rank, _))| (*rank, index)).collect();
            if drawn.len() > self.sample {
                drawn.select_nth_unstable(self.sample);
                drawn.truncate(self.sample);
            }
            let least =
                drawn.iter().min_by_key(|(rank, index)| (pool[*index].2.fill(), rank, index));
            let (_, _, chosen) = pool.swap_remove(least.expect("the best class has a server").1);
            for ((overlap, _), _, candidate) in &mut pool {
                overlap.add(candidate, chosen);
            }
            chain.push(chosen);
        }
    }
}

/// The chain for a write. It prefers the holders, since others must fetch the chunk first.
pub(crate) fn for_write(
    servers: &Servers,
    chunks: &Chunks,
    chunk: &Stored,
    avoid: &[NodeId],
    context: &Context,
) -> Result<Vec<NodeId>, Error> {
    let usable = usable(servers, chunks, chunk, avoid)?;
    if !context.has(Feature::Inodes) {
        return Ok(by_rendezvous(usable, chunk));
    }
    let is_holder = |candidate: &Candidate<'_>| chunk.holders.contains(&candidate.id);
    let (mut chain, draw) = (Vec::new(), Draw::new(chunk.seed.into(), chunk.copies));
    for holds in [true, false] {
        let pool = usable.iter().filter(|candidate| is_holder(candidate) == holds);
        draw.extend(&mut chain, chunk.copies.into(), pool.map(|candidate| (candidate, false)));
    }
    // The least filled server must not become the primary of every new chunk.
    chain.sort_by_key(|candidate| (!is_holder(candidate), candidate.rank(draw.seed)));
    Ok(chain.iter().map(|candidate| candidate.id).collect())
}

/// The servers that a write may use. Draining servers are used only if the write would fail
/// without them, and never alone.
fn usable<'a>(
    servers: &'a Servers,
    chunks: &Chunks,
    chunk: &Stored,
    avoid: &[NodeId],
) -> Result<Vec<Candidate<'a>>, Error> {
    let mut usable = candidates(servers, chunks);
    if !chunk.holders.is_empty() && !chunk.holders.iter().any(|id| servers.is_up(*id)) {
        return Err(Error::NoHolder);
    }
    // An acknowledged write survives the loss of any one disk, unless its file asks for one copy.
    let is_alone = usable.iter().any(|candidate| candidate.server.is_alone)
        || !servers.draining().is_empty() && servers.staying().count() == 1;
    let least = if chunk.copies == 1 || is_alone { 1 } else { 2 };
    if usable.len() < least {
        return Err(Error::TooFewServers);
    }
    usable.retain(|candidate| !candidate.server.is_full);
    if usable.len() < least {
        return Err(Error::Full);
    }
    let stays = |candidate: &Candidate<'_>| !servers.is_draining(candidate.id);
    if servers.staying().next().is_some() && !usable.iter().any(stays) {
        let is_full = servers.staying().any(|id| servers.is_up(id));
        return Err(if is_full { Error::Full } else { Error::TooFewServers });
    }
    for unwanted in avoid.iter().chain(servers.draining()) {
        if usable.len() > least && usable.iter().any(|other| other.id != *unwanted && stays(other))
        {
            usable.retain(|candidate| candidate.id != *unwanted);
        }
    }
    Ok(usable)
}

/// Each chunk ranks all servers in its own order, and takes the best of each rack in turn.
fn by_rendezvous(mut ranked: Vec<Candidate<'_>>, chunk: &Stored) -> Vec<NodeId> {
    ranked.sort_by_key(|Candidate { id, .. }| {
        (!chunk.holders.contains(id), hash_chained(id.0, &chunk.seed.to_le_bytes()))
    });
    let turn = |rank: usize| {
        ranked[..rank].iter().filter(|other| other.server.rack == ranked[rank].server.rack).count()
    };
    let mut turns: Vec<_> = (0..ranked.len()).map(|rank| (turn(rank), rank)).collect();
    turns.sort_unstable();
    turns.into_iter().take(chunk.copies.into()).map(|(_, rank)| ranked[rank].id).collect()
}
