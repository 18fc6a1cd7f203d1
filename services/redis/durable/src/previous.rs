//! The messages of release 0.1.6, for a rolling upgrade. The next release deletes this file.
//!
//! 0.1.6 has no numbers for [`Up::Listed`] and [`Up::Unlisted`]. It appends the node to an `Alive`,
//! and to a `Cancel` of request 0, which never exists.

use synod_engine::NodeId;

use crate::Up;
use crate::coding::{Reader, Writer};

const CANCEL: u64 = 2;
const ALIVE: u64 = 5;

impl Up {
    /// Appends the message for a leader that may run 0.1.6.
    pub fn write_for_0_1_6(&self, out: &mut Vec<u8>) {
        match self {
            Self::Listed(node) => _ = out.number(ALIVE).number(node.0),
            Self::Unlisted(node) => _ = out.number(CANCEL).number(0).number(node.0),
            _ => self.write(out),
        }
    }

    /// `None` for a message that has the same form in both releases.
    pub(crate) fn read_from_0_1_6(bytes: &[u8]) -> Option<Self> {
        let input = &mut Reader(bytes);
        let variant = match input.number().ok()? {
            ALIVE => Self::Listed,
            CANCEL if input.number().ok()? == 0 => Self::Unlisted,
            _ => return None,
        };
        Some(variant(NodeId(input.number().ok()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_keep_the_bytes_of_0_1_6_and_are_read_in_both_forms() {
        for (message, released) in [
            (Up::Listed(NodeId(3)), &[5, 3][..]),
            (Up::Unlisted(NodeId(3)), &[2, 0, 3]),
            (Up::Alive, &[5]),
            (Up::Cancel(3), &[2, 3]),
        ] {
            let mut old = Vec::new();
            message.write_for_0_1_6(&mut old);
            assert_eq!(old, released);
            assert_eq!(Up::read(&old), Ok(message.clone()));

            let mut new = Vec::new();
            message.write(&mut new);
            assert_eq!(Up::read(&new), Ok(message));
        }
    }
}
