//! Compares the requests of `mvcc` with a model that keeps a whole copy of the keys per revision.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use synod_engine::Random;
use synod_kv_core::message::{Entry, Relation, Span};
use synod_kv_core::mvcc::{
    Compare, Delete, Done, Error, KeyValue, LeaseId, Op, Output, Page, Put, Range, Read, Reply,
    SortOrder, SortTarget, Target, Txn, Write,
};

use crate::client::{Log, bytes};

type Keys = BTreeMap<Bytes, KeyValue>;

#[derive(Default)]
struct Model {
    /// The keys at each revision from 1 on.
    revisions: Vec<Keys>,
    compacted: Option<u64>,
    leases: BTreeSet<LeaseId>,
}

/// The keys during a write.
struct Draft {
    keys: Keys,
    revision: u64,
}

fn within<'a>(keys: &'a Keys, span: &'a Span) -> impl Iterator<Item = &'a KeyValue> {
    keys.values().filter(|key| span.contains(key.key()))
}

impl Model {
    fn revision(&self) -> u64 {
        self.revisions.len() as u64
    }

    fn current(&self) -> Keys {
        self.revisions.last().cloned().unwrap_or_default()
    }

    fn write(&mut self, write: &Write) -> Reply {
        let mut draft = Draft { keys: self.current(), revision: self.revision() };
        let output = match *write {
            Write::Put(ref put) => {
                self.check_lease(put)?;
                self.run(&Op::Put(put.clone()), &mut draft)?
            }
            Write::Delete(ref delete) => self.run(&Op::Delete(delete.clone()), &mut draft)?,
            Write::Txn(ref txn) => {
                txn.check()?;
                self.check(txn, true)?;
                self.check(txn, false)?;
                self.run(&Op::Txn(txn.clone()), &mut draft)?
            }
            Write::Grant { lease, ttl_s } if self.leases.insert(lease) => {
                Output::Granted { lease, ttl_s: ttl_s.max(2) }
            }
            Write::Grant { .. } => return Err(Error::LeaseExists),
            Write::Revoke { lease } if self.leases.remove(&lease) => {
                draft.keys.retain(|_, key| key.lease() != lease);
                draft.revision += u64::from(draft.keys != self.current());
                Output::Revoked { lease }
            }
            Write::Revoke { .. } => return Err(Error::LeaseNotFound),
            Write::Compact { revision } => {
                if let Some(oldest) = self.compacted.filter(|oldest| revision <= *oldest) {
                    return Err(Error::Compacted { oldest });
                }
                self.check_revision(revision)?;
                self.compacted = Some(revision);
                Output::Empty
            }
            _ => unreachable!("not drawn"),
        };
        if draft.revision > self.revision() {
            self.revisions.push(draft.keys);
        }
        Ok(Done { revision: self.revision(), output })
    }

    fn check_lease(&self, put: &Put) -> Result<(), Error> {
        let is_known = put.lease.is_none_or(|lease| lease == 0 || self.leases.contains(&lease));
        is_known.then_some(()).ok_or(Error::LeaseNotFound)
    }

    fn check_revision(&self, revision: u64) -> Result<(), Error> {
        match self.compacted {
            _ if revision > self.revision() => Err(Error::FutureRevision),
            Some(oldest) if revision != 0 && revision < oldest => Err(Error::Compacted { oldest }),
            _ => Ok(()),
        }
    }

    /// Checks the puts, or else the ranges, of the chosen branches.
    fn check(&self, txn: &Txn, puts: bool) -> Result<(), Error> {
        self.branch(txn).1.iter().try_for_each(|op| match op {
            Op::Txn(nested) => self.check(nested, puts),
            Op::Put(put) if puts => {
                let keeps = put.value.is_none() || put.lease.is_none();
                if keeps && !self.current().contains_key(&put.key) {
                    return Err(Error::KeyNotFound);
                }
                self.check_lease(put)
            }
            Op::Range(range) if !puts => self.check_revision(range.revision),
            _ => Ok(()),
        })
    }

    fn branch<'a>(&self, txn: &'a Txn) -> (bool, &'a [Op]) {
        let keys = self.current();
        let succeeded = txn.compares.iter().all(|compare| holds(compare, &keys));
        (succeeded, if succeeded { &txn.success } else { &txn.failure })
    }

    fn run(&self, op: &Op, draft: &mut Draft) -> Result<Output, Error> {
        let next = self.revision() + 1;
        Ok(match op {
            Op::Range(range) if range.revision == 0 => Output::Range(page(range, &draft.keys)),
            Op::Range(range) => {
                self.check_revision(range.revision)?;
                Output::Range(page(range, &self.revisions[range.revision as usize - 1]))
            }
            Op::Put(put) => {
                let old = draft.keys.get(&put.key).cloned();
                let value = put.value.clone().or(old.as_ref().map(|old| old.value().clone()));
                let lease = put.lease.or(old.as_ref().map(KeyValue::lease));
                let (value, lease) = value.zip(lease).ok_or(Error::KeyNotFound)?;
                let create_revision = old.as_ref().map_or(next, KeyValue::create_revision);
                let version = old.as_ref().map_or(0, KeyValue::version) + 1;
                let entry = Entry { value, create_revision, mod_revision: next, version };
                draft.keys.insert(put.key.clone(), KeyValue::new(put.key.clone(), entry, lease));
                draft.revision = next;
                Output::Put { prev: old.filter(|_| put.prev) }
            }
            Op::Delete(Delete { keys, prev }) => {
                let gone: Vec<_> = within(&draft.keys, keys).cloned().collect();
                draft.keys.retain(|key, _| !keys.contains(key));
                if !gone.is_empty() {
                    draft.revision = next;
                }
                Output::Delete {
                    deleted: gone.len() as u64,
                    prev: if *prev { gone } else { vec![] },
                }
            }
            Op::Txn(txn) => {
                let (succeeded, ops) = self.branch(txn);
                let mut results = Vec::new();
                for op in ops {
                    let output = self.run(op, draft)?;
                    results.push(Done { revision: draft.revision, output });
                }
                Output::Txn { succeeded, results }
            }
        })
    }
}

fn holds(compare: &Compare, keys: &Keys) -> bool {
    let absent = KeyValue::new(Bytes::new(), Entry::default(), 0);
    let mut found: Vec<_> = within(keys, &compare.keys).collect();
    if found.is_empty() {
        if matches!(compare.target, Target::Value(_)) {
            return false;
        }
        found.push(&absent);
    }
    found.into_iter().all(|key| {
        let ordering = match &compare.target {
            Target::Value(value) => key.value().cmp(value),
            Target::Version(number) => (key.version() as i64).cmp(number),
            Target::Created(number) => (key.create_revision() as i64).cmp(number),
            Target::Modified(number) => (key.mod_revision() as i64).cmp(number),
            Target::Lease(number) => key.lease().cmp(number),
        };
        match compare.relation {
            Relation::Equal => ordering.is_eq(),
            Relation::NotEqual => ordering.is_ne(),
            Relation::Less => ordering.is_lt(),
            Relation::Greater => ordering.is_gt(),
        }
    })
}

fn page(range: &Range, keys: &Keys) -> Page {
    let mut keys: Vec<_> = within(keys, &range.keys).cloned().collect();
    let (count, limit) = (keys.len() as u64, range.limit as usize);
    let (min, max) = (range.min_mod_revision, range.max_create_revision);
    if range.count_only {
        keys.clear();
    } else if limit > 0 && range.order == SortOrder::None && (min, max) == (0, 0) {
        keys.truncate(limit + 1);
    }
    keys.retain(|key| key.mod_revision() as i64 >= min);
    keys.retain(|key| max == 0 || key.create_revision() as i64 <= max);
    let field = |key: &KeyValue| match range.sort_by {
        SortTarget::Key => (0, key.key().clone()),
        SortTarget::Value => (0, key.value().clone()),
        SortTarget::Version => (key.version(), Bytes::new()),
        SortTarget::Created => (key.create_revision(), Bytes::new()),
        SortTarget::Modified => (key.mod_revision(), Bytes::new()),
    };
    match range.order {
        SortOrder::Descend => keys.sort_by_key(|key| std::cmp::Reverse(field(key))),
        SortOrder::None | SortOrder::Ascend => keys.sort_by_key(field),
    }
    let more = limit > 0 && keys.len() > limit;
    keys.truncate(if more { limit } else { keys.len() });
    for key in keys.iter_mut().filter(|_| range.keys_only) {
        let entry = Entry { value: Bytes::new(), ..key.entry() };
        *key = KeyValue::new(key.key().clone(), entry, key.lease());
    }
    Page { keys, count, more }
}

/// Draws requests for a store at `revision`.
struct Draw {
    random: Random,
    revision: u64,
}

impl Draw {
    fn one_in(&mut self, count: u64) -> bool {
        self.random.below(count) == 0
    }

    fn of<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.random.below(choices.len() as u64) as usize].clone()
    }

    fn key(&mut self) -> Bytes {
        bytes(format!("k{:x}", self.random.below(16)))
    }

    fn span(&mut self) -> Span {
        match self.random.below(5) {
            0 => Span::Range { start: self.key(), end: None },
            1 => Span::Range { start: self.key(), end: Some(self.key()) },
            _ => Span::One(self.key()),
        }
    }

    /// A revision near the current one, or with the chance `1 - 1 / one_in` 0.
    fn revision(&mut self, one_in: u64) -> u64 {
        let near = (self.revision + 1).saturating_sub(self.random.below(30));
        if self.one_in(one_in) { near } else { 0 }
    }

    fn put(&mut self) -> Put {
        let value = self.of(&[None, Some("a"), Some("b"), Some("c"), Some("d"), Some("")]);
        let lease = self.of(&[None, Some(0), Some(0), Some(0), Some(0), Some(1), Some(-2)]);
        Put { key: self.key(), value: value.map(bytes), lease, prev: self.one_in(2) }
    }

    fn range(&mut self) -> Range {
        use SortTarget::{Created, Key, Modified, Value, Version};
        let keys = if self.one_in(2) { Span::all() } else { self.span() };
        Range {
            revision: self.revision(2),
            limit: self.random.below(4),
            order: self.of(&[SortOrder::None, SortOrder::Ascend, SortOrder::Descend]),
            sort_by: self.of(&[Key, Key, Version, Created, Modified, Value]),
            keys_only: self.one_in(4),
            count_only: self.one_in(8),
            min_mod_revision: self.revision(5) as i64,
            max_create_revision: self.revision(5) as i64,
            ..Range::new(keys)
        }
    }

    fn compare(&mut self) -> Compare {
        use Relation::{Equal, Greater, Less, NotEqual};
        let (small, revision) = (self.random.below(4) as i64 - 1, self.revision(2) as i64);
        let target = self.of(&[
            Target::Value(bytes("b")),
            Target::Version(small),
            Target::Lease(small),
            Target::Created(revision),
            Target::Modified(revision),
        ]);
        Compare { keys: self.span(), relation: self.of(&[Equal, NotEqual, Less, Greater]), target }
    }

    fn txn(&mut self, depth: u32) -> Txn {
        let compares = (0..self.random.below(3)).map(|_| self.compare()).collect();
        let [success, failure] =
            [(); 2].map(|()| (0..self.random.below(4)).map(|_| self.op(depth)).collect());
        Txn { compares, success, failure }
    }

    fn op(&mut self, depth: u32) -> Op {
        match self.random.below(8) {
            0 => Op::Delete(Delete { keys: self.span(), prev: self.one_in(2) }),
            1 | 2 if depth > 0 => Op::Txn(self.txn(depth - 1)),
            1..=4 => Op::Range(self.range()),
            _ => Op::Put(self.put()),
        }
    }

    fn write(&mut self) -> Write {
        match self.random.below(40) {
            0 => Write::Compact { revision: self.revision(1) },
            1 => Write::Revoke { lease: self.of(&[1, -2]) },
            2..=4 => Write::Grant { lease: self.of(&[1, -2]), ttl_s: self.random.below(4) },
            5 | 6 => Write::Delete(Delete { keys: self.span(), prev: self.one_in(2) }),
            7..=22 => Write::Txn(self.txn(2)),
            _ => Write::Put(self.put()),
        }
    }
}

#[test]
fn the_store_answers_as_the_model_does() {
    let mut errors = BTreeSet::new();
    for seed in 0..8 {
        let (mut log, mut model) = (Log::upgraded(), Model::default());
        let mut draw = Draw { random: Random::new(seed), revision: 0 };
        let mut hashes = BTreeMap::new();
        for step in 0..1_000 {
            let write = draw.write();
            let reply = log.execute(&write);
            assert_eq!(reply, model.write(&write), "seed {seed}, step {step}: {write:?}");
            errors.extend(reply.err().map(|error| format!("{error:?}")[..7].to_owned()));
            draw.revision = model.revision();

            let range = draw.range();
            let mut draft = Draft { keys: model.current(), revision: model.revision() };
            let expected = model.run(&Op::Range(range.clone()), &mut draft);
            let found = log.page(range.clone()).map(Output::Range);
            assert_eq!(found, expected, "seed {seed}, step {step}: {range:?}");

            let txn = draw.txn(1);
            if txn.is_read_only() {
                let expected = model.write(&Write::Txn(txn.clone()));
                assert_eq!(log.store.evaluate(&Read::Txn(txn)), expected, "seed {seed}");
            }
            let revision = draw.revision(1).max(1);
            if let Ok(Done { output: Output::Hash { hash, .. }, .. }) =
                log.store.evaluate(&Read::Hash { revision })
            {
                let keys = &model.revisions[revision as usize - 1];
                assert_eq!(hashes.entry(hash).or_insert_with(|| keys.clone()), keys);
            }
            if step % 50 == 0 {
                log.restart();
            }
        }
        assert!(hashes.len() <= model.revisions.len(), "a revision has one hash");
    }
    assert_eq!(errors.len(), 6, "every error that a request can cause was drawn: {errors:?}");
}
