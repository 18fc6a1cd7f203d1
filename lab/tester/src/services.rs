//! The services that nodes may use: three key-value stores and a source of timestamps.
//!
//! The weaker stores really show their weakness. `seq-kv` answers from an older state, and `lww-kv`
//! has two replicas that exchange their writes late.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use synod_engine::Random;

use crate::message::{Address, kind};

/// Maximum number of writes by which an answer of `seq-kv` lags.
const MAX_LAG: u64 = 32;
/// The replicas of `lww-kv` merge a key before one in this many requests for it.
const MERGE_EVERY: u64 = 3;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum ServiceName {
    LinKv,
    SeqKv,
    LwwKv,
    LinTso,
    /// The workload `map-reduce` plays this service.
    Files,
}

impl ServiceName {
    pub(crate) const ALL: [Self; 5] =
        [Self::LinKv, Self::SeqKv, Self::LwwKv, Self::LinTso, Self::Files];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::LinKv => "lin-kv",
            Self::SeqKv => "seq-kv",
            Self::LwwKv => "lww-kv",
            Self::LinTso => "lin-tso",
            Self::Files => "files",
        }
    }
}

/// A value, and the number of the write that stored it.
type Version = (u64, Value);

/// The state of all services. Keys are kept as JSON text.
#[derive(Default)]
pub(crate) struct Services {
    linearizable: BTreeMap<String, Value>,
    /// The versions of each key of `seq-kv` that a client can still see, oldest first.
    sequential: BTreeMap<String, Vec<Version>>,
    sequential_writes: u64,
    /// The number of writes of `seq-kv` that each client has seen.
    positions: BTreeMap<Address, u64>,
    /// The version of each key of `lww-kv` on each replica.
    replicas: BTreeMap<String, [Option<Version>; 2]>,
    replica_clocks: [u64; 2],
    timestamps: u64,
}

impl Services {
    /// Returns the body of the reply.
    pub(crate) fn handle(
        &mut self,
        service: ServiceName,
        client: Address,
        request: &Value,
        rng: &mut Random,
    ) -> Value {
        let key = request["key"].to_string();
        let mut reply = match service {
            ServiceName::LinKv => {
                let (reply, written) = apply(self.linearizable.get(&key), request);
                self.linearizable.extend(written.map(|value| (key, value)));
                reply
            }
            ServiceName::SeqKv => self.sequential(client, key, request, rng),
            ServiceName::LwwKv => self.last_write_wins(key, request, rng),
            ServiceName::LinTso if kind(request) == "ts" => {
                self.timestamps += 1;
                json!({"type": "ts_ok", "ts": self.timestamps - 1})
            }
            ServiceName::LinTso => error(10, "lin-tso supports only ts"),
            ServiceName::Files => error(10, "files exists only in the workload map-reduce"),
        };
        if let Some(id) = request.get("msg_id") {
            reply["in_reply_to"] = id.clone();
        }
        reply
    }

    fn sequential(
        &mut self,
        client: Address,
        key: String,
        request: &Value,
        rng: &mut Random,
    ) -> Value {
        let versions = self.sequential.entry(key).or_default();
        let position = self.positions.entry(client).or_default();
        let oldest = self.sequential_writes.saturating_sub(MAX_LAG);

        // A request that changes nothing may be ordered anywhere after the client's last one.
        *position = rng.between(oldest.max(*position), self.sequential_writes);
        let visible = versions.iter().rfind(|(number, _)| number <= position);
        let visible = visible.map(|(_, value)| value);
        let (reply, written) = apply(visible, request);
        // As in Maelstrom, that includes a `cas` from a value to itself. It proves no freshness.
        if written.is_none() || written.as_ref() == visible {
            return reply;
        }

        // A write is ordered last, so its condition is checked again on the newest state.
        let (reply, written) = apply(versions.last().map(|(_, value)| value), request);
        if let Some(value) = written {
            self.sequential_writes += 1;
            versions.push((self.sequential_writes, value));
            let old = versions.partition_point(|(number, _)| *number <= oldest);
            versions.drain(..old.saturating_sub(1));
        }
        *position = self.sequential_writes;
        reply
    }

    fn last_write_wins(&mut self, key: String, request: &Value, rng: &mut Random) -> Value {
        let copies = self.replicas.entry(key).or_default();
        if rng.below(MERGE_EVERY) == 0 {
            let newest = copies.iter().flatten().max_by_key(|(clock, _)| *clock).cloned();
            *copies = [newest.clone(), newest];
            self.replica_clocks = [self.replica_clocks[0].max(self.replica_clocks[1]); 2];
        }
        let replica = rng.below(2) as usize;
        let (reply, written) = apply(copies[replica].as_ref().map(|(_, value)| value), request);
        if let Some(value) = written {
            self.replica_clocks[replica] += 1;
            copies[replica] = Some((self.replica_clocks[replica], value));
        }
        reply
    }
}

/// Returns the reply to a request on a key with this value, and the key's new value if it has one.
fn apply(current: Option<&Value>, request: &Value) -> (Value, Option<Value>) {
    let swapped = || (json!({"type": "cas_ok"}), Some(request["to"].clone()));
    match (kind(request), current) {
        ("read", Some(value)) => (json!({"type": "read_ok", "value": value}), None),
        ("write", _) => (json!({"type": "write_ok"}), Some(request["value"].clone())),
        ("cas", Some(value)) if *value == request["from"] => swapped(),
        ("cas", Some(value)) => {
            (error(22, &format!("expected {}, but found {value}", request["from"])), None)
        }
        ("cas", None) if request["create_if_not_exists"] == true => swapped(),
        ("read" | "cas", None) => (error(20, "key does not exist"), None),
        _ => (error(10, "this store supports only read, write and cas"), None),
    }
}

pub(crate) fn error(code: u64, text: &str) -> Value {
    json!({"type": "error", "code": code, "text": text})
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 0 writes 1 to 20. Returns what `reader` reads after each write, with 0 for no key.
    fn reads(service: ServiceName, reader: usize) -> Vec<u64> {
        let mut services = Services::default();
        let mut rng = Random::new(1);
        let mut ask = |node, body| services.handle(service, Address::Node(node), &body, &mut rng);
        let read_after_write = |value: u64| {
            ask(0, json!({"type": "write", "key": "k", "value": value}));
            ask(reader, json!({"type": "read", "key": "k"}))["value"].as_u64().unwrap_or(0)
        };
        (1..=20).map(read_after_write).collect()
    }

    #[test]
    fn each_store_shows_the_weakness_of_its_model() {
        let fresh: Vec<_> = (1..=20).collect();
        assert_eq!(reads(ServiceName::LinKv, 1), fresh);
        assert_eq!(reads(ServiceName::SeqKv, 0), fresh, "a client sees its own writes");
        let stale = reads(ServiceName::SeqKv, 1);
        assert!(stale != fresh && stale.is_sorted(), "{stale:?}");
        assert_ne!(reads(ServiceName::LwwKv, 0), fresh);
    }

    #[test]
    fn a_compare_and_set_that_changes_nothing_may_see_an_old_value() {
        let succeeds = |seed| {
            let mut services = Services::default();
            let mut rng = Random::new(seed);
            let mut ask = |node, body| {
                services.handle(ServiceName::SeqKv, Address::Node(node), &body, &mut rng)
            };
            ask(0, json!({"type": "write", "key": "k", "value": 1}));
            ask(0, json!({"type": "write", "key": "k", "value": 2}));
            ask(1, json!({"type": "cas", "key": "k", "from": 1, "to": 1}))["type"] == "cas_ok"
        };
        assert!((0..20).any(succeeds));
    }

    #[test]
    fn compare_and_set_and_timestamps_follow_the_protocol() {
        let mut services = Services::default();
        let mut rng = Random::new(1);
        let mut ask = |service, body| services.handle(service, Address::Node(0), &body, &mut rng);
        let cas = |from: u64, create: bool| json!({"type": "cas", "key": 1, "from": from, "to": 5, "create_if_not_exists": create});
        for store in [ServiceName::LinKv, ServiceName::SeqKv] {
            assert_eq!(ask(store, cas(4, false))["code"], 20);
            assert_eq!(ask(store, cas(4, true))["type"], "cas_ok");
            assert_eq!(ask(store, cas(4, true))["code"], 22);
            assert_eq!(ask(store, cas(5, false))["type"], "cas_ok");
            assert_eq!(ask(store, json!({"type": "delete"}))["code"], 10);
        }
        let request = json!({"type": "ts", "msg_id": 7});
        assert_eq!(ask(ServiceName::LinTso, request.clone())["ts"], 0);
        let second = json!({"type": "ts_ok", "ts": 1, "in_reply_to": 7});
        assert_eq!(ask(ServiceName::LinTso, request), second);
    }
}
