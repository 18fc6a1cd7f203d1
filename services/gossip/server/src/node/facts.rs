//! Facts as entries of the replicated table.
//!
//! A member that receives an entry about itself that its current process did not publish overwrites
//! it with the current value and a higher stamp. This one rule covers restarts, wrong clocks, and
//! facts that were swept while the member was cut off.

use std::collections::BTreeSet;

use synod_engine::Input;
use synod_gossip::anti_entropy::{Entry, Event, Refusal, Replica, Request};
use synod_io::clock;

use super::published::{DIGEST_KEY, RUN_KEY, digest, is_internal};
use super::{Cause, Change, Gathered, Node, request};
use crate::wire::{Body, node_id, qualify, split};
use crate::{Error, Health, MAX_FACTS, check_fact};

/// Minimum number of periods between renewals of the digest. Each is mailed to all members, and an
/// overloaded group refutes many suspicions.
const RENEWAL_PERIODS: u32 = 25;

impl Node {
    /// Sets a fact of this member, or withdraws it.
    pub(crate) fn publish(&mut self, key: &str, value: Option<&str>) -> Result<(), Error> {
        check_fact(key, value.unwrap_or_default())?;
        let before = self.config.facts.get(key).map(String::as_str);
        if before == value {
            return Ok(());
        }
        if before.is_none() && self.config.facts.len() >= MAX_FACTS {
            return Err(Error::Full(format!("a member has at most {MAX_FACTS} facts")));
        }
        if let Some(refusal) = self.step_replica(self.write(&self.config.name, key, value)) {
            return Err(Error::Full(refusal.to_string()));
        }
        match value {
            Some(value) => self.config.facts.insert(key.into(), value.into()),
            None => self.config.facts.remove(key),
        };
        self.publish_digest();
        Ok(())
    }

    pub(super) fn publish_digest(&mut self) {
        self.digest_incarnation = self.incarnation();
        let digest = digest(self.run.address, &self.config.facts);
        let value = format!("{} {digest}", self.digest_incarnation);
        self.step_replica(self.write(&self.config.name, DIGEST_KEY, Some(&value)));
    }

    /// Confirms the facts for a new incarnation, which the others cannot distinguish from a restart.
    pub(super) fn renew_digest(&mut self) {
        if self.incarnation() > self.digest_incarnation && self.now() >= self.next_renewal {
            self.next_renewal = self.now() + self.period() * RENEWAL_PERIODS;
            self.publish_digest();
        }
    }

    fn incarnation(&self) -> u64 {
        self.swim.engine().member(self.id).map_or(0, |own| own.incarnation)
    }

    pub(super) fn publish_run(&mut self) {
        self.step_replica(self.write(&self.config.name, RUN_KEY, Some(&self.run.to_string())));
    }

    /// Deletes the facts of members that have been gone since the last sweep.
    pub(super) fn sweep(&mut self) {
        let is_gone =
            |name: &&String| !self.swim.engine().health(node_id(name)).is_some_and(Health::is_live);
        let gone: BTreeSet<_> = self.published.keys().filter(is_gone).cloned().collect();
        let deletions = gone
            .intersection(&self.absent)
            .flat_map(|name| self.published[name].0.keys().map(|key| self.write(name, key, None)));
        for deletion in deletions.collect::<Vec<_>>() {
            self.step_replica(deletion);
        }
        self.absent = gone;
    }

    /// Returns the refusal, if the input was a write of a new key and there is no room.
    pub(super) fn step_replica(&mut self, input: Option<Input<Replica>>) -> Option<Refusal> {
        let Gathered { messages, events } =
            Gathered::from_step(self.now(), &mut self.replica, input);
        for (to, message) in messages {
            self.send(to, Body::Facts(message));
        }
        for event in events {
            match event {
                Event::Written(_, entry) => self.index(&entry),
                Event::Learned(entry) => self.learned(&entry),
                Event::Refused(_, refusal) => return Some(refusal),
                Event::Expired(_) => {}
            }
        }
        None
    }

    fn learned(&mut self, entry: &Entry) {
        match fact(entry) {
            Some((name, key, _)) if name == self.config.name && key == RUN_KEY => {
                self.publish_run();
            }
            Some((name, key, _)) if name == self.config.name && key == DIGEST_KEY => {
                self.publish_digest();
            }
            Some((name, key, received)) if name == self.config.name => {
                let truth = self.config.facts.get(&key).map(String::as_str);
                if truth != received {
                    self.step_replica(self.write(name, &key, truth));
                }
            }
            Some(_) | None => self.index(entry),
        }
    }

    fn index(&mut self, entry: &Entry) {
        let Some((name, key, value)) = fact(entry) else { return };
        let describe = |node: &Self| {
            let member = node.describe(node.swim.engine().member(node_id(name))?)?;
            Some(node.as_change(member))
        };
        let before = (self.changes.receiver_count() > 0).then(|| describe(self));
        let published = &mut self.published.entry(name.into()).or_default().0;
        match value {
            Some(value) => published.insert(key, (value.into(), entry.stamp.time)),
            None => published.remove(&key),
        };
        if published.is_empty() {
            self.published.remove(name);
        }
        if let Some(before) = before
            && let Some(change) = describe(self).filter(|change| Some(change) != before.as_ref())
        {
            let is_repeat = before.is_some_and(|before| before.member == change.member);
            let cause = if is_repeat { Cause::Completeness } else { Cause::Fact };
            // The last watcher may just have gone.
            self.changes.send(Change { cause, ..change }).ok();
        }
        self.apply_forgetting(node_id(name));
    }

    pub(super) fn write(
        &self,
        name: &str,
        key: &str,
        value: Option<&str>,
    ) -> Option<Input<Replica>> {
        let value = value.map(|value| value.to_owned().into());
        let time = clock::now_us().max(self.run.started_us);
        request(Request::Write { key: qualify(name, key), value, time })
    }
}

/// The member, key and value of an entry, if it is a valid fact or has an internal key.
fn fact(entry: &Entry) -> Option<(&str, String, Option<&str>)> {
    let (name, key) = split::<String>(&entry.key)?;
    let value = entry.value().map(|value| str::from_utf8(value)).transpose().ok()?;
    let is_valid = is_internal(&key) || check_fact(&key, value.unwrap_or_default()).is_ok();
    is_valid.then_some((name, key, value))
}
