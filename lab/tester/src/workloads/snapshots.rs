//! The workload `snapshot-kv`: the service of `retry-kv`, on nodes whose logs must stay short.
//!
//! Clients also repeat requests that were answered, as they would after a lost reply. Only a table
//! of duplicates inside the snapshot recognises such a request once its entry is gone.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};
use synod_engine::Random;

use super::compaction::Compaction;
use super::observed::{Checked, Observed};
use super::registers::Registers;
use super::{Ending, Probe, Workload};
use crate::history::Operation;
use crate::options::Options;

/// A planned request with this field is replaced by its client's last one, if there is any.
pub(crate) const REPEAT: &str = "repeat";

pub(super) struct Snapshots {
    service: Registers,
    compaction: Compaction,
    /// The last request of each client, and the number of all requests.
    last: BTreeMap<usize, Value>,
    requests: usize,
}

impl Snapshots {
    pub(super) fn new(options: &Options) -> Self {
        Self {
            service: Registers::new(options),
            compaction: Compaction::new(options.nodes),
            last: BTreeMap::new(),
            requests: 0,
        }
    }
}

impl Workload for Snapshots {
    fn has_leader(&self) -> bool {
        true
    }

    fn retries(&self) -> bool {
        true
    }

    fn timeout_ms(&self) -> u64 {
        self.service.timeout_ms()
    }

    fn probe(&self, key: u64, value: u64) -> Option<Probe> {
        self.service.probe(key, value)
    }

    fn generate(&mut self, rng: &mut Random) -> Value {
        let mut request = self.service.generate(rng);
        if rng.below(8) == 0 {
            request[REPEAT] = true.into();
        }
        request
    }

    fn prepare(&mut self, client: usize, mut request: Value) -> Value {
        self.requests += 1;
        let marker = request.as_object_mut().and_then(|fields| Map::remove(fields, REPEAT));
        if marker.is_none() || !self.last.contains_key(&client) {
            self.last.insert(client, self.service.prepare(client, request));
        }
        self.last[&client].clone()
    }

    fn validate(&self, request: &Value, reply: &Value) -> Result<(), &'static str> {
        self.service.validate(request, reply)
    }

    fn observe(&mut self, step: usize, event: Observed<'_>) -> Checked {
        match event {
            Observed::Stored { node, key, value } => self.compaction.stored(node, key, value),
            Observed::Stepped { node, state } => {
                self.compaction.check_state(node, step, state)?;
                return self.compaction.check_storage(node, step, self.last.len(), self.requests);
            }
            Observed::Sent(_) | Observed::Delivered(_) => {}
        }
        Ok(())
    }

    fn crashed(&mut self, node: usize) {
        self.compaction.crashed(node);
    }

    fn ending(&self, history: &[Operation]) -> Ending {
        self.service.ending(history)
    }

    fn check(&self, history: &[Operation]) -> Checked {
        let mut served = BTreeMap::<usize, &Operation>::new();
        let mut effective = Vec::new();
        let mut indexes = Vec::new();
        let mut repeats = Vec::new();
        for (index, operation) in history.iter().enumerate() {
            let mut copy = operation.clone();
            match served.get(&operation.client).filter(|first| first.request == operation.request) {
                // A repeated append must have no effect.
                Some(_) if operation.kind() == "append" => {
                    repeats.push(index);
                    continue;
                }
                // A repeated read may get its first answer, or a newer one.
                Some(first) => copy.invoked = first.invoked,
                None => served.extend(operation.success().map(|_| (operation.client, operation))),
            }
            effective.push(copy);
            indexes.push(index);
        }

        self.service.check(&effective).map_err(|mut problem| {
            problem.operations.iter_mut().for_each(|(index, _)| *index = indexes[*index]);
            let key = |index: usize| history[index].request["key"].as_u64();
            let keys: BTreeSet<_> = problem.operations.iter().map(|each| key(each.0)).collect();
            let involved = repeats.into_iter().filter(|index| keys.contains(&key(*index)));
            problem.operations.extend(involved.map(|index| (index, "a repeated request".into())));
            problem.operations.sort();
            problem
        })
    }

    fn situations(&self, _: &[Operation]) -> Vec<(&'static str, bool)> {
        self.compaction.situations()
    }

    fn promise(&self) -> String {
        format!("{}; logs and stored states stayed small", self.service.promise())
    }
}
