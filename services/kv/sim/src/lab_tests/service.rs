//! The harness for lab 3: the key-value store on a replicated log, and its clerks.

use std::time::Duration;

use bytes::Bytes;
use synod_check::registers::{Input, Output};
use synod_engine::NodeId;
use synod_engines::settings::LogSettings;
use synod_engines::with_engine;
use synod_kv_core::Store;
use synod_sim::{Plan, Verdict};

use super::clerks::Clerks;
use super::nodes::{Nodes, nodes};
use super::peers::{Peers, must};
use super::{Checked, Setting};

/// Time limit for a call while a majority is connected.
const CALL: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// The cluster of a scenario, running the store, and its clerks.
pub(super) struct Service {
    pub(super) peers: Peers,
    pub(super) clerks: Clerks,
    /// Whether a snapshot is due after a few entries.
    pub(super) is_short: bool,
}

impl Service {
    pub(super) fn new(
        setting: Setting,
        plan: Plan,
        count: u64,
        options: &LogSettings,
        clerks: usize,
    ) -> Self {
        let Setting { engine, injected, .. } = setting;
        let (of_log, of_store) = injected.rules(crate::subject(engine));
        let (clerks, empty) = (Clerks::new(clerks), Store::new().with_rules(of_store));
        let nodes: Box<dyn Nodes> = with_engine!(engine, without Log => {
            Box::new(nodes::<Log, _, _>(plan, count, options, of_log, empty, clerks.clone()))
        });
        let is_short = options.snapshot_every.is_some();
        Self { peers: Peers::of(nodes, setting, count), clerks, is_short }
    }

    /// Partitions these nodes from the others. An empty list heals the partition.
    pub(super) fn part(&mut self, nodes: &[NodeId]) {
        self.peers.nodes.isolate(nodes);
    }

    /// Has a clerk make this call, and waits for its answer.
    pub(super) fn call(&mut self, clerk: usize, input: Input) -> Result<Output, Verdict> {
        let what = input.to_string();
        self.clerks.ask(clerk, input);
        self.answer(clerk, &what)
    }

    /// Waits for the answer to the last call that a clerk was asked to make.
    pub(super) fn answer(&mut self, clerk: usize, what: &str) -> Result<Output, Verdict> {
        self.answer_by(self.peers.nodes.now() + CALL, clerk, what)
    }

    /// Like `answer`, with the deadline `end`.
    pub(super) fn answer_by(
        &mut self,
        end: Duration,
        clerk: usize,
        what: &str,
    ) -> Result<Output, Verdict> {
        while self.peers.nodes.now() < end {
            if let Some(answer) = self.clerks.answer(clerk) {
                return Ok(answer);
            }
            self.peers.pass(LOOK_EVERY)?;
        }
        Err(Verdict::Stuck(format!("{what} is not answered")))
    }

    pub(super) fn put(&mut self, clerk: usize, key: &str, value: &str) -> Checked {
        self.call(clerk, put(key, value)).map(drop)
    }

    /// The value of a key, empty if it has none.
    pub(super) fn get(&mut self, clerk: usize, key: &Bytes) -> Result<Bytes, Verdict> {
        match self.call(clerk, Input::Get { key: key.clone() })? {
            Output::Value { value, .. } => Ok(value.unwrap_or_default()),
            other => Err(Verdict::Stuck(format!("{other:?} is no value"))),
        }
    }

    /// Checks that the key has this value.
    pub(super) fn has(&mut self, clerk: usize, key: &str, value: &str) -> Checked {
        let found = self.get(clerk, &Bytes::copy_from_slice(key.as_bytes()))?;
        must(found == value, "A Key Has Its Last Value", || {
            format!("{key}: {found:?}, not {value}")
        })
    }
}

pub(super) fn put(key: &str, value: &str) -> Input {
    let [key, value] = [key, value].map(|text| Bytes::copy_from_slice(text.as_bytes()));
    Input::Put { key, value }
}

impl AsMut<dyn Nodes> for Service {
    fn as_mut(&mut self) -> &mut (dyn Nodes + 'static) {
        self.peers.nodes.as_mut()
    }
}
