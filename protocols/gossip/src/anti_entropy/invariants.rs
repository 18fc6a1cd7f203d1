//! The invariant checker for anti-entropy.

use alloc::collections::BTreeMap;
use alloc::format;

use bytes::Bytes;
use synod_engine::{Effect, Engine, Invariants, NodeId, SmallMap, Sometimes, Stepped, Violation};

use super::message::size_bytes;
use super::{Entry, Event, Replica, Rules, Stamp};

/// Checks the three invariants listed in the module documentation.
#[derive(Clone, Debug, Default)]
pub struct Sanity {
    written: BTreeMap<Stamp, Entry>,
    /// The stamp of each key at each node, since that node's last restart.
    held: SmallMap<NodeId, BTreeMap<Bytes, Stamp>>,
    sent_bytes: usize,
}

impl Sanity {
    /// The size of all messages so far.
    pub fn sent_bytes(&self) -> usize {
        self.sent_bytes
    }

    fn holds(&mut self, node: NodeId, entry: &Entry) -> Result<(), Violation> {
        let before = self.held.entry(node).or_default().insert(entry.key.clone(), entry.stamp);
        let broken = |invariant| {
            Err(Violation { invariant, detail: format!("{node} holds {entry} after {before:?}") })
        };
        let written = self.written.get(&entry.stamp);
        if written
            .is_none_or(|written| written.key != entry.key || written.value() != entry.value())
        {
            return broken("Nothing is made up");
        }
        if before >= Some(entry.stamp) {
            return broken("No way back");
        }
        Ok(())
    }
}

impl<R: Rules> Invariants<Replica<R>> for Sanity {
    fn stepped(
        &mut self,
        step: &Stepped<'_, Replica<R>>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let (node, config, view) = (step.node, &step.after.config, step.after.view());
        for effect in step.effects {
            match effect {
                Effect::Emit { event: Event::Written(_, entry), .. } => {
                    self.written.insert(entry.stamp, entry.clone());
                    self.holds(node, entry)?;
                }
                Effect::Emit { event: Event::Learned(entry), .. } => {
                    self.holds(node, entry)?;
                    sometimes.reached("an entry was learned");
                }
                Effect::Emit { event: Event::Expired(key), .. } => {
                    self.held.entry(node).or_default().remove(key);
                    sometimes.reached("a certificate expired");
                }
                Effect::Send { message, .. } => {
                    let size_bytes = size_bytes(message);
                    self.sent_bytes += size_bytes;
                    if size_bytes > config.max_packet_bytes {
                        return Err(Violation {
                            invariant: "Bounded",
                            detail: format!("{node} sends {size_bytes} bytes: {message}"),
                        });
                    }
                }
                _ => {}
            }
        }
        if view.mail > config.max_mail
            || view.values + view.certificates + view.dormant > config.max_entries
        {
            return Err(Violation { invariant: "Bounded", detail: format!("{node} holds {view}") });
        }
        Ok(())
    }

    fn recovered(&mut self, node: NodeId, _: &Replica<R>) -> Result<(), Violation> {
        self.held.remove(&node);
        Ok(())
    }
}
