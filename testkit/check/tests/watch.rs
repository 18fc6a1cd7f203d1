//! The watch checker reports the violated rule for each injected fault.

use bytes::Bytes;
use synod_check::watch::{Batch, Broken, Event, Rule, Watched, Write, check_history, check_watch};

fn event(revision: u64, key: &'static str, value: Option<&'static str>) -> Event {
    let value = value.map(Bytes::from);
    Event { revision, key: key.into(), value, prev: None, is_create: false }
}

/// The reference history: two keys, a transaction at revision 3, a deletion at 5.
fn history() -> Vec<Event> {
    let mut events = vec![
        event(1, "a", Some("1")),
        event(2, "b", Some("2")),
        event(3, "a", Some("3")),
        event(3, "b", Some("3")),
        event(4, "a", Some("4")),
        event(5, "a", None),
        event(6, "a", Some("6")),
    ];
    for place in 0..events.len() {
        let (before, this) = events.split_at_mut(place);
        let last = before.iter().rev().find(|event| event.key == this[0].key);
        this[0].prev = last.and_then(|event| event.value.clone());
        this[0].is_create = this[0].prev.is_none() && this[0].value.is_some();
    }
    events
}

/// The events from revision 2 on, in batches that end at these revisions.
fn split_at(ends: &[u64]) -> Vec<Batch> {
    let mut events: Vec<_> = history().into_iter().filter(|event| event.revision >= 2).collect();
    let mut batches = Vec::new();
    for through in ends {
        let rest = events.split_off(events.partition_point(|event| event.revision <= *through));
        batches.push(Batch { through: *through, events: std::mem::replace(&mut events, rest) });
    }
    batches
}

fn check_batches(batches: Vec<Batch>) -> Result<(), Rule> {
    let watched = Watched { from: 2, wants: &|_| true, prev: true, batches };
    check_watch(&history(), &watched).map_err(|broken: Broken| broken.rule)
}

/// Checks the watch after injecting `fault` into its batches.
fn with(fault: impl FnOnce(&mut Vec<Batch>)) -> Result<(), Rule> {
    let mut batches = split_at(&[2, 4, 6]);
    fault(&mut batches);
    check_batches(batches)
}

#[test]
fn the_true_events_pass_however_they_are_batched() {
    for ends in [&[6][..], &[2, 3, 4, 5, 6], &[1, 2, 2, 4, 4, 6, 7], &[3], &[]] {
        assert_eq!(check_batches(split_at(ends)), Ok(()), "{ends:?}");
    }
}

#[test]
fn each_injected_fault_is_found_by_its_name() {
    assert_eq!(
        with(|batches| batches[0].events.insert(0, history()[0].clone())),
        Err(Rule::Filter)
    );
    assert_eq!(with(|batches| batches[2].events.reverse()), Err(Rule::Ordered));
    assert_eq!(
        with(|batches| {
            let again = batches[1].events[0].clone();
            batches[1].events.insert(1, again);
        }),
        Err(Rule::Unique)
    );
    assert_eq!(
        with(|batches| {
            let half = batches[1].events.remove(0);
            batches[0].events.push(half);
            batches[0].through = 3;
        }),
        Err(Rule::Atomic)
    );
    assert_eq!(
        with(|batches| batches[0].through = 4),
        Err(Rule::Bookmarkable),
        "ahead of the stream"
    );
    assert_eq!(with(|batches| drop(batches[1].events.remove(0))), Err(Rule::Reliable));
    assert_eq!(with(|batches| batches[0].events.clear()), Err(Rule::Resumable));
    assert_eq!(
        with(|batches| drop(batches[2].events.pop())),
        Err(Rule::Bookmarkable),
        "the last is lost"
    );
    assert_eq!(with(|batches| batches[1].events[0].value = None), Err(Rule::Faithful));
    assert_eq!(
        with(|batches| batches[1].events[0].key = Bytes::from_static(b"c")),
        Err(Rule::Faithful)
    );
    assert_eq!(with(|batches| batches[1].events[0].prev = None), Err(Rule::PrevKv));
    assert_eq!(with(|batches| batches[0].events[0].is_create = false), Err(Rule::IsCreate));
}

#[test]
fn a_watch_that_goes_back_after_it_was_resumed_is_found() {
    let resumed_too_early = with(|batches| {
        let again = batches[1].clone();
        batches.insert(2, again);
    });
    assert_eq!(resumed_too_early, Err(Rule::Unique));
    let gap = with(|batches| drop(batches.remove(1)));
    assert_eq!(gap, Err(Rule::Reliable));
}

#[test]
fn a_history_with_a_gap_or_without_an_acknowledged_write_is_found() {
    let write = |revision, value| Write { revision, key: "a".into(), value };
    let writes = [write(1, Some("1".into())), write(5, None)];
    let check_batches = |compacted, history: &[Event], writes: &[Write]| {
        check_history(compacted, history, writes).map_err(|broken| broken.rule)
    };
    assert_eq!(check_batches(0, &history(), &writes), Ok(()));
    assert_eq!(check_batches(3, &history()[4..], &writes), Ok(()));
    assert_eq!(check_batches(0, &history()[1..], &[]), Err(Rule::Reliable));
    let mut lost = history();
    lost.remove(4);
    assert_eq!(check_batches(0, &lost, &[]), Err(Rule::Reliable));
    assert_eq!(check_batches(0, &history(), &[write(2, Some("1".into()))]), Err(Rule::Faithful));
    let mut forged = history();
    forged[4].prev = Some("1".into());
    assert_eq!(check_batches(0, &forged, &[]), Err(Rule::PrevKv));
    let mut forged = history();
    forged[6].is_create = false;
    assert_eq!(check_batches(0, &forged, &[]), Err(Rule::IsCreate));
}
