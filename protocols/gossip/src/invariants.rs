//! The invariant checker for rumor mongering.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;

use bytes::Bytes;
use synod_engine::{Effect, Invariants, NodeId, SmallMap, Sometimes, Stepped, Violation};

use crate::{Event, Gossip, Message, Rules, Rumor, RumorId};

/// Checks the three invariants listed in the crate documentation.
#[derive(Clone, Debug)]
pub struct Sanity {
    max_rumors: usize,
    max_packet_bytes: usize,
    started: BTreeMap<RumorId, Bytes>,
    /// The rumors that each node has received since its last restart and has not evicted.
    received: SmallMap<NodeId, BTreeSet<RumorId>>,
}

impl Sanity {
    pub fn new(max_rumors: usize, max_packet_bytes: usize) -> Self {
        Self { max_rumors, max_packet_bytes, started: BTreeMap::new(), received: SmallMap::new() }
    }

    fn received(&mut self, node: NodeId, rumor: &Rumor) -> Result<(), Violation> {
        let id = rumor.id;
        if self.started.get(&id) != Some(&rumor.content) {
            let detail = format!(
                "{node} received {id}, which {} did not start with this content",
                id.origin
            );
            return Err(Violation { invariant: "Nothing is made up", detail });
        }
        if !self.received.entry(node).or_default().insert(id) {
            let detail = format!("{node} reported {id} as new twice");
            return Err(Violation { invariant: "Heard once", detail });
        }
        Ok(())
    }

    fn sent(&self, node: NodeId, rumors: &[Rumor]) -> Result<(), Violation> {
        let size_bytes: usize = rumors.iter().map(Rumor::size_bytes).sum();
        if size_bytes > self.max_packet_bytes {
            let detail = format!("{node} sends {size_bytes} bytes of rumors in one message");
            return Err(Violation { invariant: "Bounded", detail });
        }
        Ok(())
    }
}

impl<R: Rules> Invariants<Gossip<R>> for Sanity {
    fn stepped(
        &mut self,
        step: &Stepped<'_, Gossip<R>>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        for effect in step.effects {
            match effect {
                Effect::Send {
                    message: Message::Call { rumors, .. } | Message::Answer { rumors },
                    ..
                } => self.sent(step.node, rumors)?,
                Effect::Emit { event: Event::Started { rumor, .. }, .. } => {
                    self.started.insert(rumor.id, rumor.content.clone());
                    self.received.entry(step.node).or_default().insert(rumor.id);
                }
                Effect::Emit { event: Event::Forgot(id), .. } => {
                    self.received.entry(step.node).or_default().remove(id);
                    sometimes.reached("a rumor was forgotten");
                }
                Effect::Emit { event: Event::Heard(rumor), .. } => {
                    self.received(step.node, rumor)?;
                    sometimes.reached("a rumor was heard");
                }
                _ => {}
            }
        }
        let (hot, cold) = (step.after.rumors.hot(), step.after.rumors.cold());
        if hot + cold > self.max_rumors {
            let detail = format!("{} remembers {hot} hot and {cold} cold rumors", step.node);
            return Err(Violation { invariant: "Bounded", detail });
        }
        Ok(())
    }

    fn recovered(&mut self, node: NodeId, _engine: &Gossip<R>) -> Result<(), Violation> {
        self.received.remove(&node);
        Ok(())
    }

    fn checkpoint<'a>(
        &mut self,
        nodes: &mut dyn Iterator<Item = (NodeId, &'a Gossip<R>)>,
    ) -> Result<(), Violation>
    where
        Gossip<R>: 'a,
    {
        for (node, engine) in nodes {
            let mut received = self.received.get(&node).into_iter().flatten();
            if let Some(lost) = received.find(|id| !engine.knows(**id)) {
                let detail = format!("{node} has forgotten {lost} although it had room");
                return Err(Violation { invariant: "Heard once", detail });
            }
        }
        Ok(())
    }
}
