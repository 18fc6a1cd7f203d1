//! The invariants checked after every step, numbered as in the guide. Deliveries are checked at the
//! end of a run.

use alloc::format;
use alloc::vec::Vec;

use synod_engine::{Effect, Invariants, Sometimes, Stepped, Violation};

use crate::{Config, Multicast, Rules};

/// Checks invariant 7: a member's memory and message sizes are bounded.
#[derive(Clone, Debug, Default)]
pub struct Bounded {
    max_message_bytes: usize,
    max_packets: usize,
    bytes: Vec<u8>,
}

impl Bounded {
    /// Creates a checker for the bounds in `config`.
    pub fn of<R>(config: &Config<R>) -> Self {
        Self {
            max_message_bytes: config.max_message_bytes,
            max_packets: 3 * config.window_packets as usize,
            bytes: Vec::new(),
        }
    }
}

impl<R: Rules> Invariants<Multicast<R>> for Bounded {
    fn stepped(
        &mut self,
        step: &Stepped<'_, Multicast<R>>,
        _: &mut Sometimes,
    ) -> Result<(), Violation> {
        let violation = |detail| Violation { invariant: "Bounded", detail };
        for effect in step.effects {
            if let Effect::Send { message, .. } = effect {
                self.bytes.clear();
                synod_codec::encode(message, &mut self.bytes);
                if self.bytes.len() > self.max_message_bytes {
                    let (node, size) = (step.node, self.bytes.len());
                    return Err(violation(format!("{node} sends {size} bytes: {message}")));
                }
            }
        }
        let remembered = step.after.remembered();
        if remembered > self.max_packets * step.after.members().len() {
            return Err(violation(format!("{} remembers {remembered} packets", step.node)));
        }
        Ok(())
    }
}
