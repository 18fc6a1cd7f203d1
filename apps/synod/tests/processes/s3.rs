//! The S3 API on real nodes. This file is the tests' client; `tests/s3/s3-clients` runs the usual ones.

mod access;
mod damage;
mod exposure;
mod facts;
mod objects;
mod privacy;
mod space;
mod tolerance;
mod visibility;

use std::time::SystemTime;

use ring::{digest, hmac};
use serde_json::Value;
use synod_net::http::{Client, Request, Timeouts};
use synod_tls::Connector;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::cluster::{Cluster, TIMEOUT, until};

/// For a node's file.
pub(crate) const KEYS: &str = "s3.access_key = 'test'\ns3.secret_key = 'test-secret'\n";

/// An access key and its secret.
#[derive(Clone)]
pub(crate) struct Keys(String, String);

impl Keys {
    /// Reads the output of `users key`.
    pub(crate) fn parse(output: &str) -> Self {
        let mut values = output.lines().map(|line| line.split_once('=').unwrap().1.to_owned());
        Self(values.next().unwrap(), values.next().unwrap())
    }
}

/// Encodes `METHOD PATH BODY`. The path must be escaped, and its parameters sorted, each with a `=`.
pub(crate) fn sign(request: &str, headers: &[(&str, &str)], keys: Option<&Keys>) -> Vec<u8> {
    sign_for("us-east-1", request, headers, keys)
}

fn sign_for(region: &str, request: &str, headers: &[(&str, &str)], keys: Option<&Keys>) -> Vec<u8> {
    let mut words = request.splitn(3, ' ');
    let [method, target, body] = [(); 3].map(|()| words.next().unwrap_or_default());
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let time =
        humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(['-', ':'], "");
    let mut all = Vec::from([
        ("host", "127.0.0.1"),
        ("x-amz-content-sha256", "UNSIGNED-PAYLOAD"),
        ("x-amz-date", &time),
    ]);
    all.retain(|(name, _)| headers.iter().all(|(other, _)| other != name));
    all.extend(headers);
    all.sort_unstable();

    let lines: String = all.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
    let mut head = format!("{method} {target} HTTP/1.1\r\n{}", lines.replace('\n', "\r\n"));
    if let Some(Keys(id, secret)) = keys {
        let names = Vec::from_iter(all.iter().map(|(name, _)| *name)).join(";");
        let payload = all.iter().find(|(name, _)| *name == "x-amz-content-sha256").unwrap().1;
        let canonical = format!("{method}\n{path}\n{query}\n{lines}\n{names}\n{payload}");
        let time = all.iter().find(|(name, _)| *name == "x-amz-date").unwrap().1;
        let scope = format!("{}/{region}/s3/aws4_request", &time[..8]);
        let hash = hex::encode(digest::digest(&digest::SHA256, canonical.as_bytes()).as_ref());
        let statement = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{hash}");
        let mac = |key: Vec<u8>, text: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
        };
        let signature = hex::encode(
            scope.split('/').chain([&*statement]).fold(format!("AWS4{secret}").into(), mac),
        );
        head += &format!(
            "authorization: AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}\r\n"
        );
    }
    format!("{head}content-length: {}\r\n\r\n{body}", body.len()).into()
}

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    head: String,
    pub(crate) body: String,
}

impl Response {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.head
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
            .unwrap_or_default()
    }

    /// The code of an error.
    fn code(&self) -> &str {
        elements(&self.body, "Code").first().unwrap_or(&"")
    }
}

/// The texts of all elements with this name.
pub(crate) fn elements<'a>(xml: &'a str, name: &str) -> Vec<&'a str> {
    xml.split(&format!("<{name}>")).skip(1).map(|rest| rest.split('<').next().unwrap()).collect()
}

/// A client of one node.
#[derive(Clone)]
pub(crate) struct S3 {
    pub(crate) address: String,
    connector: Connector,
    keys: Option<Keys>,
}

impl S3 {
    /// A client with the [`KEYS`], for the node with this HTTP address.
    pub(crate) async fn at(http: &str) -> Self {
        let (connector, keys) =
            (Connector::current(), Some(Keys("test".into(), "test-secret".into())));
        let client = Client::new(connector.clone(), Timeouts::new(TIMEOUT, TIMEOUT));
        let address = until("the port is open", async || {
            let members = client
                .send(http, &Request::get("/members"))
                .await
                .ok()?
                .bytes(1 << 20)
                .await
                .ok()?;
            let members: Vec<Value> = serde_json::from_slice(&members).ok()?;
            let mut ports =
                members.iter().filter_map(|member| member["ports"].as_array()).flatten();
            ports.find(|port| port["name"] == "s3 client")?["address"].as_str().map(str::to_owned)
        });
        Self { address: address.await, connector, keys }
    }

    async fn exchange(&self, request: &[u8]) -> Response {
        let mut stream = self.connector.connect(&self.address).await.unwrap();
        stream.write_all(request).await.unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap().into());
        }
        let mut response =
            Response { status: head[9..12].parse().unwrap(), head, body: String::new() };
        let length = response
            .header("content-length")
            .parse()
            .ok()
            .filter(|_| !request.starts_with(b"HEAD"));
        stream.take(length.unwrap_or(0)).read_to_string(&mut response.body).await.unwrap();
        response
    }

    pub(crate) async fn send(&self, request: &str, headers: &[(&str, &str)]) -> Response {
        self.exchange(&sign(request, headers, self.keys.as_ref())).await
    }

    async fn done(&self, request: &str) -> Response {
        let response = self.send(request, &[]).await;
        assert!(response.status < 300, "{request:.100}: {response:?}");
        response
    }

    /// Like `done`, and repeats the request while the server is unavailable.
    pub(crate) async fn eventually(&self, request: &str) -> Response {
        let attempt =
            async || Some(self.send(request, &[]).await).filter(|response| response.status < 500);
        let response = until(&format!("{request:.100} is answered"), attempt).await;
        assert!(response.status < 300, "{request:.100}: {response:?}");
        response
    }
}

fn settings(more: &str) -> String {
    let services = if more.contains("services =") { "" } else { "services = ['kv', 'fs', 's3']\n" };
    format!("{services}s3.listen = '127.0.0.1:0'\ns3.buckets = ['box']\n{KEYS}{more}")
}

/// A cluster with the bucket `box`, once it takes writes.
async fn start(nodes: usize, more: &str) -> (Cluster, S3) {
    let cluster = Cluster::start_with(nodes, &settings(more)).await;
    let s3 = S3::at(&cluster.https[0]).await;
    s3.eventually("PUT /box/first 1").await;
    s3.done("DELETE /box/first").await;
    (cluster, s3)
}
