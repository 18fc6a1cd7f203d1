//! The key-value store over HTTP.

use rustix::process::Signal;
use serde_json::{Value, json};
use synod_engines::EngineName;
use synod_tls::{Connector, Stream};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;

use crate::cluster::{Cluster, TIMEOUT, steady, until};
use crate::verbs::{expect, objects};

/// A response whose body is not read yet.
pub(crate) struct Reply {
    pub(crate) code: u16,
    head: String,
    body: BufReader<Stream>,
}

impl Reply {
    /// Sends `METHOD PATH`. HTTP/1.0 keeps chunk lengths out of a streamed body.
    pub(crate) async fn open(
        connector: &Connector,
        address: &str,
        request: &str,
        headers: &str,
        body: &[u8],
    ) -> Self {
        let length = body.len();
        let head =
            format!("{request} HTTP/1.0\r\nhost: {address}\r\n{headers}content-length: {length}");
        let mut stream = connector.connect(address).await.unwrap();
        stream.write_all(&[head.as_bytes(), b"\r\n\r\n", body].concat()).await.unwrap();
        let (mut head, mut body) = (String::new(), BufReader::new(stream));
        while body.read_line(&mut head).await.unwrap() > 2 {}
        Self { code: head[9..12].parse().unwrap(), head, body }
    }

    fn header(&self, name: &str) -> &str {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap()
    }

    async fn bytes(mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.body.read_to_end(&mut bytes).await.unwrap();
        bytes
    }

    pub(crate) async fn text(self) -> String {
        String::from_utf8(self.bytes().await).unwrap()
    }

    async fn json(self) -> Value {
        serde_json::from_slice(&self.bytes().await).unwrap()
    }

    /// The next line of a watch that has this field.
    pub(crate) async fn line_with(&mut self, field: &str) -> Value {
        let find = async {
            loop {
                let mut line = String::new();
                self.body.read_line(&mut line).await.unwrap();
                let line: Value = serde_json::from_str(&line).expect(field);
                if line.get(field).is_some() {
                    return line;
                }
            }
        };
        timeout(TIMEOUT, find).await.unwrap()
    }
}

/// The HTTP address of a node.
struct Node(String);

impl Node {
    fn of(cluster: &Cluster, node: usize) -> Self {
        Self(cluster.https[node - 1].clone())
    }

    async fn send(&self, request: &str, header: &str, body: &[u8]) -> Reply {
        let headers = if header.is_empty() { String::new() } else { format!("{header}\r\n") };
        Reply::open(&Connector::default(), &self.0, request, &headers, body).await
    }

    async fn get(&self, path: &str) -> Reply {
        self.send(&format!("GET {path}"), "", b"").await
    }

    async fn put(&self, key: &str, value: &[u8]) -> u64 {
        let reply = self.send(&format!("PUT /kv/{key}"), "", value).await.json().await;
        reply["revision"].as_u64().unwrap_or_else(|| panic!("{reply}"))
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_edit_keeps_the_lease_and_a_read_shows_it() {
    let cluster = Cluster::start(1).await;
    let node = Node::of(&cluster, 1);
    let put = objects(&cluster, "kv put k a --ttl 1h", 0).remove(0);
    for tag in [put["revision"].to_string(), "*".into()] {
        assert_eq!(node.send("PUT /kv/k", &format!("if-match: {tag}"), b"b").await.code, 200);
        assert_eq!(node.get("/kv/k").await.header("synod-lease"), put["lease"]);
    }

    let get = || objects(&cluster, "kv get k", 0).remove(0);
    let by_revision = format!("kv cas k c --revision {}", get()["mod_revision"]);
    for edit in [by_revision.as_str(), "kv cas k d --expect c", "kv append k e"] {
        expect(&cluster, edit, 0);
        assert_eq!(get()["lease"], put["lease"], "{edit}");
    }
    assert_eq!(objects(&cluster, &by_revision, 1)[0]["mod_revision"], get()["mod_revision"]);
    expect(&cluster, "kv cas absent v --revision 0", 1);

    node.put("k", b"permanent").await;
    assert_eq!(get().get("lease"), None);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn keys_are_written_read_swapped_and_deleted() {
    let cluster = Cluster::start(1).await;
    let node = Node::of(&cluster, 1);
    let revision = node.put("a/b+%20%ff", b"<script>\xff\0").await;
    let entry = cluster.kv(TIMEOUT).await.get(&b"a/b+ \xff"[..]).await.unwrap().unwrap();
    assert_eq!((&entry.value[..], entry.mod_revision), (&b"<script>\xff\0"[..], revision));
    let reply = node.get("/kv?key=a/b%2B+%ff").await;
    assert_eq!(reply.header("etag"), format!("\"{revision}\""));
    assert_eq!(reply.header("content-type"), "application/octet-stream");
    assert_eq!(reply.header("x-content-type-options"), "nosniff");
    assert_eq!(reply.bytes().await, entry.value);

    // The revisions of `k` are 2, 3 and 4.
    for (request, header, code) in [
        ("GET /kv/k", "", 404),
        ("PUT /kv/k", "if-match: *", 412),
        ("PUT /kv/k", "if-match: \"0\"", 412),
        ("PUT /kv/k", "if-none-match: *", 200),
        ("PUT /kv/k", "if-none-match: *", 412),
        ("PUT /kv/k", "if-match: \"2\"", 200),
        ("PUT /kv/k", "if-match: \"2\"", 412),
        ("PUT /kv/k", "if-match: 3", 200),
        ("PUT /kv/k", "if-none-match: \"4\"", 412),
        ("PUT /kv/k", "origin: http://elsewhere.example", 403),
        ("GET /kv/k", "if-none-match: \"4\"", 304),
        ("GET /kv/k?stale", "if-none-match: \"3\"", 200),
        ("GET /kv/k", "if-match: \"3\"", 412),
        ("DELETE /kv/k", "if-match: \"3\"", 412),
        ("DELETE /kv/k", "if-match: \"4\"", 200),
        ("DELETE /kv/k", "", 404),
    ] {
        assert_eq!(node.send(request, header, b"").await.code, code, "{request} {header}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn invalid_requests_are_refused_by_name_and_change_nothing() {
    let cluster = Cluster::start(1).await;
    let node = Node::of(&cluster, 1);
    let revision = node.put("largest", &vec![7; 1 << 20]).await;
    assert_eq!(node.send("PUT /kv/k", "", &vec![7; (1 << 20) + 1]).await.code, 413);
    let long_key = format!("PUT /kv/{}", "k".repeat(4097));
    for (request, header, code, words) in [
        ("PUT /kv/k?ttl=5", "", 400, "\"ttl\" is not a parameter"),
        ("GET /kv/k?prefix=a", "", 400, "\"prefix\" is not a parameter"),
        ("GET /kv?count&limit=1", "", 400, "\"limit\" is not a parameter"),
        ("GET /kv?rev=1", "", 400, "\"rev\" is not a parameter"),
        ("GET /kv?limit=1001", "", 400, "limit must be from 1 to 1000"),
        ("GET /kv?cursor=6", "", 400, "cursor must be"),
        ("GET /kv?prefix=a&prefix=b", "", 400, "given twice"),
        ("GET /kv?separator=", "", 400, "not an empty one"),
        ("GET /kv?separator=/&contains=a", "", 400, "either separator or contains"),
        ("GET /kv?leases&locks", "", 400, "\"locks\" is not a parameter"),
        ("GET /kv?lease=x", "", 400, "lease must be"),
        ("DELETE /kv?prefix=l&lease=1", "", 400, "name a key"),
        ("DELETE /kv?lease=1", "", 404, "no such lease"),
        ("PUT /kv/k", "if-match: \"1\", \"2\"", 400, "if-match must be"),
        ("PUT /kv/", "", 400, "a key has 1 to 4096 bytes"),
        (&long_key, "", 400, "a key has 1 to 4096 bytes"),
        ("DELETE /kv/", "", 400, "name a key"),
        ("DELETE /kv?prefix=", "", 400, "name a key"),
        ("DELETE /kv?prefix=l", "if-match: 9", 400, "one key"),
        ("POST /kv/k", "", 405, "use GET, PUT or DELETE"),
    ] {
        let reply = node.send(request, header, b"").await;
        assert_eq!(reply.code, code, "{request}");
        let error = reply.json().await["error"].as_str().unwrap().to_owned();
        assert!(error.contains(words), "{request}: {error}");
    }
    assert_eq!(node.get("/kv?count").await.json().await, json!({"revision": revision, "count": 1}));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn ranges_are_paged_counted_and_deleted() {
    let cluster = Cluster::start(1).await;
    let node = Node::of(&cluster, 1);
    // A page ends at the longest possible key. Two values exceed the bytes of a page.
    let longest = format!("p/b{}", "b".repeat(4093));
    for (key, bytes) in [("o", 1), ("p/a", 600_000), (&longest, 600_000), ("p/%ff", 1), ("q", 1)] {
        node.put(key, &vec![b'v'; bytes]).await;
    }
    let expected = [json!("p/a"), json!(longest), json!({ "hex": "702fff" })];
    for (parameters, pages) in
        [("", 2), ("&limit=1", 3), ("&keys_only", 1), ("&keys_only&limit=2", 2)]
    {
        let (mut keys, mut cursors) = (Vec::new(), vec![String::new()]);
        loop {
            let path = format!("/kv/?prefix=p/{parameters}&cursor={}", cursors.last().unwrap());
            let page = node.get(&path).await.json().await;
            for entry in page["entries"].as_array().unwrap() {
                assert_eq!(entry["value"].is_null(), parameters.contains("keys_only"));
                keys.push(entry["key"].clone());
            }
            let Some(cursor) = page["cursor"].as_str() else { break };
            cursors.push(cursor.into());
        }
        assert_eq!((&keys[..], cursors.len()), (&expected[..], pages), "{parameters}");
    }
    for (range, count) in [("prefix=p/", 3), ("start=p&end=p/b", 1), ("start=z&end=a", 0), ("", 5)]
    {
        assert_eq!(node.get(&format!("/kv?count&{range}")).await.json().await["count"], count);
    }
    assert_eq!(node.send("DELETE /kv?prefix=p/", "", b"").await.json().await["deleted"], 3);
    assert_eq!(node.get("/kv?count").await.json().await["count"], 2);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn keys_are_listed_as_folders_and_searched_page_by_page() {
    let cluster = Cluster::start(1).await;
    let node = Node::of(&cluster, 1);
    for key in ["o/b", "p/", "p//b", "p/a", "p/a/b", "p/a/c/d", "p/a0", "q"] {
        node.put(key, b"v").await;
    }
    for (parameters, expected) in [
        ("separator=/", &["o/", "p/", "q"][..]),
        ("prefix=p/&separator=/", &["p/", "p//", "p/a", "p/a/", "p/a0"]),
        ("prefix=p/&contains=b", &["p//b", "p/a/b"]),
        ("prefix=p/&contains=p", &[]),
    ] {
        let (mut names, mut cursor) = (Vec::new(), Some(String::new()));
        while let Some(from) = cursor {
            let path = format!("/kv?{parameters}&limit=1&cursor={from}");
            let page = node.get(&path).await.json().await;
            names.extend(page["folders"].as_array().unwrap().iter().cloned());
            names.extend(page["entries"].as_array().unwrap().iter().map(|key| key["key"].clone()));
            cursor = page["cursor"].as_str().map(Into::into);
        }
        assert_eq!(names, expected, "{parameters}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_lock_is_listed_with_its_lease_and_ends_when_that_is_revoked() {
    let cluster = Cluster::start(1).await;
    let node = Node::of(&cluster, 1);
    let lock = cluster.kv(TIMEOUT).await.lock("jobs/night", TIMEOUT).await.unwrap();
    expect(&cluster, "kv put jobs/other v --ttl 1h", 0);
    let lease = format!("{:016x}", lock.lease().id());
    let key = str::from_utf8(lock.key()).unwrap();

    let holder = json!({ "key": key, "lease": lease, "create_revision": lock.revision() });
    let locks = json!([{ "name": "jobs/night", "count": 1, "queue": [holder] }]);
    assert_eq!(node.get("/kv?locks").await.json().await, json!({ "count": 1, "locks": locks }));
    assert_eq!(node.get("/kv?leases").await.json().await["count"], 2);
    assert_eq!(node.get(&format!("/kv?lease={lease}")).await.json().await["keys"], json!([key]));

    assert_eq!(node.send(&format!("DELETE /kv?lease={lease}"), "", b"").await.code, 200);
    assert_eq!(node.get("/kv?locks").await.json().await["count"], 0);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn any_node_serves_and_a_watch_resumes_at_another() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.ready().await;
    let [first, second] = [leader % 3 + 1, (leader + 1) % 3 + 1].map(|id| Node::of(&cluster, id));
    first.put("w/old", b"0").await;
    assert_eq!(second.get("/kv/w/old").await.text().await, "0");
    let mut watch = Node::of(&cluster, leader).get("/kv?prefix=w/&watch").await;
    first.put("other", b"1").await;
    let revision = first.put("w/a", b"1").await;
    let event = watch.line_with("event").await;
    assert_eq!((&event["event"], &event["key"]), (&json!("create"), &json!("w/a")));
    assert_eq!(watch.line_with("through").await["through"], revision);

    cluster.signal(leader, Signal::TERM);
    assert!(watch.line_with("error").await.to_string().contains("resume the watch"));
    cluster.ended(leader).await;
    cluster.led().await;
    second.put("w/a", b"2").await;
    assert_eq!(first.send("DELETE /kv/w/a", "", b"").await.code, 200);
    let mut watch = second.get(&format!("/kv/w/a?watch&prev&rev={}", revision + 1)).await;
    for (kind, prev) in [("change", "1"), ("delete", "2")] {
        let event = watch.line_with("event").await;
        assert_eq!((&event["event"], &event["prev"]["value"]), (&json!(kind), &json!(prev)));
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_watch_from_a_compacted_revision_is_refused() {
    let cluster = Cluster::start(1).await;
    let node = Node::of(&cluster, 1);
    // The history keeps 64 MiB, and each event counts its old and its new value.
    for _ in 0..36 {
        node.put("k", &vec![7; 1 << 20]).await;
    }
    let reply = node.get("/kv/k?watch&rev=1").await;
    assert_eq!(reply.code, 410);
    assert!(reply.text().await.contains("compacted"));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn watches_leave_room_for_other_requests() {
    let cluster = Cluster::start_with(1, "[limits]\nmax_http_connections = 8\n").await;
    let node = Node::of(&cluster, 1);
    let watches = [node.get("/kv?watch").await, node.get("/kv?watch").await];
    assert_eq!(watches.each_ref().map(|watch| watch.code), [200, 200]);
    assert!(node.get("/kv?watch").await.text().await.contains("too many watches"));
    node.put("k", b"1").await;
    drop(watches);
    until("a watch fits again", async || (node.get("/kv?watch").await.code == 200).then_some(()))
        .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_write_without_a_majority_is_reported_as_unknown() {
    let mut cluster = Cluster::start_with(2, steady(EngineName::default())).await;
    let leader = cluster.ready().await;
    let node = Node::of(&cluster, leader);
    node.put("k", b"1").await;
    cluster.signal(3 - leader, Signal::STOP);
    let write = node.send("PUT /kv/k", "", b"2").await;
    assert_eq!(write.code, 504);
    assert!(write.text().await.contains("may or may not"));
    assert_eq!(node.get("/kv/k").await.code, 503);
}
