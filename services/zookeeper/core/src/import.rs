//! Takes over the data of a ZooKeeper ensemble. The data arrives in pieces, and replaces the state at once.

use alloc::vec::Vec;

use bytes::Bytes;
use imbl::{OrdMap, Vector};

use crate::ensemble::Ensemble;
use crate::jute::Writer;
use crate::state::next_epoch;
use crate::{CONFIG, Error, State, Tree};

/// The size of a piece. A node that is larger than a command spans several.
const PIECE_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Import<'a> {
    /// A server reports the files that ZooKeeper has left in its directory.
    Offer {
        /// The server's id.
        server: u64,
        /// The last transaction in its files, or 0.
        zxid: i64,
        /// The number of servers in a majority.
        needed: u64,
    },
    /// Adds a piece from [`State::pieces`]. Piece 0 replaces any unfinished upload.
    Piece {
        /// A random number that is the same for all steps of one attempt.
        upload: u64,
        /// The piece's position.
        number: u64,
        bytes: &'a [u8],
    },
    /// Replaces the state by the pieces.
    Finish {
        /// The number of the attempt.
        upload: u64,
    },
}

/// The decision about the first data of servers that take the place of ZooKeeper's.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Origin {
    /// Fewer than a majority have offered their files. Has the last zxid of each.
    Offered(OrdMap<u64, i64>),
    /// The server with this id has the newest files, and imports them.
    Chosen(u64),
    /// The data has begun with this zxid of ZooKeeper, or empty if it is 0.
    Settled(i64),
}

impl Default for Origin {
    fn default() -> Self {
        Self::Offered(OrdMap::new())
    }
}

/// The last import.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Upload {
    pub(crate) id: u64,
    pub(crate) is_finished: bool,
    pub(crate) pieces: Vector<Bytes>,
    pub(crate) bytes: usize,
}

impl Upload {
    pub(crate) fn push(&mut self, piece: &[u8]) {
        self.pieces.push_back(Bytes::copy_from_slice(piece));
        self.bytes += piece.len();
    }
}

impl State {
    /// The state as a stream of bytes, in pieces that fit into a command.
    pub fn pieces(&self) -> impl Iterator<Item = Bytes> + use<> {
        self.chunks().flat_map(|chunk| {
            let mut framed = Vec::new();
            framed.bytes(&chunk);
            Vec::from_iter(framed.chunks(PIECE_BYTES).map(Bytes::copy_from_slice))
        })
    }

    /// Decodes the stream of [`pieces`](Self::pieces), however it was cut.
    ///
    /// # Errors
    /// If it is incomplete or damaged.
    pub fn from_pieces(mut pieces: impl Iterator<Item = Bytes>) -> Result<Self, Error> {
        let mut rest = Bytes::new();
        let mut take = move |count: usize| {
            let mut taken = Vec::new();
            while taken.len() < count {
                if rest.is_empty() {
                    rest = pieces.next()?;
                }
                taken.extend_from_slice(&rest.split_to(rest.len().min(count - taken.len())));
            }
            Some(taken)
        };
        Self::restore(core::iter::from_fn(move || {
            let length = u32::from_be_bytes(take(4)?.try_into().ok()?);
            take(length as usize).map(Bytes::from)
        }))
    }

    /// Applies a step. Returns whether the state was replaced. Every step may be repeated.
    pub(crate) fn import(&mut self, step: Import<'_>) -> Result<bool, Error> {
        let is_unused = self.tree.node_count() == Tree::default().node_count();
        match step {
            Import::Offer { server, zxid, needed } => self.offer(server, zxid, needed),
            Import::Piece { upload, .. } | Import::Finish { upload }
                if upload == self.upload.id && self.upload.is_finished => {}
            _ if !is_unused => {
                self.upload = Upload::default();
                return Err(Error::NotEmpty);
            }
            Import::Piece { upload, number, bytes } => {
                if number == 0 && upload != self.upload.id {
                    self.upload = Upload { id: upload, ..Upload::default() };
                }
                let count = self.upload.pieces.len() as u64;
                if upload != self.upload.id || number > count {
                    return Err(Error::BadVersion);
                }
                if number == count {
                    self.upload.push(bytes);
                }
            }
            Import::Finish { upload } if upload != self.upload.id => return Err(Error::BadVersion),
            Import::Finish { upload } => {
                let pieces = core::mem::take(&mut self.upload).pieces;
                self.adopt(Self::from_pieces(pieces.into_iter())?);
                self.upload = Upload { id: upload, is_finished: true, ..Upload::default() };
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn offer(&mut self, server: u64, zxid: i64, needed: u64) {
        let Origin::Offered(offers) = &mut self.origin else { return };
        offers.insert(server, zxid);

        // As in ZooKeeper's election, the newest log of any majority has every committed write.
        if offers.len() as u64 >= needed {
            let newest = offers.iter().map(|(server, zxid)| (*zxid, *server)).max();
            self.origin = match newest {
                Some((1.., server)) => Origin::Chosen(server),
                _ => Origin::Settled(0),
            };
        }
    }

    fn adopt(&mut self, mut imported: Self) {
        // Clients follow the list of servers, so it must stay that of this cluster.
        let ensemble = Ensemble::of(&self.tree);
        let listed = (!ensemble.members.is_empty()).then(|| alloc::format!("{ensemble}"));
        let listed = listed.unwrap_or_default().into_bytes();
        imported.tree.add_system_nodes();
        imported.tree.update(CONFIG, |node| node.data = Some(listed.into()));

        self.origin = Origin::Settled(imported.zxid);
        self.zxid = next_epoch(self.zxid.max(imported.zxid));
        self.tree = imported.tree;
        self.sessions = imported.sessions;
    }
}
