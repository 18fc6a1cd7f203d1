//! Tests of a worker's batches of fetches.

mod extremes;

use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;

use super::*;
use crate::{Attempt, Phase, Source, Task};

fn info(id: u64) -> WorkerInfo {
    WorkerInfo {
        id: WorkerId(id),
        name: id.to_string(),
        address: "a:1".into(),
        node: None,
        slots: 1,
    }
}

#[test]
fn segments_are_fetched_once_and_in_batches_from_one_holder() {
    let source = |number: u32| Source {
        attempt: Attempt { task: Task { phase: Phase::Map, number }, epoch: 1, nth: number },
        holder: Some(WorkerId(u64::from(2 + number % 2)).holder()),
    };
    let prefetch = Prefetch {
        job: JobId(1),
        partitions: (0..10).collect(),
        sources: (0..100).map(source).collect(),
    };
    let addresses = [2, 3].map(|id| (WorkerId(id), id.to_string())).into();
    let mut worker = Worker::new(info(1));
    worker.on_orders(Orders { prefetch: vec![prefetch], addresses, ..Orders::default() });

    let (mut fetched, mut requests) = (Vec::new(), 0);
    while let effects @ [_, ..] = &worker.take_effects()[..] {
        assert!(worker.take_effects().is_empty(), "the number of batches in flight is limited");
        let mut holder = "";
        for effect in effects {
            let Effect::Fetch(fetch, address) = effect else { panic!("{effect:?}") };
            requests += usize::from(core::mem::replace(&mut holder, address) != address);
            worker.on_fetched(*fetch, Ok(()));
            fetched.push(*fetch);
        }
    }
    fetched.sort();
    assert!(fetched.len() == 1_000 && fetched.windows(2).all(|pair| pair[0] != pair[1]));
    assert!(requests <= 16, "{requests}");
}
