//! One watch stream to each system, with the same watches. The systems may group events into
//! responses differently, so events are compared per watch after a progress notification.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_kv_etcd::client::{Client, Receiver, Sender};
use synod_kv_etcd::messages::{
    Event, WatchAction, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest,
    WatchResponse,
};
use tokio::time::timeout;

use super::normalize::Normalize;
use super::{Compared, same};
use crate::cluster::TIMEOUT;

struct Stream {
    sender: Sender<WatchRequest>,
    receiver: Receiver<WatchResponse>,
    /// The events of each watch since the last comparison.
    events: BTreeMap<i64, Vec<Event>>,
    /// The revision of the latest progress notification.
    progress: i64,
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().unwrap().mod_revision
}

impl Stream {
    async fn open(client: &Client) -> Self {
        let (sender, receiver) = client.stream().await.unwrap();
        Self { sender, receiver, events: BTreeMap::new(), progress: 0 }
    }

    fn send(&mut self, action: WatchAction) {
        self.sender.send(&WatchRequest { request_union: Some(action) }).unwrap();
    }

    /// Receives one response, and returns it unless it has events or reports progress.
    async fn receive(&mut self) -> Option<WatchResponse> {
        let response = self.receiver.next().await.unwrap().unwrap().normalized();
        if response.created || response.canceled {
            return Some(response);
        }
        let Some(first) = response.events.first().map(revision_of) else {
            assert_eq!(response.watch_id, -1);
            self.progress = response.header.unwrap().revision;
            return None;
        };
        let events = self.events.entry(response.watch_id).or_default();
        assert!(events.last().is_none_or(|last| revision_of(last) < first), "a split revision");
        events.extend(response.events);
        None
    }

    async fn next_notice(&mut self) -> WatchResponse {
        loop {
            if let Some(notice) = timeout(TIMEOUT, self.receive()).await.unwrap() {
                return notice;
            }
        }
    }

    /// Receives all events up to `revision`.
    async fn catch_up(&mut self, revision: i64) {
        self.progress = 0;
        while self.progress < revision {
            // etcd ignores the request while a watch lags.
            self.send(WatchAction::Progress(WatchProgressRequest {}));
            while self.progress < revision
                && let Ok(notice) = timeout(Duration::from_millis(20), self.receive()).await
            {
                assert_eq!(notice, None);
            }
        }
    }
}

pub(super) struct Watches {
    etcd: Stream,
    synod: Stream,
    /// The ids of the open watches, except the first, which watches all keys and stays.
    ids: Vec<i64>,
    /// The highest start revision so far.
    pub(super) latest_start: i64,
}

impl Watches {
    pub(super) async fn open(etcd: &Client, synod: &Client) -> Self {
        let (etcd, synod) = (Stream::open(etcd).await, Stream::open(synod).await);
        let mut watches = Self { etcd, synod, ids: Vec::new(), latest_start: 0 };
        let all =
            WatchCreateRequest { range_end: "\0".into(), prev_kv: true, ..Default::default() };
        watches.create(all, 0).await.unwrap();
        watches.ids.clear();
        watches
    }

    pub(super) fn len(&self) -> usize {
        self.ids.len()
    }

    async fn request(&mut self, action: WatchAction) -> Compared<WatchResponse> {
        self.etcd.send(action.clone());
        self.synod.send(action.clone());
        self.same_notice(&action).await
    }

    async fn same_notice(&mut self, action: &WatchAction) -> Compared<WatchResponse> {
        let (etcd, synod) = tokio::join!(self.etcd.next_notice(), self.synod.next_notice());
        same(action, &etcd, &synod).map(|()| etcd)
    }

    /// Creates a watch. Returns the outcome in words.
    pub(super) async fn create(
        &mut self,
        request: WatchCreateRequest,
        compacted: i64,
    ) -> Compared<String> {
        let (start, action) = (request.start_revision, WatchAction::Create(request));
        let WatchResponse { watch_id, canceled, cancel_reason, .. } =
            self.request(action.clone()).await?;
        if canceled {
            return Ok(cancel_reason);
        }
        if (1..compacted).contains(&start) {
            self.same_notice(&action).await?;
            self.request(WatchAction::Cancel(WatchCancelRequest { watch_id })).await?;
            return Ok("compacted".into());
        }
        self.ids.push(watch_id);
        self.latest_start = self.latest_start.max(start);
        Ok("created".into())
    }

    pub(super) async fn cancel_nth(&mut self, index: usize) -> Compared {
        let watch_id = self.ids.swap_remove(index);
        self.request(WatchAction::Cancel(WatchCancelRequest { watch_id })).await.map(drop)
    }

    /// Compares the events up to `revision`. Returns their number.
    pub(super) async fn compare(&mut self, revision: i64, compacted: i64) -> Compared<u64> {
        let both =
            async { tokio::join!(self.etcd.catch_up(revision), self.synod.catch_up(revision)) };
        timeout(TIMEOUT, both).await.map_err(|_| format!("no progress to {revision}"))?;
        let [etcd, mut synod] =
            [&mut self.etcd, &mut self.synod].map(|stream| std::mem::take(&mut stream.events));
        // etcd has lost the previous values of the events at the compacted revision.
        for event in synod.values_mut().flatten().filter(|event| revision_of(event) == compacted) {
            event.prev_kv = None;
        }
        for id in etcd.keys().chain(synod.keys()) {
            let [etcd, synod] =
                [&etcd, &synod].map(|all| all.get(id).map_or(&[][..], Vec::as_slice));
            for index in 0..etcd.len().max(synod.len()) {
                same(&format!("event {index} of watch {id}"), &etcd.get(index), &synod.get(index))?;
            }
        }
        Ok(etcd.values().map(|events| events.len() as u64).sum())
    }
}
