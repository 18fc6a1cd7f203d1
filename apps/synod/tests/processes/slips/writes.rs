//! One durable write to each service, and the read that finds it again.
//!
//! Unlike those of [`crate::operations`], these calls use one node, and may fail.

use std::error::Error;

use serde_json::{Value, json};
use synod_fs_client::Layout;
use synod_kv_etcd::client::Client as Etcd;
use synod_kv_etcd::messages::{AuthRoleAddRequest, AuthRoleListRequest, PutRequest, RangeRequest};
use synod_zookeeper_client::Request;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cluster::{Cluster, TIMEOUT};
use crate::operations::SERVICES;
use crate::operations::site::ensure;
use crate::s3::{Keys, S3, sign};
use crate::zookeeper;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The services that take writes. The cache promises no durability, and only the prepared cluster
/// runs a job, because that starts processes.
pub(super) fn services() -> impl Iterator<Item = &'static str> {
    SERVICES.into_iter().filter(|service| !["cache", "jobs"].contains(service))
}

/// A client of one service at one node.
pub(super) struct Endpoint {
    service: &'static str,
    client: String,
    http: String,
}

impl Endpoint {
    pub(super) fn new(cluster: &Cluster, node: usize, service: &'static str) -> Self {
        let client = cluster.clients[node - 1].clone();
        Self { service, client, http: cluster.https[node - 1].clone() }
    }

    /// Creates an item whose contents are its name.
    pub(super) async fn write(&self, name: &str) -> Result<()> {
        let path = format!("/{name}");
        match self.service {
            "kv" => _ = self.http(&format!("PUT /kv/{name}"), name).await?,
            "store" => _ = self.http(&format!("PUT /store/keys/default/{name}"), name).await?,
            "queue" => {
                let answer = self.post("/queue/named/slips/push", json!({ "work": name })).await?;
                ensure(answer.contains("Pushed"), || answer)?;
            }
            "tasks" => {
                let weights = json!({ "weight_infos": [{ "role": name, "weight": 2 }] });
                let call = json!({ "type": "UPDATE_WEIGHTS", "update_weights": weights });
                self.post("/api/v1", call).await?;
            }
            "fs" => {
                let layout = Layout { copies: 3, chunk_bytes: 64 << 10 };
                let file = self.fs().create(&path.parse().unwrap(), layout).await?;
                file.write(0, name.to_owned()).await?;
            }
            "s3" => _ = self.s3(&format!("PUT /box/{name} {name}")).await?,
            "etcd" => {
                let value = name.to_owned().into();
                let put = PutRequest { key: path.into(), value, ..Default::default() };
                Etcd::connect(&self.client).await?.call(&put).await?;
            }
            "auth" => {
                let add = AuthRoleAddRequest { name: name.into() };
                Etcd::connect(&self.client).await?.call(&add).await?;
            }
            "redis" => _ = self.redis().call(&[b"SET", name.as_bytes(), name.as_bytes()]).await?,
            "zookeeper" => _ = self.zookeeper().await.call(&Request::create(&path, b"", 0)).await?,
            other => panic!("the test of slips has no write for {other}"),
        }
        Ok(())
    }

    /// Reads an item, or a list of all. The result contains the name only if the item exists.
    pub(super) async fn read(&self, name: &str) -> Result<String> {
        let path = format!("/{name}");
        Ok(match self.service {
            "kv" => self.http(&format!("GET /kv/{name}"), "").await?,
            "store" => self.http(&format!("GET /store/keys/default/{name}"), "").await?,
            "queue" => self.post("/queue/named/slips/list", json!({ "limit": 1000 })).await?,
            "tasks" => self.post("/api/v1", json!({ "type": "GET_WEIGHTS" })).await?,
            "fs" => {
                let file = self.fs().open(&path.parse().unwrap()).await?;
                String::from_utf8(file.read(0..u64::MAX).await?)?
            }
            "s3" => self.s3(&format!("GET /box/{name}")).await?,
            "etcd" => {
                let get = RangeRequest { key: path.into(), ..Default::default() };
                let pairs = Etcd::connect(&self.client).await?.call(&get).await?.kvs;
                pairs.iter().map(|pair| String::from_utf8_lossy(&pair.value)).collect()
            }
            "auth" => {
                let client = Etcd::connect(&self.client).await?;
                client.call(&AuthRoleListRequest {}).await?.roles.join(" ")
            }
            "redis" => String::from_utf8(self.redis().call(&[b"GET", name.as_bytes()]).await?)?,
            "zookeeper" => zookeeper::children(&self.zookeeper().await, "/").await.join(" "),
            other => panic!("the test of slips has no read for {other}"),
        })
    }

    fn fs(&self) -> synod_fs_client::Client {
        let addresses = std::slice::from_ref(&self.http);
        synod_fs_client::Client::new(addresses, synod_fs_client::Options::default())
    }

    fn redis(&self) -> synod_redis_client::Client {
        synod_redis_client::Client::new(vec![self.http.clone()], TIMEOUT).durable()
    }

    async fn zookeeper(&self) -> synod_zookeeper_client::Client {
        zookeeper::client(&[zookeeper::address(&self.http).await])
    }

    async fn s3(&self, request: &str) -> Result<String> {
        let keys = Keys::parse("id=test\nsecret=test-secret");
        let request = sign(request, &[("connection", "close")], Some(&keys));
        exchange(&S3::at(&self.http).await.address, &request).await
    }

    async fn post(&self, path: &str, body: Value) -> Result<String> {
        self.http(&format!("POST {path}"), &body.to_string()).await
    }

    /// Sends `METHOD PATH` to the node's HTTP port.
    pub(super) async fn http(&self, request: &str, body: &str) -> Result<String> {
        let head = format!("host: {}\r\ncontent-type: application/json", self.http);
        let length = body.len();
        let text =
            format!("{request} HTTP/1.0\r\n{head}\r\ncontent-length: {length}\r\n\r\n{body}");
        exchange(&self.http, text.as_bytes()).await
    }
}

/// Returns the body of a successful response, and nothing for an item that does not exist.
async fn exchange(address: &str, request: &[u8]) -> Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(request).await?;
    let mut page = String::new();
    stream.read_to_string(&mut page).await?;

    let (head, body) = page.split_once("\r\n\r\n").ok_or("no response")?;
    match &head[9..12] {
        "200" | "202" | "204" => Ok(body.into()),
        // Only the leader of the cluster manager takes calls.
        "307" => {
            let (_, location) = head.split_once("//").ok_or("no location")?;
            Box::pin(exchange(location.split(['/', '\r']).next().unwrap(), request)).await
        }
        "404" if request.starts_with(b"GET") => Ok(String::new()),
        status => Err(format!("{status}: {body}").into()),
    }
}
