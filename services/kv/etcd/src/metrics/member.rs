//! The metrics of the member, its store and its links, under etcd's names. They are sampled in the
//! background, so that they cost requests nothing.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use synod_io::task::next_tick;
use synod_kv_core::mvcc::{Done, Output, Read};
use synod_kv_server::Consistency;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{sleep, timeout};

use crate::call::Api;
use crate::{ETCD_VERSION, cluster};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between two measurements of the round trip to a peer, and the timeout of one.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// A label with a member's id, in hexadecimal as etcd prints it.
type IdLabel = [(&'static str, String); 1];

#[derive(Clone)]
pub(crate) struct MemberMetrics {
    has_leader: Gauge,
    is_leader: Gauge,
    is_learner: Gauge,
    leader_changes: Counter,
    committed: Gauge,
    applied: Gauge,
    size_bytes: Gauge,
    quota_bytes: Gauge,
    keys: Gauge,
    revision: Gauge,
    id: Family<IdLabel, Gauge>,
    send_failures: Family<IdLabel, Counter>,
    round_trips: Family<IdLabel, Histogram>,
}

impl MemberMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let mut gauge = |names: &[&str], help: &str| {
            let gauge = Gauge::default();
            names.iter().for_each(|name| registry.register(*name, help, gauge.clone()));
            gauge
        };
        // The store has no free pages, so its size is its size in use.
        let sizes = ["etcd_mvcc_db_total_size_in_bytes", "etcd_mvcc_db_total_size_in_use_in_bytes"];
        let metrics = Self {
            has_leader: gauge(&["etcd_server_has_leader"], "1 if the member knows a leader"),
            is_leader: gauge(&["etcd_server_is_leader"], "1 on the leader"),
            is_learner: gauge(&["etcd_server_is_learner"], "1 on a learner"),
            committed: gauge(&["etcd_server_proposals_committed_total"], "Last committed entry"),
            applied: gauge(&["etcd_server_proposals_applied_total"], "Last applied entry"),
            size_bytes: gauge(&sizes, "Bytes of keys, values and history"),
            quota_bytes: gauge(&["etcd_server_quota_backend_bytes"], "The lower of both quotas"),
            keys: gauge(&["etcd_debugging_mvcc_keys_total"], "Keys in the store"),
            revision: gauge(&["etcd_debugging_mvcc_current_revision"], "The store's revision"),
            leader_changes: Counter::default(),
            id: Family::default(),
            send_failures: Family::default(),
            round_trips: Family::new_with_constructor(|| {
                Histogram::new(exponential_buckets(1e-4, 2.0, 16))
            }),
        };

        let help = "New leaders that the member has seen";
        registry.register("etcd_server_leader_changes_seen", help, metrics.leader_changes.clone());
        registry.register("etcd_server_id", "1, with the member's id", metrics.id.clone());
        let help = "Seconds in which the member had no connection to a peer";
        registry.register("etcd_network_peer_sent_failures", help, metrics.send_failures.clone());
        let (name, help) = ("etcd_network_peer_round_trip_time_seconds", "Round trips to a peer");
        registry.register(name, help, metrics.round_trips.clone());
        let version = Family::<[(&str, &str); 1], Gauge>::default();
        version.get_or_create(&[("server_version", ETCD_VERSION)]).set(1);
        registry.register("etcd_server_version", "1, with the release of the API", version);
        metrics
    }

    /// Keeps the metrics up to date. Never returns.
    pub(crate) async fn follow(&self, api: &Api) {
        self.id.get_or_create(&label("server_id", api.http.ids().1.0)).set(1);
        let memory_bytes = api.store.group().memory().limit_bytes() as u64;
        let quota_bytes = api.options.quota_bytes.unwrap_or(u64::MAX).min(memory_bytes);
        self.quota_bytes.set(quota_bytes.try_into().unwrap_or(i64::MAX));
        tokio::join!(
            self.follow_leader(api),
            self.sample_log(api),
            self.sample_store(api),
            self.probe_peers(api)
        );
    }

    async fn follow_leader(&self, api: &Api) {
        let mut changes = api.store.leader_changes();
        let mut last = None;
        loop {
            let now = *changes.borrow_and_update();
            self.has_leader.set(now.leader.is_some().into());
            self.is_leader.set((now.leader == Some(api.http.ids().1)).into());
            // The same node in a new term counts too, since the cluster was without a leader.
            if now.leader.is_some() && last.replace(now.epoch) != Some(now.epoch) {
                self.leader_changes.inc();
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    async fn sample_log(&self, api: &Api) {
        let mut known = BTreeSet::new();
        loop {
            let status = api.store.status();
            self.committed.set(status.log.commit.0 as i64);
            self.applied.set(status.log.applied.0 as i64);
            self.is_learner.set(cluster::is_learner(api).into());

            let members = status.log.members.iter().map(|member| member.node);
            let peers = BTreeSet::from_iter(members.filter(|node| *node != status.log.node));
            for node in &peers {
                let has_link =
                    status.peers.iter().any(|peer| peer.node == *node && peer.version.is_some());
                // Before the first sample there was no time to connect.
                let has_failed = !has_link && known.contains(node);
                self.send_failures.get_or_create(&label("To", node.0)).inc_by(has_failed.into());
            }
            for removed in known.difference(&peers) {
                self.send_failures.remove(&label("To", removed.0));
                self.round_trips.remove(&label("To", removed.0));
            }
            known = peers;
            next_tick(SAMPLE_INTERVAL).await;
        }
    }

    async fn sample_store(&self, api: &Api) {
        loop {
            // Without an answer, the last values stay.
            let stats = api.store.read(Read::Stats, Consistency::Serializable).await;
            if let Ok(Done { output: Output::Stats(stats), revision, .. }) = stats {
                self.size_bytes.set((stats.key_bytes + stats.history_bytes) as i64);
                self.keys.set(stats.keys as i64);
                self.revision.set(revision as i64);
            }
            next_tick(SAMPLE_INTERVAL).await;
        }
    }

    async fn probe_peers(&self, api: &Api) {
        loop {
            sleep(PROBE_INTERVAL).await;
            let members = api.store.status().log.members;
            let peers = cluster::members(api).into_iter().filter(|peer| {
                peer.id != api.http.ids().1.0 && members.contains(synod_engine::NodeId(peer.id))
            });
            let probes = Vec::from_iter(peers.map(|peer| async move {
                // A peer that does not answer shows in the failures instead.
                if let Ok(Some(took)) = timeout(PROBE_INTERVAL, round_trip(&peer.peer_urls)).await {
                    self.round_trips
                        .get_or_create(&label("To", peer.id))
                        .observe(took.as_secs_f64());
                }
            }));
            join_all(probes).await;
        }
    }
}

fn label(name: &'static str, id: u64) -> IdLabel {
    [(name, format!("{id:x}"))]
}

/// The duration of a TCP handshake with a peer, which is one round trip.
async fn round_trip(urls: &[String]) -> Option<Duration> {
    let (_, host) = urls.first()?.split_once("://")?;
    for address in lookup_host(host).await.ok()? {
        let began = Instant::now();
        if TcpStream::connect(address).await.is_ok() {
            return Some(began.elapsed());
        }
    }
    None
}
