//! Encodes the requests of the endpoints.

use bytes::Bytes;
use synod_fs_client::Chunk;
use synod_fs_client::wire::{Push, Request};
use synod_fs_namespace::{self as fs, Access, Attribute, Change};
use synod_kv_core::message::{Action, Command, Op, Query, SessionId, Span, Txn};
use synod_kv_core::mvcc;
use synod_kv_core::wire::{Filter, Watch, write_command, write_query, write_read, write_watch};

use super::node::CHUNK_FILE;

/// Number of elements in a dense request. It is within every limit on length.
pub(super) const ELEMENTS: usize = 450_000;

/// Replaces `<long>` by 5 MiB of letters, `<dense>` by a JSON list of many small objects,
/// `<half-dense>` by one below 2 MiB, and `<seal>` by the checksums of a job.
pub(super) fn expand(request: &str) -> String {
    let list = |count| format!("[{}{{}}]", r#"{"":0},"#.repeat(count));
    if request.contains("<long>") {
        request.replace("<long>", &"A".repeat(5 << 20))
    } else if request.contains("<dense>") {
        request.replace("<dense>", &list(ELEMENTS))
    } else if request.contains("<half-dense>") {
        request.replace("<half-dense>", &list(ELEMENTS / 2))
    } else {
        request.replace("<seal>", &format!(r#"{{"header":{0:?},"whole":{0:?}}}"#, [0; 32]))
    }
}

/// The first word, and the rest.
pub(super) fn split(request: &str) -> (&str, &str) {
    request.split_once(' ').unwrap_or((request, ""))
}

pub(super) fn http(request: &str, token: Option<&str>) -> String {
    let (method, rest) = split(request);
    let (path, body) = split(rest);
    let mut head = format!("{method} {path} HTTP/1.1\r\nhost: 127.0.0.1\r\n");
    head.extend(token.map(|token| format!("authorization: Bearer {token}\r\n")));
    let upgrade = match path {
        "/tasks/link" => Some("synod-tasks/1"),
        _ if path.starts_with("/tasks/exec?") => Some("synod-exec/1"),
        synod_fs_client::wire::ROUTE => Some(synod_fs_client::wire::PROTOCOL),
        _ => None,
    };
    let headers = |name| format!("connection: upgrade\r\nupgrade: {name}\r\nsynod-hello: 1-1\r\n");
    head.extend(upgrade.map(headers));
    format!("{head}content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

/// Asks for a partition of the first map of job 0. Any other text is sent as it is.
pub(super) fn shuffle(request: &str) -> Vec<u8> {
    request
        .parse::<u8>()
        .map_or_else(|_| request.into(), |partition| vec![6, 0, partition, 0, 0, 0, 0])
}

/// The handshake with the login, and the request.
pub(super) fn zookeeper(request: &str, token: Option<&str>) -> (Vec<u8>, Vec<u8>) {
    use synod_zookeeper_core::{Handshake, Request};

    let (mut login, mut out) = (Vec::new(), Vec::new());
    Handshake { timeout_ms: 40_000, ..Handshake::default() }.write(&mut login);
    if let Some(token) = token {
        Request::Auth { scheme: "token", secret: token.as_bytes() }.write(-4, &mut login);
    }
    let (verb, rest) = split(request);
    let (path, data) = split(rest);
    match verb {
        "get" => Request::GetData { path, watch: false }.write(1, &mut out),
        _ => Request::SetData { path, data: Some(data.as_bytes()), version: -1 }.write(1, &mut out),
    }
    (login, out)
}

pub(super) fn files(request: &str, chunk: &Chunk) -> Request {
    let (path, change) = match split(request) {
        ("list", path) => {
            return Request::Query(fs::Query::Entries(path.parse().unwrap(), String::new()));
        }
        ("read", length) => {
            let read = Request::Read(chunk.handle, chunk.stamp, 0..length.parse().unwrap());
            return Request::Within(CHUNK_FILE.parse().unwrap(), synod_codec::to_vec(&read));
        }
        ("push", _) => {
            return Request::Push(Push {
                buffer: 1,
                length: 64 << 10,
                checksum: 0,
                onward: Vec::new(),
            });
        }
        ("mkdir", path) => (path, Change::MakeDirectory(Access::new("test", 0o755))),
        ("dense", _) => ("/a", Change::Set(vec![Attribute::Copies(1); 2 * ELEMENTS])),
        _ => unreachable!("{request}"),
    };
    // Request 1 of session 1. Permissions are checked before a repetition is recognised.
    let id = synod_codec::decode(&[1, 1]).unwrap();
    Request::Command(fs::Command::Change(id, path.parse().unwrap(), change))
}

pub(super) fn native(request: &str) -> Vec<u8> {
    let (verb, key) = split(request);
    let key = Bytes::from(key.to_owned());
    // The session does not exist, so a permitted write reaches the store and changes nothing.
    let write = |op| Command::Write { session: SessionId(0), number: 1, answered_below: 0, op };
    let mut out = Vec::new();
    match verb {
        "get" => write_query(1, &Query::Get { key }, &mut out),
        "put" => write_command(1, &write(Op::Put { key, value: "v".into() }), &mut out),
        "watch" => {
            let keys = Span::prefix(key);
            let watch = Watch { keys, from: None, seen: 0, filter: Filter::default(), prev: false };
            write_watch(1, &watch, &mut out);
        }
        "dense-write" => {
            let success = vec![Action::Delete { keys: Span::One(key), prev: false }; ELEMENTS];
            write_command(1, &write(Op::Txn(Txn { success, ..Txn::default() })), &mut out);
        }
        "dense-read" => {
            let delete = mvcc::Op::Delete(mvcc::Delete { keys: Span::One(key), prev: false });
            let txn = mvcc::Txn { success: vec![delete; ELEMENTS], ..mvcc::Txn::default() };
            write_read(1, &mvcc::Read::Txn(txn), None, &mut out);
        }
        _ => unreachable!("{verb}"),
    }
    out
}
