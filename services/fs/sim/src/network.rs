//! Requests to masters, which the simulator carries, and requests to chunk servers, which are
//! delayed and lost at the rates of the mix.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use synod_chunks::Fault;
use synod_engine::NodeId;
use synod_namespace::Response;
use synod_sim::replicated::{Answer, Call};
use synod_sim::{ClientId, Odds, Span};

use crate::master::{Found, Lookup};
use crate::scheduler::Slot;
use crate::server::ChunkServer;
use crate::world::World;

pub(crate) type MasterRequest = Call<Lookup>;
pub(crate) type MasterReply = Answer<Response, Found>;

#[derive(Default)]
pub(crate) struct Network {
    late_ppm: u32,
    loss_ppm: u32,
    /// Requests to masters that the simulator has not taken yet. Each has a client id of its own.
    pub(crate) unsent: Vec<(ClientId, NodeId, MasterRequest)>,
    waiting: BTreeMap<ClientId, Rc<Slot<MasterReply>>>,
}

impl Network {
    pub(crate) fn deliver(&mut self, request: ClientId, reply: MasterReply) {
        if let Some(slot) = self.waiting.remove(&request) {
            slot.fill(reply);
        }
    }
}

impl World {
    pub(crate) fn start_network(&self) {
        let draw = |odds: Odds| match self.injects(odds.runs_ppm) {
            true => self.rng.borrow_mut().between(odds.low_ppm.into(), odds.high_ppm.into()) as u32,
            false => 0,
        };
        let mut network = self.network.borrow_mut();
        (network.late_ppm, network.loss_ppm) = (draw(self.mix.late), draw(self.mix.session_loss));
    }

    /// Sends a request to one master; `None` after the timeout.
    pub(crate) async fn call_master(
        &self,
        node: NodeId,
        request: MasterRequest,
        timeout: Duration,
    ) -> Option<MasterReply> {
        let (id, slot) = (ClientId(self.next_number()), self.tasks.slot());
        self.network.borrow_mut().unsent.push((id, node, request));
        self.network.borrow_mut().waiting.insert(id, slot.clone());
        let reply = self.tasks.wait(&slot, timeout).await;
        self.network.borrow_mut().waiting.remove(&id);
        reply
    }

    /// Has a chunk server `serve` a request. The server may do so even after the timeout.
    pub(crate) async fn call_server<T: 'static, F: Future<Output = T> + 'static>(
        self: &Rc<Self>,
        id: NodeId,
        timeout: Duration,
        serve: impl FnOnce(Rc<ChunkServer>) -> F + 'static,
    ) -> Result<T, Fault> {
        let world = self.clone();
        let exchange = self.tasks.spawn(None, async move {
            world.transmit().await?;
            let server = world.running.borrow().get(&id).cloned()?;
            let served = world.tasks.spawn(Some(id), serve(server));
            let reply = world.tasks.wait(&served, timeout).await?;
            world.transmit().await.map(|()| reply)
        });
        let reply = self.tasks.wait(&exchange, timeout).await;
        reply.flatten().ok_or_else(|| Fault::Io("no answer".into()))
    }

    /// Waits for the delay of one message; `None` if its connection breaks.
    async fn transmit(&self) -> Option<()> {
        let draw = |span: Span| self.rng.borrow_mut().duration(span.low, span.high);
        let Network { late_ppm, loss_ppm, .. } = *self.network.borrow();
        let extra = if self.injects(late_ppm) { draw(self.mix.late_by) } else { Duration::ZERO };
        self.tasks.sleep(draw(self.mix.delay) + extra).await;
        (!self.injects(loss_ppm)).then_some(())
    }
}
