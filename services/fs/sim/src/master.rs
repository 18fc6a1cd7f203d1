//! The master, with more queries. A real chunk server looks chunks up in its own node's copy of
//! the master. A simulated one has no such copy, and asks over the network.

use std::ops::Range;

use bytes::Bytes;
use synod_consensus::{Epoch, Index, RestoreError, StateMachine};
use synod_engine::NodeId;
use synod_fs_core::server::audit::Locations;
use synod_fs_namespace::chunks::{Chunk, Handle, Stamp};
use synod_fs_namespace::packs::{Leftovers, Plan};
use synod_fs_namespace::{Answer, Error, InodeId, Maintenance, Namespace, Query, Response};
use synod_replica::{Duties, Orders};
use synod_sim::replicated::Replica;

pub(crate) const MASTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

pub(crate) type MasterNode = Replica<Master, Maintenance>;

#[derive(Clone)]
pub(crate) struct Master(pub(crate) Namespace);

#[derive(Clone)]
pub(crate) enum Lookup {
    Query(Query),
    Locate(Vec<Handle>),
    Indirect(Handle, Stamp, Range<u32>),
    Packs,
}

pub(crate) enum Found {
    Answer(Result<Answer, Error>),
    Locations(Locations),
    Indirect(Option<Indirect>),
    /// The plans for logged and for stored files, and a pack to dissolve.
    Packs([Plan; 2], Option<Leftovers>),
}

/// The place of some bytes of a chunk that has no holders.
pub(crate) enum Indirect {
    Logged(Bytes),
    Composite(Vec<(Chunk, Range<u32>)>),
}

impl Indirect {
    pub(crate) fn find(
        state: &Namespace,
        handle: Handle,
        stamp: Stamp,
        range: &Range<u32>,
    ) -> Option<Self> {
        let logged = state
            .logged(handle, stamp)
            .map(|bytes| bytes.slice(range.start as usize..range.end as usize));
        logged
            .map(Self::Logged)
            .or_else(|| state.composite_reads(handle, stamp, range).map(Self::Composite))
    }
}

impl StateMachine for Master {
    type Response = Response;
    type Query = Lookup;
    type Answer = Found;
    type Frozen = Namespace;

    fn apply(&mut self, index: Index, command: &[u8]) -> Response {
        self.0.apply(index, command)
    }

    fn read(&self, lookup: &Lookup) -> Found {
        match lookup {
            Lookup::Query(query) => Found::Answer(self.0.read(query)),
            Lookup::Locate(handles) => Found::Locations(Locations::find(&self.0, handles)),
            Lookup::Indirect(handle, stamp, range) => {
                Found::Indirect(Indirect::find(&self.0, *handle, *stamp, range))
            }
            Lookup::Packs => {
                // Every file counts as idle, so that packs meet writes.
                let stored = self.0.plan_stored_pack(&mut InodeId(0), u64::MAX).unwrap_or_default();
                Found::Packs([self.0.plan_logged_pack(), stored], self.0.plan_unpacking())
            }
        }
    }

    fn freeze(&self) -> Namespace {
        self.0.freeze()
    }

    fn chunks(frozen: &Namespace) -> impl Iterator<Item = Bytes> {
        Namespace::chunks(frozen)
    }

    fn restore(&self, pieces: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        self.0.restore(pieces).map(Self)
    }

    fn digest_version(&self) -> Option<u64> {
        self.0.digest_version()
    }
}

impl Duties<Master> for Maintenance {
    type Timer = ();

    fn begin(epoch: Epoch) -> Option<Bytes> {
        <Self as Duties<Namespace>>::begin(epoch)
    }

    fn has_begun(master: &Master, epoch: Epoch) -> bool {
        <Self as Duties<Namespace>>::has_begun(&master.0, epoch)
    }

    fn start(master: &Master, orders: &mut Orders<()>) -> Self {
        <Self as Duties<Namespace>>::start(&master.0, orders)
    }

    fn applied(&mut self, response: &Response, orders: &mut Orders<()>) {
        <Self as Duties<Namespace>>::applied(self, response, orders);
    }

    fn fired(&mut self, master: &Master, (): (), orders: &mut Orders<()>) {
        <Self as Duties<Namespace>>::fired(self, &master.0, (), orders);
    }

    fn asked(
        &mut self,
        master: &Master,
        lookup: &Lookup,
        orders: &mut Orders<()>,
    ) -> Option<Found> {
        let Lookup::Query(query) = lookup else { return None };
        <Self as Duties<Namespace>>::asked(self, &master.0, query, orders).map(Found::Answer)
    }
}
