//! The invariants that can be checked on the replicas' messages, numbered as on the [crate]'s page.

use alloc::collections::BTreeMap;
use alloc::format;

use synod_engine::{Effect, Invariants, NodeId, Violation};

use crate::{Message, Outbound, Vm};

/// Checks invariants 1 and 2 by recording each epoch's primary and each output.
#[derive(Clone, Debug, Default)]
pub struct Checks {
    primaries: BTreeMap<u64, NodeId>,
    outputs: BTreeMap<u64, Outbound>,
}

impl Invariants<Vm> for Checks {
    fn performed(&mut self, node: NodeId, effect: &Effect<Vm>) -> Result<(), Violation> {
        let Effect::Send { message: Message::Outputs { epoch, first, outputs, .. }, .. } = effect
        else {
            return Ok(());
        };
        let primary = *self.primaries.entry(*epoch).or_insert(node);
        if primary != node {
            let detail = format!("{primary} and {node} send output in epoch {epoch}");
            return Err(Violation { invariant: "one primary", detail });
        }
        for (output, number) in outputs.iter().zip(*first..) {
            let known = self.outputs.entry(number).or_insert_with(|| output.clone());
            if known != output {
                let detail = format!(
                    "{node} sends other bytes than were sent before as output {}",
                    number + 1
                );
                return Err(Violation { invariant: "one output", detail });
            }
        }
        Ok(())
    }
}
