//! Multi-Paxos as the subject of scenarios written by hand.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_consensus::{Batch, Details, Epoch, Index, Membership, Options, Scripted};
use synod_engine::NodeId;

use crate::Ballot;
use crate::multi::role::Role;
use crate::multi::{Checkpoint, Config, Invariants, MultiPaxos, Record, Rules};

impl<R: Rules> Scripted for MultiPaxos<R> {
    const NAME: &'static str = "paxos";

    type Invariants = Invariants;

    fn founded(
        node: NodeId,
        founders: &[NodeId],
        options: &Options,
        rules: R,
    ) -> Result<Config<R>, String> {
        let mut config = Config::with_rules(node, founders.iter().copied(), rules);
        config.part.initial_voters.take_if(|_| founders.is_empty());
        for (name, value) in options {
            match name.as_str() {
                "forward" => config.forward_proposals = *value > 0,
                _ if config.bounds.set(name, *value) => {}
                _ => return Err(format!("there is no option {name:?}")),
            }
        }

        config.check().map_err(|error| error.to_string())?;
        Ok(config)
    }

    fn lived(founders: &[NodeId], epoch: Epoch, entries: Vec<Batch>) -> Vec<Record> {
        let born = Record::Checkpoint(Checkpoint {
            promised: Ballot::LOWEST,
            members: Arc::new(Membership::founded_by(&founders.iter().copied().collect())),
            snapshot: None,
            base: Index::ZERO,
            keeps: 0,
        });
        let accept = |batch| Record::Accept { batch, chosen: Index::ZERO };
        let promise = Record::Promise(Ballot::of(epoch));
        core::iter::once(born).chain(entries.into_iter().map(accept)).chain([promise]).collect()
    }

    fn details(&self) -> Details {
        let mut details = Details::default();
        let promised = self.state.promised;
        details.vote = (promised != Ballot::LOWEST).then_some(promised.proposer);
        match &self.role {
            Role::Follower(_) => {}
            Role::Candidate(candidate) => {
                details.phase = Some("prepare");
                details.votes = candidate.promised_by(None);
            }
            Role::Leader(leader) => details.next = leader.next_indexes(),
        }
        details
    }

    fn entries(&self) -> Vec<Batch> {
        let slots = self.slots();
        slots.range(slots.base().next(), slots.last()).collect()
    }

    /// Formats the epoch as a ballot.
    fn spell(epoch: Epoch) -> String {
        Ballot::of(epoch).to_string()
    }
}
