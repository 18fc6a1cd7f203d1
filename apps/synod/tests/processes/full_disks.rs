//! Deleting is a way out of full disks in every service, and needs no restart.
//!
//! Three nodes host all services, each on a small file system. Either one service fills the disks,
//! or another program does.

use std::time::Duration;

use serde_json::json;
use synod_error::{ErrorMessage, message};
use synod_kv_etcd::client::Client;
use synod_kv_etcd::messages::{
    AuthDisableRequest, AuthEnableRequest, CompactionRequest, DeleteRangeRequest,
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, PutRequest, RangeRequest,
};
use synod_tls::Connector;
use synod_zookeeper_client::{Error, Request};
use tokio::time::sleep;

use crate::cluster::{Cluster, STEADY, TIMEOUT, until};
use crate::etcd_admin::auth;
use crate::kv_http::Reply;
use crate::operations::site::{Site, ensure, eventually};
use crate::operations::small_disk::SmallDisk;
use crate::s3::{KEYS, S3};
use crate::zookeeper;

const DISK_MIB: u64 = 448;
/// The size of the items that fill a disk. It is within every service's limit.
const ITEM_BYTES: usize = 500_000;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Service {
    Kv,
    Etcd,
    ZooKeeper,
    Redis,
    Queue,
    Store,
    Fs,
    S3,
}

/// Each service, its share of the disk, and the words of which one must be in its refusals.
const SERVICES: [(Service, &str, &[&str]); 8] = [
    (Service::Kv, "kv", &["disk"]),
    (Service::Etcd, "kv", &["database space exceeded"]),
    (Service::ZooKeeper, "zookeeper", &["QuotaExceeded", "NotReadOnly"]),
    (Service::Redis, "redis", &["OOM", "MISCONF"]),
    (Service::Queue, "queue", &["disk"]),
    (Service::Store, "store", &["disk"]),
    (Service::Fs, "fs", &["disk", "room", "space"]),
    (Service::S3, "fs", &["disk", "room", "space"]),
];

/// The cluster, and clients of its first node.
struct Nodes {
    site: Site,
    disks: Vec<SmallDisk>,
    etcd: Client,
    zookeeper: synod_zookeeper_client::Client,
    redis: synod_redis_client::Client,
    s3: S3,
}

fn outcome<T>(result: Result<T, impl std::fmt::Debug>) -> Result<(), ErrorMessage> {
    result.map(drop).map_err(|error| message!("{error:?}"))
}

impl Nodes {
    /// `None` where the test may not mount file systems.
    async fn start() -> Option<Self> {
        let services = "['kv', 'etcd', 'zookeeper', 'redis', 'queue', 'store', 'fs', 's3']";
        let ports =
            ["zookeeper", "redis", "s3"].map(|name| format!("{name}.listen = '127.0.0.1:0'\n"));
        let settings = format!(
            "services = {services}\n{}{KEYS}s3.buckets = ['box']\n{STEADY}",
            ports.concat()
        );
        let mut site = Site::new(Cluster::make(3, &settings));
        // No node fails here, so the short timeout of chunk servers could only do harm.
        (1..=3).for_each(|node| std::fs::write(site.dir(node).join("fs.toml"), "").unwrap());
        let disks = (1..=3).map(|node| SmallDisk::mount(&mut site, node, DISK_MIB));
        let disks = disks.collect::<Option<_>>()?;
        site.cluster.ready().await;

        let http = &site.cluster.https[0];
        let nodes = Self {
            etcd: Client::connect(site.address(1)).await.unwrap(),
            zookeeper: zookeeper::client(&[zookeeper::address(http).await]),
            redis: synod_redis_client::Client::new(vec![http.clone()], TIMEOUT).durable(),
            s3: S3::at(http).await,
            site,
            disks,
        };
        nodes.write_to_all("first").await;
        Some(nodes)
    }

    async fn http(&self, request: &str, body: &str) -> Result<(), ErrorMessage> {
        let address = &self.site.cluster.https[0];
        let reply = Reply::open(&Connector::default(), address, request, "", body.as_bytes()).await;
        let code = reply.code;
        let text = reply.text().await;
        ensure(code < 300, || format!("{request}: {code} {text}"))
    }

    async fn redis(&self, words: &[&str]) -> Result<(), ErrorMessage> {
        let words = Vec::from_iter(words.iter().map(|word| word.as_bytes()));
        let reply = self.redis.call(&words).await.map_err(ErrorMessage::new)?;
        ensure(reply[0] != b'-', || String::from_utf8_lossy(&reply).into())
    }

    async fn s3(&self, request: &str) -> Result<(), ErrorMessage> {
        let response = self.s3.send(request, &[]).await;
        ensure(response.status < 300, || format!("{response:?}"))
    }

    /// Writes an item. Like `delete`, it may be repeated.
    async fn write(&self, service: Service, name: &str, bytes: usize) -> Result<(), ErrorMessage> {
        let value = "v".repeat(bytes);
        match service {
            Service::Kv => self.http(&format!("PUT /kv/{name}"), &value).await,
            Service::Etcd => {
                let key = format!("etcd/{name}").into();
                let put = PutRequest { key, value: value.into(), ..Default::default() };
                outcome(self.etcd.call(&put).await)
            }
            Service::ZooKeeper => {
                let path = format!("/{name}");
                match self.zookeeper.call(&Request::create(&path, value.as_bytes(), 0)).await {
                    Err(Error::NodeExists) => Ok(()),
                    result => outcome(result),
                }
            }
            Service::Redis => self.redis(&["SET", name, &value]).await,
            Service::Queue => {
                self.http("POST /queue/push", &json!({ "work": value }).to_string()).await
            }
            Service::Store => self.http(&format!("PUT /store/keys/default/{name}"), &value).await,
            Service::Fs => {
                let put = format!("PUT /webhdfs/v1/{name}?op=CREATE&overwrite=true&data=true");
                self.http(&put, &value).await
            }
            Service::S3 => self.s3(&format!("PUT /box/{name} {value}")).await,
        }
    }

    async fn delete(&self, service: Service, name: &str) -> Result<(), ErrorMessage> {
        match service {
            Service::Kv => self.http(&format!("DELETE /kv/{name}"), "").await,
            Service::Etcd => {
                let key = format!("etcd/{name}").into();
                outcome(self.etcd.call(&DeleteRangeRequest { key, ..Default::default() }).await)
            }
            Service::ZooKeeper => {
                let path = &format!("/{name}");
                match self.zookeeper.call(&Request::Delete { path, version: -1 }).await {
                    Err(Error::NoNode) => Ok(()),
                    result => outcome(result),
                }
            }
            Service::Redis => self.redis(&["DEL", name]).await,
            Service::Queue => {
                let take = json!({ "silence_ms": 60_000 });
                let offer = crate::serving::queue(&self.site.cluster.https[0], "take", take).await;
                let done = json!({ "attempt": offer["Offered"]["attempt"] });
                self.http("POST /queue/done", &done.to_string()).await
            }
            Service::Store => self.http(&format!("DELETE /store/keys/default/{name}"), "").await,
            Service::Fs => self.http(&format!("DELETE /webhdfs/v1/{name}?op=DELETE"), "").await,
            Service::S3 => self.s3(&format!("DELETE /box/{name}")).await,
        }
    }

    async fn write_to_all(&self, name: &str) {
        for (service, ..) in SERVICES {
            eventually(async || self.write(service, name, 100_000).await).await;
        }
    }

    /// Writes items until the service has refused one `refusals` times in a row, a second apart.
    /// Returns the number of items written.
    async fn fill(&self, service: Service, words: &[&str], refusals: usize) -> usize {
        let mut items = 0;
        let mut failures = 0;
        loop {
            match self.write(service, &format!("item{items}"), ITEM_BYTES).await {
                Ok(()) => (items, failures) = (items + 1, 0),
                Err(why) => {
                    failures += 1;
                    if failures >= refusals
                        && words.iter().any(|word| why.to_string().contains(word))
                    {
                        eprintln!("{service:?} refuses item {items}: {why}");
                        return items;
                    }
                    assert!(failures < 15, "{service:?} does not say that it is full: {why}");
                    sleep(Duration::from_secs(1)).await;
                }
            }
        }
    }

    async fn fill_disks(&mut self) {
        for disk in &self.disks {
            disk.fill(&mut self.site).await;
        }
        eventually(async || {
            let refusal = self
                .write(Service::Etcd, "probe", 1)
                .await
                .err()
                .map(String::from)
                .unwrap_or_default();
            ensure(refusal.contains("database space exceeded"), || refusal.clone())
        })
        .await;
    }

    async fn free_disks(&mut self) {
        for disk in &self.disks {
            disk.free(&mut self.site).await;
        }
        self.write_to_all("last").await;
        assert!(!(1..=3).any(|node| self.site.cluster.has_ended(node)));
    }
}

async fn fill_and_delete(service: Service) {
    let Some(mut nodes) = Nodes::start().await else { return };
    let (_, share, words) = SERVICES.into_iter().find(|row| row.0 == service).unwrap();
    let items = nodes.fill(service, words, 4).await;
    assert!(items >= 10, "only {items} items fit");

    for (other, ..) in SERVICES.into_iter().filter(|row| row.1 != share) {
        eventually(async || nodes.write(other, "bystander", 100_000).await).await;
    }
    for item in 0..items {
        eventually(async || nodes.delete(service, &format!("item{item}")).await).await;
    }
    for item in 0..items / 2 {
        eventually(async || nodes.write(service, &format!("again{item}"), ITEM_BYTES).await).await;
    }
    assert!(!(1..=3).any(|node| nodes.site.cluster.has_ended(node)));
}

#[tokio::test]
#[ignore = "long: fills three disks, as root"]
async fn a_follower_without_room_fails_redis_ping_and_closes_its_subscribers() {
    let Some(mut nodes) = Nodes::start().await else { return };
    let (address, _) = crate::redis::locate(&nodes.site.cluster, 3).await;
    let mut client = crate::cache_clients::resp::Client::open(&address).await;
    let mut subscriber = crate::cache_clients::resp::Client::open(&address).await;
    subscriber.expect(&[("SUBSCRIBE news", "*3 $9 subscribe $4 news :1")]).await;
    nodes.disks[2].fill(&mut nodes.site).await;
    nodes.fill(Service::Redis, &["OOM"], 1).await;
    eventually(async || {
        let reply = client.send("PING").await;
        ensure(reply.starts_with("-LOADING ") && reply.contains("disk"), || reply.clone())
    })
    .await;

    // Messages come from the node's own log, so its subscribers must go to another node.
    until("the subscriber is closed", async || subscriber.0.is_closed().then_some(())).await;
}

#[tokio::test]
#[ignore = "long: fills three disks, as root"]
async fn overwrites_of_one_key_go_on_beside_a_full_bucket() {
    let Some(nodes) = Nodes::start().await else { return };
    nodes.fill(Service::S3, &["disk", "room", "space"], 4).await;

    // Their history would take several times the room that is left.
    for _ in 0..200 {
        eventually(async || nodes.write(Service::Etcd, "one", ITEM_BYTES).await).await;
    }
}

/// One test for each service that fills the disks.
mod filled_by {
    macro_rules! tests {
        ($($name:ident: $service:ident),+) => {$(
            #[tokio::test]
            #[ignore = "long: fills three disks, as root"]
            async fn $name() {
                super::fill_and_delete(super::Service::$service).await;
            }
        )+};
    }
    tests!(kv: Kv, etcd: Etcd, zookeeper: ZooKeeper, redis: Redis);
    tests!(queue: Queue, store: Store, fs: Fs, s3: S3);
}

#[tokio::test]
#[ignore = "ci: needs root, to mount a small disk"]
async fn deletions_leases_sessions_and_logins_work_on_disks_that_another_program_filled() {
    let Some(mut nodes) = Nodes::start().await else { return };
    let etcd = nodes.etcd.clone();
    let id = etcd.call(&LeaseGrantRequest { ttl: 600, id: 0 }).await.unwrap().id;
    auth::enable(&etcd).await;
    auth::log_in(&etcd, "root").await.call(&AuthDisableRequest {}).await.unwrap();
    nodes.fill_disks().await;

    eventually(async || nodes.http("GET /store/keys/default/first", "").await).await;
    nodes.zookeeper = zookeeper::client(&[zookeeper::address(&nodes.site.cluster.https[1]).await]);
    for (service, ..) in SERVICES {
        eventually(async || nodes.delete(service, "first").await).await;
    }

    let (mut renewals, mut renewed) = etcd.stream().await.unwrap();
    renewals.send(&LeaseKeepAliveRequest { id }).unwrap();
    assert_eq!(renewed.next().await.unwrap().unwrap().ttl, 600);
    etcd.call(&LeaseRevokeRequest { id }).await.unwrap();
    let found = etcd.call(&RangeRequest { key: "first".into(), ..Default::default() }).await;
    let revision = found.unwrap().header.unwrap().revision;
    etcd.call(&CompactionRequest { revision, physical: true }).await.unwrap();
    etcd.call(&AuthEnableRequest {}).await.unwrap();
    auth::log_in(&etcd, "root").await.call(&AuthDisableRequest {}).await.unwrap();
    nodes.free_disks().await;
}

#[tokio::test]
#[ignore = "long: fills three disks, as root"]
async fn the_store_gives_space_back_on_disks_that_another_program_filled() {
    let Some(mut nodes) = Nodes::start().await else { return };
    let items = nodes.fill(Service::Store, &["disk"], 4).await;
    nodes.fill_disks().await;
    for item in 0..items {
        eventually(async || nodes.delete(Service::Store, &format!("item{item}")).await).await;
    }
    eventually(async || {
        let gauge = r#"synod_service_disk_bytes{service="store"}"#;
        let used = crate::serving::counter_of(&nodes.site.cluster, 1, gauge);
        ensure(used.is_some_and(|bytes| bytes < 4 << 20), || format!("{used:?} bytes are used"))
    })
    .await;
    nodes.free_disks().await;
}

#[tokio::test]
#[ignore = "long: fills three disks, as root"]
async fn members_change_on_disks_that_another_program_filled() {
    let Some(mut nodes) = Nodes::start().await else { return };
    nodes.fill_disks().await;

    let site = &mut nodes.site;
    let added = site.start_newcomer().await;
    site.synod(&format!("members add {}", site.address(added))).await;
    site.set_members([1, 2, 3, added].into());
    site.synod("members drain 3").await;
    site.synod("members remove 3").await;
    site.set_members([1, 2, added].into());
    let successor = site.start_newcomer().await;
    site.synod(&format!("members replace 2 {}", site.address(successor))).await;

    // A majority has room now.
    let etcd = Client::connect(site.address(successor)).await.unwrap();
    let put = PutRequest { key: "last".into(), ..Default::default() };
    eventually(async || outcome(etcd.call(&put).await)).await;
}
