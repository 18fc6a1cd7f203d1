//! Starts one watcher through each server, and checks that each receives every change of the
//! round's keys despite faults.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use synod_check::Operation;
use synod_check::registers::{Input, Output};
use synod_check::watch::{Batch, Event, Watched, check_watch};
use synod_client::{KvClient, Options, WatchError, WatchOptions, Watcher};
use synod_error::{Context, ErrorMessage, bail};
use synod_kit::torture::Verdict;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

type Recorded = Operation<Input, Output>;

pub(super) struct Watchers {
    watching: JoinSet<Result<Received, WatchError>>,
    /// The revision at which the watchers may stop, once known.
    until: watch::Sender<Option<u64>>,
    pub(super) progress: Progress,
}

/// The revision that each watcher has reached.
#[derive(Clone, Default)]
pub(super) struct Progress(Vec<Arc<AtomicU64>>);

impl Progress {
    /// The revision that all watchers have reached.
    pub(super) fn slowest(&self) -> u64 {
        self.0.iter().map(|through| through.load(Ordering::Relaxed)).min().unwrap_or(0)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Received {
    /// The first revision that the watch covers.
    pub(super) from: u64,
    pub(super) batches: Vec<Batch>,
}

impl Watchers {
    /// Starts a watcher through each server in `addresses`, for the keys that start with `prefix`.
    pub(super) async fn start(
        addresses: &[String],
        options: &Options,
        prefix: &str,
    ) -> Result<Self, ErrorMessage> {
        let until = watch::channel(None).0;
        let (mut watching, mut progress) = (JoinSet::new(), Progress::default());
        for index in 0..addresses.len() {
            let mut addresses = addresses.to_vec();
            addresses.rotate_left(index);
            let kv = KvClient::connect(addresses, options.clone()).await;
            let kv = kv.map_err(ErrorMessage::new)?;
            let watch_options = WatchOptions::prefix(prefix.to_owned()).with_prev();
            let watch = kv.watch(watch_options).await;
            let (watcher, from) = watch.context("a watch could not begin")?;
            let reached = Arc::new(AtomicU64::new(0));
            progress.0.push(reached.clone());
            watching.spawn(listen(kv, watcher, from, reached, until.subscribe()));
        }
        Ok(Self { watching, until, progress })
    }

    /// Waits until each watcher has reached revision `until`, and returns its events. Omits
    /// watchers that ended because their next revision was compacted.
    pub(super) async fn end(
        mut self,
        until: u64,
        bound: Duration,
    ) -> Result<Vec<Received>, Verdict> {
        self.until.send_replace(Some(until));
        let mut all = Vec::new();
        let listening = async {
            while let Some(ended) = self.watching.join_next().await {
                match ended.expect("a watcher does not panic") {
                    Ok(received) => all.push(received),
                    Err(WatchError::Compacted { .. }) => {}
                    Err(error) => {
                        return Err(Verdict::Stalled(format!("a watch ended: {error}")));
                    }
                }
            }
            Ok(())
        };
        timeout(bound, listening).await.unwrap_or_else(|_| {
            let what = format!("a watcher did not reach revision {until} within {bound:?}");
            Err(Verdict::Stalled(what))
        })?;
        Ok(all)
    }
}

/// Collects events up to the revision `until`. Keeps the client alive meanwhile.
async fn listen(
    _client: KvClient,
    mut watcher: Watcher,
    from: u64,
    reached: Arc<AtomicU64>,
    mut until: watch::Receiver<Option<u64>>,
) -> Result<Received, WatchError> {
    let mut batches: Vec<Batch> = Vec::new();
    loop {
        let through = batches.last().map_or(0, |last| last.through);
        reached.store(through, Ordering::Relaxed);
        if until.borrow().is_some_and(|until| through >= until) {
            return Ok(Received { from, batches });
        }
        tokio::select! {
            batch = watcher.next_batch() => {
                let batch = batch?;
                let events = batch.events.iter().map(to_checker_event).collect();
                batches.push(Batch { through: batch.through, events });
            }
            changed = until.changed() => if changed.is_err() {
                return Err(WatchError::Closed);
            },
        }
    }
}

pub(super) fn to_checker_event(event: &synod_client::Event) -> Event {
    Event {
        revision: event.revision(),
        key: event.key().clone(),
        value: event.entry().map(|entry| entry.value.clone()),
        prev: event.prev().map(|entry| entry.value.clone()),
        is_create: event.is_create(),
    }
}

/// The events of the first watcher, unless all watchers were compacted.
pub(super) fn reference(all: &[Received]) -> Option<Vec<Event>> {
    Some(all.first()?.batches.iter().flat_map(|batch| &batch.events).cloned().collect())
}

/// Checks that all watchers received the same events, including every completed write of `history`.
/// The first watcher's events are the reference.
pub(super) fn check(all: &[Received], history: &[Recorded]) -> Result<(), ErrorMessage> {
    let Some(reference) = reference(all) else { return Ok(()) };
    for Received { from, batches } in all {
        let watched =
            Watched { from: *from, wants: &|_| true, prev: true, batches: batches.clone() };
        check_watch(&reference, &watched).context("two watchers received different events")?;
    }
    let by_revision_and_key: BTreeMap<(u64, &Bytes), &Option<Bytes>> =
        reference.iter().map(|event| ((event.revision, &event.key), &event.value)).collect();
    for operation in history {
        let Some(Output::Written { revision: Some(revision) }) = operation.output() else {
            continue;
        };
        let key = operation.input.key();
        // The history records a write to a pair under the common prefix of its keys.
        let half = Bytes::from([key, &b"a"[..]].concat());
        let stored = by_revision_and_key
            .get(&(*revision, key))
            .or_else(|| by_revision_and_key.get(&(*revision, &half)));
        let was_received = stored.is_some_and(|stored| match &operation.input {
            Input::Put { value, .. } | Input::Cas { value, .. } => stored.as_ref() == Some(value),
            Input::Delete { .. } => stored.is_none(),
            Input::Append { value, .. } => {
                stored.as_ref().is_some_and(|stored| stored.ends_with(value))
            }
            Input::Get { .. } => false,
        });
        if !was_received {
            bail!("no watcher received the event of this write: {operation}");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(revision: u64, value: &'static str) -> Event {
        let prev = (revision > 1).then(|| "old".into());
        let is_create = prev.is_none();
        Event { revision, key: "k".into(), value: Some(value.into()), prev, is_create }
    }

    fn received(events: &[Event]) -> Received {
        let batches = events
            .iter()
            .cloned()
            .map(|event| Batch { through: event.revision, events: vec![event] });
        Received { from: 1, batches: batches.collect() }
    }

    fn put(revision: u64, value: &'static str) -> Recorded {
        let input = Input::Put { key: "k".into(), value: value.into() };
        Operation::returned(1, 1..=2, input, Output::Written { revision: Some(revision) })
    }

    #[test]
    fn an_event_that_one_watcher_or_all_watchers_miss_is_found() {
        let (one, two, three) = (event(1, "old"), event(2, "old"), event(3, "new"));
        let all = [one.clone(), two, three.clone()];
        let history = [put(1, "old"), put(3, "new")];
        assert_eq!(check(&[received(&all), received(&all)], &history), Ok(()));
        assert_eq!(check(&[], &history), Ok(()));
        let error = check(&[received(&all), received(&[one, three])], &history).unwrap_err();
        assert!(error.to_string().contains("different events"), "{error}");
        let error = check(&[received(&all)], &[put(4, "lost")]).unwrap_err();
        assert!(error.to_string().contains("no watcher received"), "{error}");
        assert!(check(&[received(&all)], &[put(3, "other")]).is_err());
    }
}
