//! The master, with two more queries. A real chunk server looks chunks up in its own node's copy of
//! the master. A simulated one has no such copy, and asks over the network.

use bytes::Bytes;
use synod_consensus::{Epoch, Index, RestoreError, StateMachine};
use synod_engine::{NodeId, Without};
use synod_fs_chunks::{Handle, Stamp};
use synod_fs_core::server::audit::Locations;
use synod_fs_namespace::{Answer, Error, Maintenance, Namespace, Query, Response};
use synod_replica::{Duties, Orders};
use synod_sim::replicated::Replica;

pub(crate) const MASTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

pub(crate) type State = Namespace<Without>;
pub(crate) type MasterNode = Replica<Master, Maintenance>;

#[derive(Clone)]
pub(crate) struct Master(pub(crate) State);

#[derive(Clone)]
pub(crate) enum Lookup {
    Query(Query),
    Locate(Vec<Handle>),
    Logged(Handle, Stamp),
}

pub(crate) enum Found {
    Answer(Result<Answer, Error>),
    Locations(Locations),
    Logged(Option<Bytes>),
}

impl StateMachine for Master {
    type Response = Response;
    type Query = Lookup;
    type Answer = Found;
    type Frozen = State;

    fn apply(&mut self, index: Index, command: &[u8]) -> Response {
        self.0.apply(index, command)
    }

    fn read(&self, lookup: &Lookup) -> Found {
        match lookup {
            Lookup::Query(query) => Found::Answer(self.0.read(query)),
            Lookup::Locate(handles) => Found::Locations(Locations::find(&self.0, handles)),
            Lookup::Logged(handle, stamp) => Found::Logged(self.0.logged(*handle, *stamp)),
        }
    }

    fn freeze(&self) -> State {
        self.0.freeze()
    }

    fn chunks(frozen: &State) -> impl Iterator<Item = Bytes> {
        State::chunks(frozen)
    }

    fn restore(&self, pieces: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        self.0.restore(pieces).map(Self)
    }
}

impl Duties<Master> for Maintenance {
    type Timer = ();

    fn begin(epoch: Epoch) -> Option<Bytes> {
        <Self as Duties<State>>::begin(epoch)
    }

    fn has_begun(master: &Master, epoch: Epoch) -> bool {
        <Self as Duties<State>>::has_begun(&master.0, epoch)
    }

    fn start(master: &Master, orders: &mut Orders<()>) -> Self {
        <Self as Duties<State>>::start(&master.0, orders)
    }

    fn applied(&mut self, response: &Response, orders: &mut Orders<()>) {
        <Self as Duties<State>>::applied(self, response, orders);
    }

    fn fired(&mut self, master: &Master, (): (), orders: &mut Orders<()>) {
        <Self as Duties<State>>::fired(self, &master.0, (), orders);
    }

    fn asked(
        &mut self,
        master: &Master,
        lookup: &Lookup,
        orders: &mut Orders<()>,
    ) -> Option<Found> {
        let Lookup::Query(query) = lookup else { return None };
        <Self as Duties<State>>::asked(self, &master.0, query, orders).map(Found::Answer)
    }
}
