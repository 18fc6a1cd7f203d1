//! The guest's connections at its own address. See [`crate::tcp`].

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::World;
use crate::tcp::Input;
use crate::{Inbound, Outbound, StreamId};

impl World {
    pub(super) fn receive_tcp(&mut self, input: &Input) {
        if let Some(implied) = self.tcp.receive(input) {
            self.receive(&implied);
        }
        match *input {
            Input::Gone(id) => self.receive(&Inbound::End(id)),
            Input::Start { is_takeover } => {
                if !is_takeover {
                    self.tcp
                        .connections()
                        .into_iter()
                        .for_each(|id| self.receive_tcp(&Input::Gone(id)));
                }
                self.emit(Outbound::Journal(Box::new(self.tcp.clone())));
            }
            _ => {}
        }
    }

    /// Closes the listeners and the direct connections of a guest that has ended. Returns whether
    /// the clients have everything. Until then the replicas must stay, because they hold the data.
    pub(super) fn drain_direct_streams(&mut self) -> bool {
        let open: Vec<_> =
            self.streams.range(StreamId::FIRST_DIRECT..).map(|(id, _)| *id).collect();
        if !open.is_empty() || !self.tcp.is_drained() {
            self.backlogs.fill(None);
        }
        open.into_iter().for_each(|id| self.close_stream(id));
        self.tcp.is_drained()
    }
}
