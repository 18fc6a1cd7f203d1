//! Survivors that join a recovered cluster with their rows.

use synod_store_core::{Layout, Members, RingChange};

use super::*;

const KEYS: u32 = 60;

impl Scenario {
    /// Makes `survivors` the only members, and runs for many rounds.
    fn continue_with(&mut self, survivors: &[u64]) {
        let holders = survivors.iter().copied().map(NodeId).collect();
        self.world.borrow_mut().members = Some(Members { holders, ..Members::default() });
        self.sim.restart(NodeId(*survivors.last().unwrap()));
        self.wait(30);
    }

    fn values(&mut self, keyspace: &str, key: u32) -> Vec<String> {
        let read = call(Operation::Get(key.to_string().into()), 1);
        let answer = self.call(1, Call { keyspace: keyspace.into(), ..read }).unwrap();
        answer.entries[0].values.iter().map(|value| value.escape_ascii().to_string()).collect()
    }
}

#[test]
fn survivors_bring_their_rows_but_none_that_was_deleted_or_replaced() {
    let mut scenario = scenario(7, Config { partition_bits: 6, ..config() }, 1);
    let keyspace = Keyspace { name: "again".into(), n: 3, conflicts: Conflicts::Siblings };
    scenario.change(RingChange::Create(keyspace.clone()));
    for key in 0..KEYS {
        let write = || put(&key.to_string(), Some("old"), 3);
        scenario.call(1, write()).unwrap();
        scenario.call(1, Call { keyspace: "again".into(), ..write() }).unwrap();
    }
    let layout = Layout::of(scenario.world.borrow().ring.clone());
    let is_on = |key: u32, nodes: &[u64]| {
        let [owners, _] = layout.locate("default", key.to_string().into()).unwrap();
        owners.iter().any(|owner| nodes.contains(&owner.0))
    };

    // Node 2 misses deletions that another survivor has.
    scenario.kill(2);
    let is_deleted_early = |key: u32| key % 4 == 3 && is_on(key, &[1, 3]);
    for key in (0..KEYS).filter(|key| is_deleted_early(*key)) {
        scenario.call(1, put(&key.to_string(), None, 2)).unwrap();
    }
    [1, 3, 4, 5, 6, 7].into_iter().for_each(|node| scenario.kill(node));

    scenario.continue_with(&[1]);
    for key in (0..KEYS).step_by(4) {
        scenario.call(1, put(&key.to_string(), None, 1)).unwrap();
        scenario.call(1, put(&(key + 1).to_string(), Some("new"), 1)).unwrap();
    }
    scenario.change(RingChange::Drop("again".into()));
    scenario.wait(30);
    scenario.change(RingChange::Create(keyspace));
    scenario.continue_with(&[1, 2]);
    scenario.continue_with(&[1, 2, 3]);

    for key in 0..KEYS {
        let expected: &[&str] = match key % 4 {
            0 => &[],
            1 => &["new"],
            _ if is_deleted_early(key) || !is_on(key, &[1, 2, 3]) => &[],
            _ => &["old"],
        };
        assert_eq!(scenario.values("default", key), expected, "key {key}");
        assert!(scenario.values("again", key).is_empty(), "key {key}");
    }
}
