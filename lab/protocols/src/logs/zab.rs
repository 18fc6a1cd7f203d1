//! ZAB with ZooKeeper's names: the states of a server, and each zxid as an epoch and a counter.
//!
//! The engine names an entry by its index in the whole history, as `index@epoch`. The counter of a
//! zxid begins at 1 in each epoch, so the lab remembers the first index of each epoch.

use std::collections::BTreeMap;

use serde_json::Value;
use synod_consensus::{Batch, LogRecord, ReplicatedLog, Scripted};
use synod_engine::{Engine, Without};
use synod_sim::Entry;
use synod_zab::{Message, Phase, Zab};

use super::taught::Dialect;
use crate::elections::zookeeper::notification_text;

#[derive(Default)]
pub(super) struct Zxids {
    /// The index of each epoch's first proposal.
    first: BTreeMap<u64, u64>,
    /// The epoch of the last entry that each epoch's leader inherited.
    inherited: BTreeMap<u64, u64>,
}

impl Zxids {
    fn note(&mut self, batch: &Batch) {
        let first = self.first.entry(batch.epoch().0).or_insert(batch.first().0);
        *first = batch.first().0.min(*first);
    }

    /// The zxid of the entry at `index` in the history of the leader of `epoch`.
    fn zxid(&self, index: u64, mut epoch: u64) -> String {
        while index > 0 && epoch > 0 {
            if let Some(first) = self.first.get(&epoch).filter(|first| **first <= index) {
                return format!("{epoch}.{}", index - first + 1);
            }
            let earlier = self.first.range(..epoch).next_back().map(|(earlier, _)| earlier);
            epoch = self.inherited.get(&epoch).or(earlier).copied().unwrap_or(0);
        }
        "0.0".into()
    }
}

impl Dialect<Zab<Without>> for Zxids {
    fn text(message: &Message) -> String {
        let proposals = |batch: &Batch| {
            let proposals = batch.iter().map(|(index, payload)| {
                format!("zxid={index}@{} ({})", batch.epoch(), synod_lab::log::entry_text(payload))
            });
            proposals.collect::<Vec<_>>().join(", ")
        };
        match message {
            Message::Election(notification) => notification_text(notification),
            Message::FollowerInfo { accepted } => format!("FOLLOWERINFO acceptedEpoch={accepted}"),
            Message::NewEpoch { epoch } => format!("NEWEPOCH epoch={epoch}"),
            Message::AckEpoch { summary, .. } => {
                format!("ACKEPOCH currentEpoch={} lastZxid={}", summary.current, summary.last())
            }
            Message::Diff { after, .. } => format!("DIFF after zxid={after}"),
            Message::Trunc { to, .. } => format!("TRUNC to zxid={to}"),
            Message::Snap { snapshot, .. } => {
                format!("SNAP up to zxid={}@{}", snapshot.index, snapshot.epoch)
            }
            Message::NewLeader { epoch, last, .. } => {
                format!("NEWLEADER epoch={epoch} lastZxid={last}")
            }
            Message::AckNewLeader { epoch, .. } => format!("ACK of NEWLEADER epoch={epoch}"),
            Message::UpToDate { epoch, .. } => format!("UPTODATE epoch={epoch}"),
            Message::Propose { entries, .. } => format!("PROPOSAL {}", proposals(entries)),
            Message::Inform { entries, .. } => format!("INFORM {}", proposals(entries)),
            Message::Ack { epoch, index } => format!("ACK zxid={index}@{epoch}"),
            Message::Commit { epoch, index } => format!("COMMIT zxid={index}@{epoch}"),
            Message::Ping { epoch, .. } => format!("PING epoch={epoch}"),
            Message::Pong { epoch, .. } => format!("PING reply epoch={epoch}"),
            other => other.to_string(),
        }
    }

    fn extend_view(&self, zab: &Zab<Without>, view: &mut Value) {
        let own = zab.view();
        let status = zab.status();
        view["state"] = Value::from(match own.phase {
            _ if view["role"] == "down" => "down",
            Phase::Election => "LOOKING",
            _ if own.leader == Some(status.node) => "LEADING",
            _ if status.members.quorum().contains(status.node) => "FOLLOWING",
            _ => "OBSERVING",
        });
        view["acceptedEpoch"] = own.accepted.0.into();
        view["currentEpoch"] = own.current.0.into();
        view["lastZxid"] = own.zxid.to_string().into();
        view["lastCommitted"] = self.zxid(own.commit.0, own.zxid.epoch().into()).into();

        for entry in view["entries"].as_array_mut().into_iter().flatten() {
            let [index, epoch] = ["index", "epoch"].map(|name| entry[name].as_u64().unwrap_or(0));
            entry["zxid"] = self.zxid(index, epoch).into();
        }
    }

    fn observe(&mut self, entry: &Entry<Zab<Without>>) {
        match entry {
            Entry::Wrote { record, .. } => {
                record.entries().into_iter().for_each(|it| self.note(it));
            }
            Entry::Sent { message: Message::Propose { entries, .. }, .. } => self.note(entries),
            Entry::Sent { message: Message::NewLeader { epoch, last, .. }, .. }
                if last.epoch < *epoch =>
            {
                self.inherited.insert(epoch.0, last.epoch.0);
            }
            _ => {}
        }
    }

    fn adopt(&mut self, zab: &Zab<Without>) {
        zab.entries().iter().for_each(|batch| self.note(batch));
    }

    fn reword(&self, text: String) -> String {
        let is_separator = |c: char| !c.is_alphanumeric() && c != '@';
        let pieces = text.split_inclusive(is_separator).map(|piece| {
            let word = piece.trim_end_matches(is_separator);
            let numbers = word.split_once('@');
            match numbers.and_then(|(index, epoch)| index.parse().ok().zip(epoch.parse().ok())) {
                Some((index, epoch)) => self.zxid(index, epoch) + &piece[word.len()..],
                None => piece.into(),
            }
        });
        pieces.collect()
    }
}
