//! Well-formed requests with extreme arguments, through the front ends of a real node. The tests
//! `extremes` of the services cover their states far faster.

use std::cell::RefCell;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use synod_extremes::{Extremes, Grammar};

use crate::cluster::Cluster;
use crate::s3::{KEYS, Keys, S3, elements, sign};

const SETTINGS: &str = "services = ['kv', 'etcd', 'queue', 'store', 'fs', 's3', 'tasks', 'redis']
redis.listen = '127.0.0.1:0'\ns3.listen = '127.0.0.1:0'";

/// A request that has no response by then is taken for one that waits, and is abandoned.
const SILENCE: Duration = Duration::from_millis(200);

fn grammar(path: &str) -> Grammar {
    Grammar::new(
        fs::read_to_string(format!("{}/{path}", env!("CARGO_MANIFEST_DIR"))).unwrap().leak(),
    )
}

/// Returns the start of the response.
fn send(address: &str, request: &[u8], extremes: &mut Extremes) -> String {
    extremes.sending(&String::from_utf8_lossy(request).lines().next());
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(SILENCE)).unwrap();
    let mut response = vec![0; 4_096];
    let length = stream.write_all(request).and_then(|()| stream.read(&mut response)).unwrap_or(0);
    let response = String::from_utf8_lossy(&response[..length]).into_owned();
    extremes.received(&(response.lines().next(), response.split("\r\n\r\n").nth(1)));
    response
}

/// Encodes the words `METHOD TARGET [NAME:VALUE]... [=BODY]`.
fn http(words: &[String], upload: &str, keys: Option<&Keys>) -> Vec<u8> {
    let (path, query) = words[1].split_once('?').unwrap_or((&words[1], ""));
    // A signature covers the parameters in sorted order.
    let mut parameters = Vec::from_iter(query.split(';').filter(|part| !part.is_empty()));
    parameters.sort_by_key(|part| part.split('=').next());
    let query = parameters.join("&").replace("UPLOAD", upload);

    let body = words[2..].iter().find_map(|word| word.strip_prefix('=')).unwrap_or_default();
    let body = body.replace('‹', "<").replace('›', ">");
    let headers = words[2..].iter().filter(|word| !word.starts_with('='));
    let mut headers = Vec::from_iter(headers.filter_map(|word| word.split_once(':')));
    headers.extend(body.starts_with('{').then_some(("content-type", "application/json")));
    sign(&format!("{} {path}?{query} {}", words[0], body.replace('·', " ")), &headers, keys)
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn no_request_makes_a_node_panic() {
    let mut cluster = Cluster::start_with(1, &format!("{SETTINGS}\n{KEYS}")).await;
    let s3 = S3::at(&cluster.https[0]).await.address;
    let (redis, _) = crate::redis::locate(&cluster, 1).await;
    let keys = Keys::parse("id=test\nsecret=test-secret");
    let requests = grammar("tests/processes/extremes.txt");
    let commands = grammar("../../services/redis/durable/src/tests/commands.txt");
    let upload = RefCell::new(String::from("1"));

    synod_extremes::run(20, &["a"], |extremes| {
        for _ in 0..250 {
            let words = requests.expand(extremes.pick(requests.templates()), extremes);
            let (address, keys) = match &*words[0] {
                "s3" => (&s3, Some(&keys)),
                "etcd" => (&cluster.clients[0], None),
                _ => (&cluster.https[0], None),
            };
            let request = http(&words[1..], &upload.borrow(), keys);
            if let Some(id) = elements(&send(address, &request, extremes), "UploadId").first() {
                upload.replace((*id).to_owned());
            }

            let mut pipeline = Vec::new();
            for _ in 0..2 {
                let words = commands.expand(extremes.pick(commands.templates()), extremes);
                synod_redis_client::encode(&mut pipeline, &words);
            }
            send(&redis, &pipeline, extremes);
        }
    });

    let log = cluster.log(1);
    let panics = Vec::from_iter(log.lines().filter(|line| line.contains("panicked")));
    assert!(panics.is_empty() && !cluster.has_ended(1), "{panics:#?}");
}
