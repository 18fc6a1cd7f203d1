//! The data of the services that [`Data`](super::data::Data) leaves out, because the oldest release
//! in the tests of upgrades lacks them: the etcd API, its users, both modes of the cache, jobs, S3 and ZooKeeper's tree.

use std::time::Duration;

use synod_error::ErrorMessage;
use synod_kv_etcd::client::Client;
use synod_kv_etcd::messages::{AuthRoleAddRequest, AuthRoleListRequest, PutRequest, RangeRequest};
use synod_redis_client::reply;

use super::site::{Site, ensure, eventually};
use crate::s3::{S3, elements};
use crate::zookeeper;

/// The steps after which the cache, which lives in memory, may lack keys.
const LOSSY_STEPS: [&str; 4] = ["losing a disk", "a full disk", "backup and restore", "recover"];
/// Enough keys for every shard of the cache to have some.
const CACHED_KEYS: usize = 16;

pub(crate) struct Records {
    /// The names of the keys and roles that were written through the etcd API, and of ZooKeeper's nodes.
    names: Vec<String>,
}

impl Records {
    /// Runs a job, of which only the record stays.
    pub(crate) async fn create(site: &Site) -> Self {
        std::fs::write(site.cluster.path("words"), "a b a\n").unwrap();
        site.synod("fs put words /job/in").await;
        job(site, "count synod:///job/in -o synod:///job/out").await.unwrap();
        site.synod("fs rm -r /job").await;
        site.synod("fs trash --empty").await;
        Self { names: Vec::new() }
    }

    /// Checks the data after `step`, and writes more.
    pub(crate) async fn verify(&mut self, site: &Site, step: &str) {
        let name = format!("record{:02}", self.names.len());
        self.verify_cache(site, step, &name).await;
        self.names.push(name.clone());
        for node in &site.members {
            eventually(async || {
                self.verify_etcd(site.address(*node), &name)
                    .await
                    .map_err(|error| format!("node {node}: {error}"))
            })
            .await;
        }
        for http in site.https() {
            let redis =
                synod_redis_client::Client::new(vec![http.clone()], Duration::from_secs(10))
                    .durable();
            let call = async |args: &[&[u8]]| {
                eventually(async || redis.call(args).await.map_err(|error| error.to_string())).await
            };
            call(&[b"ZADD", b"records", b"0", name.as_bytes()]).await;
            let found = call(&[b"ZRANGE", b"records", b"0", b"-1"]).await;
            assert!(
                reply::elements(&found)
                    .filter_map(reply::bulk)
                    .eq(self.names.iter().map(String::as_bytes)),
                "{step}"
            );

            let s3 = S3::at(&http).await;
            for request in ["PUT /records".to_owned(), format!("PUT /records/{name} {name}")] {
                s3.eventually(&request).await;
            }
            assert_eq!(
                elements(&s3.eventually("GET /records").await.body, "Key"),
                self.names,
                "{step}"
            );
            assert_eq!(
                s3.eventually(&format!("GET /records/{}", self.names[0])).await.body,
                self.names[0]
            );

            let client = zookeeper::client(&[zookeeper::address(&http).await]);
            zookeeper::create(&client, &format!("/{name}"), b"", 0).await;
            let mut names = zookeeper::children(&client, "/").await;
            names.retain(|name| name != "zookeeper");
            assert_eq!(names, self.names, "{step}");
            client.close().await;
        }

        let jobs = eventually(async || job(site, "list --json").await).await;
        assert_eq!(jobs.lines().count(), 1, "{step}: {jobs}");
        eventually(async || {
            let workers = job(site, "workers --json").await?;
            ensure(workers.lines().count() >= site.members.len(), || workers)
        })
        .await;
    }

    async fn verify_etcd(
        &self,
        address: &str,
        name: &str,
    ) -> Result<(), Box<dyn std::error::Error>> {
        let client = Client::connect(address).await?;
        client.call(&PutRequest { key: name.to_owned().into(), ..Default::default() }).await?;
        let all =
            RangeRequest { key: "record".into(), range_end: "recore".into(), ..Default::default() };
        let keys = client.call(&all).await?.kvs.into_iter().map(|pair| pair.key);
        assert_eq!(Vec::from_iter(keys), self.names);

        let mut roles = client.call(&AuthRoleListRequest {}).await?.roles;
        if !roles.iter().any(|role| role == name) {
            client.call(&AuthRoleAddRequest { name: name.into() }).await?;
            roles.push(name.into());
        }
        assert_eq!(roles, self.names);
        Ok(())
    }

    /// Each key has the name of the latest step as its value.
    async fn verify_cache(&self, site: &Site, step: &str, name: &str) {
        let client = synod_redis_client::Client::new(site.https(), Duration::from_secs(10));
        let call = async |args: &[&[u8]]| {
            eventually(async || client.call(args).await.map_err(|error| error.to_string())).await
        };
        site.synod("cache status --wait").await;
        for key in (0..CACHED_KEYS).map(|key| key.to_string()) {
            let found = call(&[b"GET", key.as_bytes()]).await;
            let found = reply::bulk(&found);
            if found.is_some() || !LOSSY_STEPS.contains(&step) {
                assert_eq!(found, self.names.last().map(String::as_bytes), "{step}: key {key}");
            }
            call(&[b"SET", key.as_bytes(), name.as_bytes()]).await;
        }
    }
}

/// Runs `synod job WORDS`. Returns its standard output.
async fn job(site: &Site, words: &str) -> Result<String, ErrorMessage> {
    let ran = site.attempt(&format!("job {words} --run-on cluster")).await;
    ensure(ran.code == Some(0), || format!("{words}: {ran:?}"))?;
    Ok(ran.out)
}
