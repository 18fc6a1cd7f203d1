//! ZAB as the subject of scenarios written by hand.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_consensus::{Batch, Details, Epoch, Index, Membership, Options, Scripted};
use synod_engine::{Engine, NodeId};

use crate::role::Role;
use crate::{Checkpoint, Config, Epochs, Invariants, Phase, Record, Rules, Zab};

impl<R: Rules> Scripted for Zab<R> {
    const NAME: &'static str = "zab";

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
                "max_epoch_entries" => config.max_epoch_entries = *value,
                _ if config.bounds.set(name, *value) => {}
                _ => return Err(format!("there is no option {name:?}")),
            }
        }

        config.check().map_err(|error| error.to_string())?;
        Ok(config)
    }

    fn lived(founders: &[NodeId], epoch: Epoch, entries: Vec<Batch>) -> Vec<Record> {
        let last = entries.last().map_or(epoch, Batch::epoch);
        let first = entries.iter().find(|batch| batch.epoch() == last).map(Batch::first);
        let end = entries.last().map(Batch::last).unwrap_or_default();
        let began = first.filter(|_| last == epoch).and_then(Index::previous).unwrap_or(end);
        let born = Record::Checkpoint(Checkpoint {
            epochs: Epochs { accepted: epoch, leader: None, current: Epoch(0), began: Index(0) },
            members: Arc::new(Membership::founded_by(&founders.iter().copied().collect())),
            snapshot: None,
            began: Index(0),
            keeps: 0,
        });
        let epochs = Epochs { accepted: epoch, leader: None, current: epoch, began };
        let entries = entries.into_iter().map(Record::Entries);
        core::iter::once(born).chain(entries).chain([Record::Epochs(epochs)]).collect()
    }

    fn details(&self) -> Details {
        let mut details = Details::default();
        details.phase = Some(match self.view().phase {
            Phase::Election => "election",
            Phase::Discovery => "discovery",
            Phase::Synchronisation => "synchronisation",
            Phase::Broadcast => "broadcast",
        });
        details.vote = self.election.vote().map(|vote| vote.leader);
        match &self.role {
            Role::Looking(_) | Role::Follower(_) => {}
            Role::Discovery(discovery) => details.votes = discovery.accepted_by(None),
            Role::Leader(leader) => details.next = leader.next_indexes(),
        }
        details
    }

    fn entries(&self) -> Vec<Batch> {
        let log = self.log();
        log.range(log.base().index.next(), log.last().index).collect()
    }
}
