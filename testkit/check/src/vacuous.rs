//! Recognizes legal histories that prove nothing, because a broken service would produce them too.
//!
//! A service that refuses every request is linearizable, and so is one that refuses every write and
//! answers every read with "not found".

use std::collections::BTreeMap;

use crate::lists::Lists;
use crate::maps::Maps;
use crate::multicast::Step;
use crate::queues::Queues;
use crate::recorded::History;
use crate::recording::Content;
use crate::registers::Registers;
use crate::transactions::Transactions;
use crate::{Model, Operation};

/// Explains why the history proves nothing, if so. Its first `initial_writes` operations are not
/// the service's: they only set the initial state.
pub(crate) fn reason(content: &Content, initial_writes: usize) -> Option<&'static str> {
    let shows_write = match content {
        Content::History(History::Multicast(events)) => {
            let is_delivered =
                events.iter().any(|event| matches!(event.does, Step::Deliver { .. }));
            return (!is_delivered).then_some("proves nothing: no message was delivered");
        }
        Content::History(History::Registers(history)) => {
            shows_write(&Registers, history, initial_writes)
        }
        Content::History(History::Maps(history)) => shows_write(&Maps::of(history), history, 0),
        Content::History(History::Lists(history)) => shows_write(&Lists::of(history), history, 0),
        Content::History(History::Queues(history)) => shows_write(&Queues, history, 0),
        Content::Transactions(history) => shows_write(&Transactions, history, 0),
        Content::Foreign(history) => history.shows_write(),
    };
    (!shows_write).then_some("proves nothing: no write was acknowledged, and no read saw one")
}

/// Whether some response differs from those of a service that stays in its initial state.
pub(crate) fn shows_write<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    initial_writes: usize,
) -> bool {
    let (initial_writes, operations) = history.split_at(initial_writes);
    let mut initial = BTreeMap::new();
    for write in initial_writes {
        let state = model.step(&model.initial(), &write.input, write.output());
        initial.extend(state.map(|state| (model.key(&write.input), state)));
    }

    operations.iter().any(|operation| {
        let (input, Some(output)) = (&operation.input, operation.output()) else { return false };
        let state = initial.get(&model.key(input)).cloned().unwrap_or_else(|| model.initial());
        // A read can show a write whose own outcome is unknown.
        model.changes(input, Some(output)) || model.step(&state, input, Some(output)).is_none()
    })
}
