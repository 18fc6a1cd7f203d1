//! Random requests, valid and invalid, on few keys and leases so that they interact.

use bytes::Bytes;
use synod_engine::Random;
use synod_kv_etcd::messages::{
    Compare, CompareOperand, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest,
    Request, RequestOp, TxnRequest, WatchCreateRequest,
};

/// A time to live that outlasts any run.
pub(super) const LONG_TTL_S: i64 = 100_000;

const PREFIXES: [&[u8]; 4] = [b"a", b"b", b"\0", b"\xff"];

/// Go sorts up to 12 elements stably. In longer ranges, etcd's order of equal elements is arbitrary.
const SUFFIXES: [&[u8]; 8] = [b"", b"\0", b"0", b"1", b"2", b"2/x", b"\xff", &[b'k'; 60]];

fn any_operation(txn: &TxnRequest, test: &dyn Fn(&Request) -> bool) -> bool {
    let mut requests = txn.success.iter().chain(&txn.failure).filter_map(|op| op.request.as_ref());
    requests.any(|request| match request {
        Request::Txn(nested) => any_operation(nested, test),
        request => test(request),
    })
}

pub(super) struct Generator {
    random: Random,
    pub(super) revision: i64,
    pub(super) compacted: i64,
}

impl Generator {
    pub(super) fn new(seed: u64) -> Self {
        Self { random: Random::new(seed), revision: 1, compacted: 0 }
    }

    pub(super) fn below(&mut self, bound: u64) -> i64 {
        self.random.below(bound) as i64
    }

    pub(super) fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }

    /// The result of `generate` once in `count` times, and otherwise the default.
    fn rarely<T: Default>(&mut self, count: u64, generate: impl FnOnce(&mut Self) -> T) -> T {
        if self.one_in(count) { generate(self) } else { T::default() }
    }

    fn key(&mut self) -> Bytes {
        match self.one_in(300) {
            true => Bytes::new(),
            false => [self.pick(&PREFIXES), self.pick(&SUFFIXES)].concat().into(),
        }
    }

    fn prefix(&mut self) -> (Bytes, Bytes) {
        let (key, end) =
            self.pick(&[(b"a", b"b"), (b"b", b"c"), (b"\0", b"\x01"), (b"\xff", b"\0")]);
        (Bytes::from_static(key), Bytes::from_static(end))
    }

    /// A key and a range end: one key, a prefix, all keys from one on, or any two keys.
    fn span(&mut self) -> (Bytes, Bytes) {
        match self.below(10) {
            0..5 => (self.key(), Bytes::new()),
            5..7 => self.prefix(),
            7 => (self.key(), "\0".into()),
            _ => (self.key(), self.key()),
        }
    }

    fn value(&mut self) -> Bytes {
        let length = if self.one_in(500) { 70_000 } else { self.below(3) as usize };
        vec![self.pick(b"xyz"); length].into()
    }

    pub(super) fn lease(&mut self) -> i64 {
        self.pick(&[1, 2, 3, 4, -7, i64::MAX])
    }

    /// A revision near the current one or the last compaction, or an invalid one.
    pub(super) fn old_revision(&mut self) -> i64 {
        match self.below(20) {
            0 => self.below(3) - 1,
            1..4 => self.compacted + self.below(3) - 1,
            4..8 => self.revision + self.below(4) - 1,
            _ => self.revision - self.below(60),
        }
    }

    pub(super) fn put(&mut self) -> PutRequest {
        let (ignore_value, ignore_lease) = (self.one_in(15), self.one_in(15));
        PutRequest {
            key: self.key(),
            value: self.rarely(if ignore_value { 10 } else { 1 }, Self::value),
            lease: self.rarely(if ignore_lease { 10 } else { 5 }, Self::lease),
            prev_kv: self.one_in(2),
            ignore_value,
            ignore_lease,
        }
    }

    pub(super) fn range(&mut self) -> RangeRequest {
        let sort_target = self.rarely(3, |generator| generator.below(5) as i32);
        let sort_order = self.rarely(2, |generator| generator.below(3) as i32);
        let (key, range_end) = if sort_target == 0 { self.span() } else { self.prefix() };
        RangeRequest {
            key,
            range_end,
            limit: self.rarely(2, |generator| generator.below(7) - 1),
            revision: self.rarely(3, Self::old_revision),
            sort_order,
            sort_target,
            serializable: self.one_in(4),
            keys_only: self.one_in(5),
            count_only: self.one_in(10),
            min_mod_revision: self.rarely(10, Self::old_revision),
            max_mod_revision: self.rarely(10, Self::old_revision),
            min_create_revision: self.rarely(10, Self::old_revision),
            max_create_revision: self.rarely(10, Self::old_revision),
        }
    }

    pub(super) fn delete(&mut self) -> DeleteRangeRequest {
        let (key, range_end) =
            if self.one_in(2) { self.span() } else { (self.key(), Bytes::new()) };
        DeleteRangeRequest { key, range_end, prev_kv: self.one_in(2) }
    }

    fn comparison(&mut self) -> Compare {
        let (key, range_end) = self.span();
        let target = self.below(5) as i32;
        // The operand may be missing, or belong to another target.
        let operand = match if self.one_in(20) { self.below(6) as i32 } else { target } {
            0 => Some(CompareOperand::Version(self.below(5) - 1)),
            1 => Some(CompareOperand::CreateRevision(self.rarely(2, Self::old_revision))),
            2 => Some(CompareOperand::ModRevision(self.rarely(2, Self::old_revision))),
            3 => Some(CompareOperand::Value(self.value())),
            4 => Some(CompareOperand::Lease(self.rarely(2, Self::lease))),
            _ => None,
        };
        Compare { result: self.below(4) as i32, target, key, range_end, target_union: operand }
    }

    pub(super) fn txn(&mut self) -> TxnRequest {
        loop {
            let txn = self.nested_txn(0);
            let deletes_to_end = any_operation(&txn, &|request| match request {
                Request::DeleteRange(delete) => delete.range_end == "\0",
                _ => false,
            });
            let needs_key = any_operation(&txn, &|request| match request {
                Request::Put(put) => put.ignore_value || put.ignore_lease,
                _ => false,
            });
            // etcd crashes if a put needs a key that its own transaction has deleted.
            if !(deletes_to_end && needs_key) {
                return txn;
            }
        }
    }

    fn nested_txn(&mut self, depth: u32) -> TxnRequest {
        let comparisons = if self.one_in(200) { 124 + self.below(7) } else { self.below(3) };
        let compare = (0..comparisons).map(|_| self.comparison()).collect();
        let mut branch = || (0..self.below(4)).map(|_| self.operation(depth)).collect();
        TxnRequest { compare, success: branch(), failure: branch() }
    }

    fn operation(&mut self, depth: u32) -> RequestOp {
        let request = match self.below(400) {
            0 => None,
            1..50 if depth < 3 => Some(Request::Txn(self.nested_txn(depth + 1))),
            50..100 => Some(Request::DeleteRange(self.delete())),
            100..260 => Some(Request::Put(self.put())),
            _ => {
                // Within a transaction, etcd reports a negative revision as compacted.
                let range = self.range();
                Some(Request::Range(RangeRequest { revision: range.revision.max(0), ..range }))
            }
        };
        RequestOp { request }
    }

    pub(super) fn grant(&mut self) -> LeaseGrantRequest {
        let unusual = [-1, 0, 1, 2, 3, 9_000_000_000, 9_000_000_001];
        let ttl = if self.one_in(4) { self.pick(&unusual) } else { LONG_TTL_S + self.below(9) };
        LeaseGrantRequest { id: self.lease(), ttl }
    }

    pub(super) fn watch(&mut self) -> WatchCreateRequest {
        let (key, range_end) = self.span();
        let filters = (0..2).filter(|_| self.one_in(6)).collect();
        WatchCreateRequest {
            key,
            range_end,
            // etcd 3.5.16 accepts a negative start, which 3.5.30 and synod refuse.
            start_revision: self.rarely(2, Self::old_revision).max(0),
            progress_notify: false,
            filters,
            prev_kv: self.one_in(2),
            watch_id: self.rarely(3, |generator| generator.below(20)),
            fragment: self.one_in(4),
        }
    }
}
