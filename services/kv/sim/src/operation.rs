//! Converts the checker's inputs to commands of the store.

use synod_check::registers::Input;
use synod_kv_core::message::{Action, Compare, Expect, Op, Relation, Span, Target, Txn};

pub(super) use synod_harness::workload::registers::{
    draw_keys, draw_part, draw_write, key, serials,
};

/// The writes as one transaction of the store, where one means the same. If several do not happen, they
/// read their keys instead.
pub(super) fn txn(inputs: &[Input]) -> Option<Op> {
    let mut txn = Txn::default();
    for input in inputs {
        let (key, value) = match input {
            Input::Put { key, value } => (key, value),
            Input::Cas { key, expect, value } => {
                let target = expect.clone().map_or(Target::Version(0), Target::Value);
                let keys = Span::One(key.clone());
                txn.compares.push(Compare { keys, relation: Relation::Equal, target });
                (key, value)
            }
            Input::Get { .. } | Input::Append { .. } | Input::Delete { .. } => return None,
        };
        txn.success.push(Action::Put { key: key.clone(), value: value.clone(), prev: false });
        if inputs.len() > 1 {
            txn.failure.push(Action::Get { keys: Span::One(key.clone()), limit: 1 });
        }
    }
    Some(Op::Txn(txn))
}

/// The write as a command of the store; a get is none.
pub(crate) fn op(input: &Input) -> Option<Op> {
    Some(match input.clone() {
        Input::Get { .. } => return None,
        Input::Put { key, value } => Op::Put { key, value },
        Input::Append { key, value } => Op::Append { key, value },
        Input::Delete { key } => Op::Delete { key },
        Input::Cas { key, expect, value } => {
            Op::Cas { key, expect: expect.map_or(Expect::Absent, Expect::Value), value }
        }
    })
}
