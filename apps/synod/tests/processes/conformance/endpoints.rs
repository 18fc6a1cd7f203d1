//! The protocols of every service, and the requests with which each answers the questions.

use super::exchange::Wire;
use super::node::MAX_CONNECTIONS;

/// One protocol of one service. [`Wire`] describes the notation of its requests.
pub(super) struct Endpoint {
    pub(super) service: &'static str,
    /// The service's name in permissions.
    pub(super) row: &'static str,
    pub(super) wire: Wire,
    pub(super) callers: Callers,
    /// [`SHARED`], or names of the service's own ports.
    pub(super) ports: &'static [&'static str],
    /// The reference's words for a request, the prefix that it needs, and the request.
    pub(super) requests: &'static [(&'static str, &'static str, &'static str)],
    /// Requests that stay open and would reveal a later secret, and the text that confirms each.
    pub(super) streams: &'static [(&'static str, &'static str)],
    /// Requests that are too long or decode to too much, and the text that refuses each.
    pub(super) oversized: &'static [(&'static str, &'static str)],
    /// A request with a large response, if the service has one.
    pub(super) large: Option<&'static str>,
    pub(super) max_connections: usize,
}

/// The connections beyond its limit at which the etcd API serves short calls.
const ETCD_RESERVE: usize = 64;

/// The callers for which a port exists.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Callers {
    Users,
    /// Holders of a node's certificate, which send requests such as this one.
    Nodes(&'static str),
    /// The executors of an agent's tasks.
    Executors,
    /// Holders of a route, which has the key to the answer.
    Routes,
}

/// The ports of every node, which serve each other's protocols.
pub(super) const SHARED: &[&str] = &["client", "http", "peer"];

/// The start of a successful HTTP response.
pub(super) const OK: &str = "HTTP/1.1 20";
const TOO_LONG: &str = "HTTP/1.1 413";
const TOO_DENSE: &str = "too many elements";

const fn endpoint(service: &'static str, wire: Wire) -> Endpoint {
    Endpoint {
        service,
        row: service,
        wire,
        callers: Callers::Users,
        ports: SHARED,
        requests: &[],
        streams: &[],
        oversized: &[],
        large: None,
        max_connections: MAX_CONNECTIONS,
    }
}

pub(super) const KV_OVER_HTTP: Endpoint = Endpoint {
    requests: &[("get", "a/", "GET /kv/a/k"), ("put", "a/", "PUT /kv/a/k v")],
    streams: &[("GET /kv?prefix=a/&watch", "watching")],
    oversized: &[("PUT /kv/a/k <long>", TOO_LONG)],
    large: Some("GET /kv/a/large"),
    ..endpoint("kv", Wire::Http)
};

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        requests: &[("get", "a/", "get a/k"), ("put", "a/", "put a/k")],
        streams: &[("watch a/", "Begun")],
        oversized: &[
            ("put <long>", "Goodbye"),
            ("dense-write", TOO_DENSE),
            ("dense-read", TOO_DENSE),
        ],
        large: Some("get a/large"),
        ..endpoint("kv", Wire::Native)
    },
    KV_OVER_HTTP,
    Endpoint {
        row: "kv",
        requests: &[("range", "a/", "get a/k"), ("put", "a/", "put a/k")],
        streams: &[("watch a/k", "created: true, canceled: false"), ("snapshot", "blob")],
        oversized: &[
            ("put <long>", "larger than max"),
            ("log-in <long>", "vs. 16384"),
            ("dense", "too many operations"),
        ],
        large: Some("get a/large"),
        max_connections: MAX_CONNECTIONS + ETCD_RESERVE,
        ..endpoint("etcd", Wire::Grpc)
    },
    Endpoint {
        row: "kv",
        // The keys are `a/k` and `a/large`.
        requests: &[
            ("range", "a/", r#"POST /v3/kv/range {"key":"YS9r"}"#),
            ("put", "a/", r#"POST /v3/kv/put {"key":"YS9r"}"#),
        ],
        streams: &[(r#"POST /v3/watch {"create_request":{"key":"YS9r"}}"#, r#""created":true}"#)],
        oversized: &[
            (r#"POST /v3/kv/put {"key":"<long>"}"#, "larger than max"),
            (r#"POST /v3/kv/txn {"success":<dense>}"#, TOO_DENSE),
            (r#"POST /v3/auth/authenticate {"name":<dense>}"#, "larger than max"),
        ],
        large: Some(r#"POST /v3/kv/range {"key":"YS9sYXJnZQ=="}"#),
        max_connections: MAX_CONNECTIONS + ETCD_RESERVE,
        ..endpoint("etcd", Wire::Http)
    },
    Endpoint {
        requests: &[
            ("size", "", "POST /queue/size"),
            ("take", "", r#"POST /queue/take {"silence_ms":600000,"wait_ms":0}"#),
            ("size", "mail", "POST /queue/named/mail/status"),
            ("take", "mail", r#"POST /queue/named/mail/take {"silence_ms":600000,"wait_ms":0}"#),
        ],
        streams: &[(r#"POST /queue/take {"silence_ms":600000,"wait_ms":60000}"#, "")],
        oversized: &[
            ("POST /queue/push <long>", TOO_LONG),
            ("POST /queue/named/mail/push <long>", TOO_LONG),
        ],
        ..endpoint("queue", Wire::Http)
    },
    Endpoint {
        requests: &[
            ("scan", "default/b/", "GET /store/keys/default?prefix=b/"),
            ("put", "default/b/", "PUT /store/keys/default/b/k v"),
            ("change keyspaces", "", r#"POST /store/keyspaces {"name":"k","n":1}"#),
        ],
        oversized: &[("POST /store/v2/calls <long>", TOO_LONG)],
        large: Some("GET /store/keys/default/a/large"),
        ..endpoint("store", Wire::Http)
    },
    Endpoint {
        requests: &[
            ("list", "/a/", "list /a"),
            ("read", "/a/", "read 1"),
            ("all changes", "/a/", "mkdir /a/d"),
            ("all changes", "", "push"),
        ],
        streams: &[("poll list /a", "Ok(")],
        oversized: &[("dense", "closed")],
        large: Some("read 500000"),
        max_connections: 1_024,
        ..endpoint("fs", Wire::Files)
    },
    Endpoint {
        ports: &["disk"],
        requests: &[("read", "/a/", "read 1"), ("all changes", "", "push")],
        streams: &[("poll read 1", "Ok(")],
        oversized: &[("dense", "closed")],
        large: Some("read 500000"),
        max_connections: 1_024,
        ..endpoint("fs", Wire::Files)
    },
    Endpoint {
        row: "cluster",
        ports: &["disk"],
        requests: &[("`/metrics`", "", "GET /metrics")],
        oversized: &[("GET /<long>", "HTTP/1.1 4")],
        max_connections: 1_024,
        ..endpoint("fs", Wire::Http)
    },
    Endpoint {
        row: "backup",
        // The body closes view 1.
        requests: &[("take backups", "", "POST /fs/backup \x01\x02")],
        oversized: &[("POST /fs/backup <long>", TOO_LONG)],
        ..endpoint("fs", Wire::Http)
    },
    Endpoint {
        requests: &[
            ("list", "/a/", "GET /webhdfs/v1/a?op=LISTSTATUS"),
            ("all changes", "/a/", "PUT /webhdfs/v1/a/d?op=MKDIRS"),
        ],
        streams: &[("GET /webhdfs/v1/a/large?op=OPEN&data=true", OK)],
        large: Some("GET /webhdfs/v1/a/large?op=OPEN&data=true&length=500000"),
        ..endpoint("fs", Wire::Http)
    },
    Endpoint {
        requests: &[("list", "/a/", r#"POST /fs/console {"trash":{"path":"/a"}}"#)],
        oversized: &[("POST /fs/console <long>", TOO_LONG)],
        ..endpoint("fs", Wire::Http)
    },
    Endpoint {
        row: "fs",
        ports: &["client"],
        requests: &[
            ("read", "/a/box/", "GET /box/half"),
            ("list", "/a/box/", "GET /box"),
            ("all changes", "/a/box/", "PUT /box/k v"),
        ],
        streams: &[("GET /box/large", OK)],
        oversized: &[("PUT /box?cors= <long>", "HTTP/1.1 4")],
        large: Some("GET /box/half"),
        ..endpoint("s3", Wire::S3)
    },
    Endpoint {
        requests: &[
            ("lists", "", "GET /tasks/overview"),
            ("addresses", "box-", "GET /tasks/addresses?name=box-web"),
            ("scale", "box-", r#"POST /tasks/scale {"name":"box-web","instances":1}"#),
            ("exec", "box-", "POST /tasks/exec?task=box-web"),
            ("Mesos APIs", "", r#"POST /api/v1 {"type":"GET_HEALTH"}"#),
        ],
        streams: &[
            (r#"POST /api/v1 {"type":"SUBSCRIBE"}"#, "SUBSCRIBED"),
            (
                r#"POST /api/v1/scheduler {"type":"SUBSCRIBE","subscribe":{"framework_info":{"user":"u","name":"f"}}}"#,
                "SUBSCRIBED",
            ),
            ("POST /tasks/link", "HTTP/1.1 101"),
            ("POST /tasks/exec?task=box-web", "HTTP/1.1 101"),
        ],
        oversized: &[("POST /api/v1 <long>", TOO_LONG), ("POST /api/v1 <dense>", TOO_DENSE)],
        ..endpoint("tasks", Wire::Http)
    },
    Endpoint {
        requests: &[
            ("lists", "", "POST /jobs/list"),
            ("cancel", "", r#"POST /jobs/cancel {"job":9}"#),
            (
                "resume another user's job",
                "",
                r#"POST /jobs/resume {"job":1,"run":0,"seal":<seal>}"#,
            ),
        ],
        oversized: &[
            ("POST /jobs/cancel <long>", TOO_LONG),
            ("POST /jobs/submit <dense>", "HTTP/1.1 400"),
        ],
        ..endpoint("jobs", Wire::Http)
    },
    Endpoint {
        callers: Callers::Executors,
        ports: &["executors"],
        oversized: &[
            ("POST /api/v1/executor <long>", TOO_LONG),
            ("POST /api/v1/executor <half-dense>", TOO_DENSE),
            ("POST /fetch <long>", TOO_LONG),
            (r#"POST /fetch {"uri":<half-dense>}"#, TOO_DENSE),
        ],
        max_connections: 64,
        ..endpoint("tasks", Wire::Http)
    },
    Endpoint {
        callers: Callers::Routes,
        ports: &["confirm"],
        oversized: &[("<long>", "closed")],
        ..endpoint("tasks", Wire::Confirm)
    },
    Endpoint {
        callers: Callers::Nodes("0"),
        ports: &["shuffle", "outside shuffle"],
        streams: &[("poll 0", "served")],
        oversized: &[("<long>", "closed")],
        large: Some("1"),
        max_connections: 256,
        ..endpoint("jobs", Wire::Shuffle)
    },
    Endpoint {
        ports: &["cluster", "plain"],
        requests: &[
            ("reads", "a/", "GET a/k"),
            ("writes", "a/", "SET a/k v"),
            ("`CONFIG SET` and the like", "", "SCRIPT FLUSH"),
        ],
        streams: &[("poll GET a/k", "served")],
        oversized: &[("*2000000", "invalid multibulk length"), ("*1\r\n$99999999", "-ERR")],
        large: Some("GET a/large"),
        ..endpoint("cache", Wire::Redis)
    },
    Endpoint {
        ports: &["client"],
        requests: &[
            ("reads", "a/", "GET a/k"),
            ("writes", "a/", "SET a/k v"),
            ("`CONFIG SET` and the like", "", "SCRIPT FLUSH"),
        ],
        streams: &[("poll GET a/k", "served")],
        oversized: &[("*2000000", "invalid multibulk length"), ("*1\r\n$99999999", "-ERR")],
        large: Some("GET a/large"),
        ..endpoint("redis", Wire::Redis)
    },
    Endpoint {
        ports: &["sentinel"],
        // Discovery needs a login, but no permission.
        requests: &[("`CONFIG SET` and the like", "", "CLIENT LIST")],
        streams: &[("poll CLIENT LIST", "served")],
        oversized: &[("*2000000", "invalid multibulk length"), ("*1\r\n$99999999", "-ERR")],
        ..endpoint("redis", Wire::Redis)
    },
    Endpoint {
        ports: &["client"],
        requests: &[("reads", "/a/", "get /a/k"), ("writes", "/a/", "set /a/k v")],
        streams: &[("poll get /a/k", "served")],
        oversized: &[("set /a/k <long>", "closed")],
        large: Some("get /a/large"),
        ..endpoint("zookeeper", Wire::ZooKeeper)
    },
    Endpoint {
        requests: &[("export", "", "GET /zookeeper/export")],
        oversized: &[("POST /zookeeper/import <long>", TOO_LONG)],
        ..endpoint("zookeeper", Wire::Http)
    },
    Endpoint {
        requests: &[
            ("list users and roles", "", "POST /auth/list"),
            ("change them", "", r#"POST /auth/change {"grant":["other",[]]}"#),
        ],
        oversized: &[("POST /auth/change <long>", TOO_LONG)],
        ..endpoint("auth", Wire::Http)
    },
    Endpoint {
        requests: &[("`/metrics`", "", "GET /metrics"), ("`/machine`", "", "GET /machine")],
        oversized: &[("POST /console/session <dense>", "HTTP/1.1 4")],
        ..endpoint("cluster", Wire::Http)
    },
    Endpoint {
        requests: &[
            ("take backups", "", "GET /backup"),
            ("take backups", "", "GET /backup/settings"),
        ],
        ..endpoint("backup", Wire::Http)
    },
];
