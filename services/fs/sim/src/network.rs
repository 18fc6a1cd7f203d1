//! Requests to masters, which the simulator carries, and requests to chunk servers, which are
//! delayed and lost at the rates of the mix. In the lab, both travel between its nodes instead.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

use synod_engine::NodeId;
use synod_fs_namespace::Response;
use synod_fs_namespace::chunks::{Fault, Handle};
use synod_sim::replicated::{Answer, Call};
use synod_sim::{ClientId, Odds, Span};

use crate::master::{Found, Lookup};
use crate::scheduler::Slot;
use crate::server::ChunkServer;
use crate::world::World;

pub(crate) type MasterRequest = Call<Lookup>;
pub(crate) type MasterReply = Answer<Response, Found>;

/// The description of a request or reply in the lab.
#[derive(Clone)]
pub(crate) struct Label {
    pub(crate) kind: &'static str,
    /// The text that follows the kind.
    pub(crate) detail: String,
}

impl Label {
    pub(crate) fn new(kind: &'static str) -> Self {
        Self { kind, detail: String::new() }
    }
}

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

    pub(crate) fn label(&self, kind: &'static str, handle: Handle) -> Label {
        let detail = self.stage.as_ref().map(|_| format!(" {}", self.chunk_name(handle)));
        Label { kind, detail: detail.unwrap_or_default() }
    }

    /// Sends a request to one master; `None` after the timeout.
    pub(crate) async fn call_master(
        self: &Rc<Self>,
        node: NodeId,
        request: MasterRequest,
        timeout: Duration,
    ) -> Option<MasterReply> {
        if self.stage.is_some() {
            return self.call_lone_master(request, timeout).await;
        }
        let (id, slot) = (ClientId(self.next_number()), self.tasks.slot());
        self.network.borrow_mut().unsent.push((id, node, request));
        self.network.borrow_mut().waiting.insert(id, slot.clone());
        let reply = self.tasks.wait(&slot, timeout).await;
        self.network.borrow_mut().waiting.remove(&id);
        reply
    }

    /// Has a chunk server `serve` a request. The server may do so even after the timeout.
    pub(crate) async fn call_server<T: 'static, E: Display + 'static, F>(
        self: &Rc<Self>,
        id: NodeId,
        label: Label,
        timeout: Duration,
        serve: impl FnOnce(Rc<ChunkServer>) -> F + 'static,
    ) -> Result<Result<T, E>, Fault>
    where
        F: Future<Output = Result<T, E>> + 'static,
    {
        let (world, no_answer) = (self.clone(), || Fault::Io("no answer".into()));
        if self.stage.is_some() {
            let served = async move {
                let server = world.running.borrow()[&id].clone();
                let reply = serve(server).await;
                let label = match &reply {
                    Ok(_) => Label::new("ok"),
                    Err(error) => Label { kind: "refused", detail: format!(" ({error})") },
                };
                (label, reply)
            };
            return self.exchange((id, label), timeout, served).await.ok_or_else(no_answer);
        }
        let exchange = self.tasks.spawn(None, async move {
            world.transmit().await?;
            let server = world.running.borrow().get(&id).cloned()?;
            let served = world.tasks.spawn(Some(id), serve(server));
            let reply = world.tasks.wait(&served, timeout).await?;
            world.transmit().await.map(|()| reply)
        });
        let reply = self.tasks.wait(&exchange, timeout).await;
        reply.flatten().ok_or_else(no_answer)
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
