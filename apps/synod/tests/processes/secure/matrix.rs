//! Every kind of request of every service: without any right, with all rights but one that it needs, and with just
//! those that it needs.

use std::fmt::Display;

use bytes::Bytes;
use serde_json::{Value, json};
use synod_client::{
    Action, Compare, Expect, KvClient, Reads, Relation, Span, Target, Txn, WatchOptions,
};
use synod_error::{ErrorMessage, message};
use synod_fs_client::{Attribute, Change, Client, Layout, Path};
use synod_tls::Connector;
use tokio::time::timeout;

use super::{MINUTE, Secure};
use crate::cluster::until;
use crate::kv_http::Reply;

/// A request, and the rights that it needs: `KIND SERVICE [PREFIX]`, with commas between them. After `=>` stands what
/// the service itself answers, where that is no success.
const ROWS: &[(&str, &str)] = &[
    ("kv put", "write kv a/"),
    ("kv append", "write kv a/"),
    ("kv get", "read kv a/"),
    ("kv stale", "read kv a/"),
    ("kv range", "read kv a/"),
    ("kv range-to-the-end", "read kv"),
    ("kv cas", "read kv a/, write kv a/"),
    ("kv delete", "write kv a/"),
    ("kv txn", "read kv compared/, write kv put/, read kv got/, write kv deleted/"),
    ("kv txn-put-prev", "write kv a/, read kv a/"),
    ("kv txn-delete-prev", "write kv a/, read kv a/"),
    ("kv changes", "watch kv a/"),
    ("kv watch", "watch kv a/"),
    ("kv status", ""),
    ("PUT /kv/a/k v", "write kv a/"),
    ("GET /kv/a/k", "read kv a/"),
    ("GET /kv?key=a/k&stale", "read kv a/"),
    ("GET /kv?prefix=a/", "read kv a/"),
    ("GET /kv/?prefix=a/&keys_only", "read kv a/"),
    ("GET /kv?prefix=a/&count", "read kv a/"),
    ("GET /kv?prefix=a/&separator=/", "read kv a/"),
    ("GET /kv?start=a/", "read kv"),
    ("kv http-watch", "watch kv a/"),
    ("kv http-cas", "read kv a/, write kv a/"),
    ("DELETE /kv/a/k", "write kv a/"),
    ("DELETE /kv?prefix=a/", "write kv a/, read kv a/"),
    ("synod members priority 1 2", "admin cluster"),
    ("synod members list", ""),
    ("GET /status", ""),
    ("GET /members", ""),
    ("GET /health/services", ""),
    ("GET /console/nodes/1", ""),
    ("GET /console/nodes/1/ports", ""),
    ("GET /console/doctor", ""),
    ("GET /health/connections", "admin cluster"),
    ("POST /health/replicas", "admin cluster"),
    ("synod members drain 1 --cancel", "admin cluster"),
    ("GET /metrics", "read cluster"),
    ("GET /machine", "admin cluster"),
    ("synod backup all.backup", "admin backup"),
    ("GET /backup/settings", "admin backup"),
    ("POST /fs/backup => 400", "admin backup"),
    ("POST /auth/me", ""),
    ("POST /auth/list", "read auth"),
    (r#"POST /auth/app-login "none" => 400"#, "admin auth"),
    (r#"POST /auth/secret "token""#, "admin auth"),
    (r#"POST /auth/change {"grant":["other",[]]}"#, "admin auth"),
    (r#"POST /queue/push {"work":"w"}"#, "write queue"),
    (r#"POST /queue/take {"silence_ms":60000}"#, "write queue"),
    (r#"POST /queue/working {"attempt":1}"#, "write queue"),
    (r#"POST /queue/done {"attempt":1}"#, "write queue"),
    ("POST /queue/size", "read queue"),
    ("POST /queue/named", "read queue mail"),
    ("POST /queue/named/mail/list", "read queue mail"),
    (r#"POST /queue/named/mail/push {"work":"w"}"#, "write queue mail"),
    (r#"POST /queue/named/mail/working {"attempt":1}"#, "write queue mail"),
    ("POST /queue/named/default/purge", "write queue"),
    ("PUT /store/keys/default/a/k v", "write store default/a/"),
    ("GET /store/keys/default/a/k", "read store default/a/"),
    ("GET /store/keys/default?prefix=a/", "read store default/a/"),
    ("GET /store/keys/default", "read store default/"),
    ("DELETE /store/keys/default/a/k", "write store default/a/"),
    ("GET /store/status", ""),
    ("GET /cache/status", ""),
    (r#"POST /store/keyspaces {"name":"k","n":1}"#, "admin store"),
    (r#"POST /store/keyspaces/drop {"name":"none"}"#, "admin store"),
    (r#"POST /store/keyspaces/expiring {"name":"e","n":1,"ttl_ms":1}"#, "admin store"),
    ("store put", "write store default/a/"),
    ("store get", "read store default/a/"),
    ("store scan", "read store default/a/"),
    ("store delete", "write store default/a/"),
    ("fs mkdir", "write fs /b/"),
    ("fs create", "write fs /a/"),
    ("fs write", "write fs /a/"),
    ("fs append", "write fs /a/"),
    ("fs read", "read fs /a/"),
    ("fs list", "read fs /a/"),
    ("fs usage", "read fs /a/"),
    ("fs set", "write fs /a/"),
    ("fs snapshot", "read fs /a/, write fs /b/"),
    ("fs rename", "read fs /a/, write fs /a/, write fs /b/"),
    ("fs delete", "write fs /b/"),
    ("fs trash", "read fs /b/"),
    ("fs undelete", "write fs /b/"),
    ("fs health", "read fs"),
    ("fs space", "read fs"),
    ("fs servers", ""),
    ("PUT /webhdfs/v1/w/d?op=MKDIRS", "write fs /w/"),
    ("PUT /webhdfs/v1/w/f?op=CREATE&data=true bytes", "write fs /w/"),
    ("POST /webhdfs/v1/w/f?op=APPEND&data=true bytes", "write fs /w/"),
    ("GET /webhdfs/v1/w/f?op=OPEN&data=true", "read fs /w/"),
    ("GET /webhdfs/v1/?op=GETSERVERDEFAULTS", ""),
    ("GET /webhdfs/v1/w?op=LISTSTATUS", "read fs /w/"),
    ("GET /webhdfs/v1/w?op=LISTSTATUS_BATCH", "read fs /w/"),
    ("GET /webhdfs/v1/w?op=GETCONTENTSUMMARY", "read fs /w/"),
    ("GET /webhdfs/v1/w/f?op=GETFILECHECKSUM&data=true", "read fs /w/"),
    ("GET /webhdfs/v1/w/f?op=GETFILEBLOCKLOCATIONS", "read fs /w/"),
    ("GET /webhdfs/v1/w/f?op=GET_BLOCK_LOCATIONS", "read fs /w/"),
    ("GET /webhdfs/v1/w/f?op=GETACLSTATUS", "read fs /w/"),
    ("GET /webhdfs/v1/w/f?op=CHECKACCESS", "read fs /w/"),
    ("GET /webhdfs/v1/w/f?op=GETFILESTATUS", "see fs /w/"),
    ("GET /webhdfs/v1/?op=GETHOMEDIRECTORY", ""),
    ("GET /webhdfs/v1/?op=GETTRASHROOT", ""),
    ("GET /webhdfs/v1/?op=GETDELEGATIONTOKEN", ""),
    ("PUT /webhdfs/v1/w/f?op=SETREPLICATION&replication=1", "write fs /w/"),
    ("PUT /webhdfs/v1/w/f?op=SETTIMES&accesstime=1", "write fs /w/"),
    ("PUT /webhdfs/v1/w/f?op=SETOWNER&owner=bo", "write fs /w/"),
    ("PUT /webhdfs/v1/w/f?op=SETPERMISSION&permission=600", "write fs /w/"),
    ("PUT /webhdfs/v1/w/f?op=SETACL&aclspec=user:bo:r--", "write fs /w/"),
    ("PUT /webhdfs/v1/w/f?op=MODIFYACLENTRIES&aclspec=user:bo:rw-", "write fs /w/"),
    ("PUT /webhdfs/v1/w/f?op=REMOVEACLENTRIES&aclspec=user:bo", "write fs /w/"),
    ("PUT /webhdfs/v1/w/f?op=REMOVEDEFAULTACL", "write fs /w/"),
    ("PUT /webhdfs/v1/w/f?op=REMOVEACL", "write fs /w/"),
    ("PUT /webhdfs/v1/w/f?op=SETXATTR&xattr.name=user.a&flag=CREATE", "write fs /w/"),
    ("GET /webhdfs/v1/w/f?op=GETXATTRS", "read fs /w/"),
    ("GET /webhdfs/v1/w/f?op=LISTXATTRS", "read fs /w/"),
    ("PUT /webhdfs/v1/w/f?op=REMOVEXATTR&xattr.name=user.a", "write fs /w/"),
    ("GET /webhdfs/v1/w?op=GETQUOTAUSAGE", "read fs /w/"),
    ("GET /webhdfs/v1/w/f?op=GETFILELINKSTATUS", "read fs /w/"),
    ("GET /webhdfs/v1/w?op=GETSTATUS", "read fs"),
    ("POST /webhdfs/v1/w/f?op=TRUNCATE&newlength=3", "write fs /w/"),
    ("PUT /webhdfs/v1/w/part?op=CREATE&data=true bytes", "write fs /w/"),
    ("POST /webhdfs/v1/w/f?op=CONCAT&sources=/w/part", "read fs /w/, write fs /w/"),
    ("PUT /webhdfs/v1/w?op=ALLOWSNAPSHOT", "write fs /w/"),
    ("PUT /webhdfs/v1/w?op=CREATESNAPSHOT&snapshotname=s", "read fs /w/, write fs /w/"),
    (
        "PUT /webhdfs/v1/w?op=RENAMESNAPSHOT&oldsnapshotname=s&snapshotname=t",
        "read fs /w/, write fs /w/",
    ),
    ("DELETE /webhdfs/v1/w?op=DELETESNAPSHOT&snapshotname=t", "write fs /w/"),
    ("PUT /webhdfs/v1/w?op=DISALLOWSNAPSHOT", "write fs /w/"),
    ("PUT /webhdfs/v1/w/f?op=RENAME&destination=/b/g", "read fs /w/, write fs /w/, write fs /b/"),
    ("DELETE /webhdfs/v1/w?op=DELETE&recursive=true", "write fs /w/"),
    ("fs stat", "see fs /b/"),
    ("fs purge", "write fs /w/"),
    (
        r#"POST /tasks/run {"name":"t","instances":0,"resources":{"cpus":1},"task":{"command":{"value":"true"}}}"#,
        "write tasks",
    ),
    ("GET /tasks/overview", "read tasks"),
    ("GET /tasks/addresses?name=t", "read tasks"),
    ("GET /tasks/explain?name=t", "read tasks"),
    ("GET /tasks/log?agent=none&container=1 => 502", "read tasks"),
    ("GET /tasks/times?agent=none&container=1 => 502", "read tasks"),
    (r#"POST /tasks/scale {"name":"t","instances":0}"#, "write tasks"),
    ("GET /tasks/watch?name=t", "read tasks"),
    (
        r#"POST /tasks/apply {"name":"t","dry_run":true,"resources":{"cpus":1},"task":{"command":{"value":"true"}}}"#,
        "write tasks",
    ),
    (r#"POST /tasks/rollback {"name":"none"} => 404"#, "write tasks"),
    (r#"POST /tasks/restart {"name":"none"} => 404"#, "write tasks"),
    ("GET /tasks/show?name=t", "read tasks"),
    ("POST /tasks/exec?task=t => 426", "admin tasks"),
    ("POST /tasks/link/exec?ticket=1 => 404", "write tasks"),
    (r#"POST /tasks/delete {"name":"none"} => 404"#, "write tasks"),
    ("GET /tasks/drain?name=node1", "read tasks"),
    (r#"POST /tasks/drain {"agent":"none"} => 404"#, "write tasks"),
    (r#"POST /tasks/undrain {"agent":"none"} => 404"#, "write tasks"),
    ("GET /tasks/secret?task=none => 410", "write tasks"),
    ("GET /tasks/login?task=none => 410", "write tasks"),
    ("POST /tasks/link => 426", "write tasks"),
    ("POST /tasks/files/declare {} => 400", "write tasks"),
    ("POST /tasks/files/piece/none => 400", "write tasks"),
    ("POST /tasks/files/download {} => 400", "write tasks"),
    ("POST /jobs/list", "read jobs"),
    ("POST /jobs/workers", "read jobs"),
    (r#"POST /jobs/status {"job":1}"#, "read jobs"),
    (r#"POST /jobs/logs {"job":1}"#, "read jobs"),
    (r#"POST /jobs/cancel {"job":1}"#, "write jobs"),
    ("POST /jobs/submit {} => 400", "write jobs"),
    (r#"POST /jobs/resume {"job":1,"run":0} => 400"#, "write jobs"),
    ("POST /jobs/link => 426", "write jobs"),
    ("GET /state", "read tasks"),
    ("GET /master/state", "read tasks"),
    ("GET /metrics/snapshot", "read tasks"),
    ("GET /version", "read tasks"),
    ("GET /redirect => 307", "read tasks"),
    ("GET /master/redirect => 307", "read tasks"),
    ("GET /health", "read tasks"),
    ("GET /slaves", "read tasks"),
    ("GET /tasks", "read tasks"),
    ("GET /frameworks", "read tasks"),
    ("GET /master/frameworks/", "read tasks"),
    ("GET /maintenance/schedule", "read tasks"),
    ("GET /maintenance/status", "read tasks"),
    ("POST /maintenance/schedule {}", "write tasks"),
    ("POST /machine/down [] => 400", "write tasks"),
    ("POST /master/machine/up [] => 400", "write tasks"),
    (r#"POST /api/v1 {"type":"GET_MAINTENANCE_STATUS"}"#, "write tasks"),
    (r#"POST /api/v1 {"type":"GET_MAINTENANCE_SCHEDULE"}"#, "write tasks"),
    (r#"POST /api/v1 {"type":"UPDATE_MAINTENANCE_SCHEDULE"} => 400"#, "write tasks"),
    (r#"POST /api/v1 {"type":"START_MAINTENANCE"} => 400"#, "write tasks"),
    (r#"POST /api/v1 {"type":"STOP_MAINTENANCE"} => 400"#, "write tasks"),
    (r#"POST /api/v1 {"type":"DRAIN_AGENT"} => 400"#, "write tasks"),
    (r#"POST /api/v1 {"type":"DEACTIVATE_AGENT"} => 400"#, "write tasks"),
    (r#"POST /api/v1 {"type":"REACTIVATE_AGENT"} => 400"#, "write tasks"),
    (r#"POST /api/v1 {"type":"GET_STATE"}"#, "write tasks"),
    (r#"POST /api/v1/operator {"type":"GET_HEALTH"}"#, "write tasks"),
    (r#"POST /api/v1/scheduler {"type":"REVIVE"} => 400"#, "write tasks"),
];

type Outcome = Result<(), ErrorMessage>;

fn outcome_of<T>(result: Result<T, impl Display>) -> Outcome {
    result.map(drop).map_err(ErrorMessage::new)
}

/// Ann's clients. They stay connected while her rights change.
struct Ann {
    connector: Connector,
    kv: KvClient,
    files: Client,
    store: synod_store_client::Client,
}

impl Ann {
    async fn of(secure: &Secure) -> Self {
        let (connector, https) = (secure.user("ann"), &secure.0.https);
        let clients = async {
            (Client::new(https, Default::default()), synod_store_client::Client::new(https))
        };
        let (files, store) = connector.clone().scope(clients).await;
        Self { kv: secure.kv(&connector).await, connector, files, store: store.within(MINUTE) }
    }

    async fn ask(&self, secure: &Secure, request: &str) -> Outcome {
        match request.split_once(' ').unwrap() {
            ("kv", "http-watch") => self.http(secure, "GET /kv?prefix=a/&watch", "").await,
            ("kv", "http-cas") => self.http(secure, "PUT /kv/a/k", "if-match: *\r\n").await,
            ("kv", what) => self.kv(what).await,
            ("fs", what) => outcome_of(self.fs(what).await),
            ("store", "put") => outcome_of(self.store.put("a/k", "v").await),
            ("store", "get") => outcome_of(self.store.get("a/k").await),
            ("store", "scan") => outcome_of(self.store.scan("a/", 0).await),
            ("store", _) => outcome_of(self.store.delete("a/k").await),
            ("synod", words) => {
                let ran = secure.with(&[("SYNOD_CERT", "certs/ann.pem")], words, "");
                if ran.code == Some(0) { Ok(()) } else { Err(ran.err.into()) }
            }
            (method, rest) => {
                let (rest, own) = rest.split_once(" => ").unwrap_or((rest, ""));
                let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
                match secure.http(&self.connector, &format!("{method} {path}"), body).await {
                    (200..300, _) if own.is_empty() => Ok(()),
                    (code, _) if own.parse() == Ok(code) => Ok(()),
                    (403, answer) => Err(answer.into()),
                    (code, _) => Err(message!("code {code}")),
                }
            }
        }
    }

    /// Sends a request with further headers, and does not wait for the end of a success.
    async fn http(&self, secure: &Secure, request: &str, headers: &str) -> Outcome {
        let reply = Reply::open(&self.connector, &secure.0.https[0], request, headers, b"").await;
        if reply.code == 200 { Ok(()) } else { Err(reply.text().await.into()) }
    }

    async fn kv(&self, what: &str) -> Outcome {
        let (kv, key, keys) = (&self.kv, || Bytes::from("a/k"), || Span::prefix("a/"));
        let only = |action| Txn { success: vec![action], ..Txn::default() };
        match what {
            "put" => outcome_of(kv.put(key(), "v").await),
            "append" => outcome_of(kv.append(key(), "v").await),
            "get" => outcome_of(kv.get(key()).await),
            "stale" => outcome_of(kv.with_reads(Reads::Stale).get(key()).await),
            "range" => outcome_of(kv.range("a/", Some("a0".into()), 9).await),
            "range-to-the-end" => outcome_of(kv.range("a/", None, 9).await),
            "cas" => outcome_of(kv.cas(key(), Expect::Absent, "v").await),
            "delete" => outcome_of(kv.delete(key()).await),
            "txn" => {
                let compare = Compare {
                    keys: Span::prefix("compared/"),
                    relation: Relation::Equal,
                    target: Target::Version(0),
                };
                let success =
                    vec![Action::Put { key: "put/k".into(), value: "v".into(), prev: false }];
                // This branch is not taken.
                let failure = vec![
                    Action::Get { keys: Span::prefix("got/"), limit: 9 },
                    Action::Delete { keys: Span::prefix("deleted/"), prev: false },
                ];
                outcome_of(kv.txn(Txn { compares: vec![compare], success, failure }).await)
            }
            "txn-put-prev" => outcome_of(
                kv.txn(only(Action::Put { key: key(), value: "v".into(), prev: true })).await,
            ),
            "txn-delete-prev" => {
                outcome_of(kv.txn(only(Action::Delete { keys: keys(), prev: true })).await)
            }
            "changes" => outcome_of(kv.changes(keys(), 0, 9).await),
            "watch" => outcome_of(kv.watch(WatchOptions::prefix("a/")).await),
            _ => outcome_of(kv.status().await),
        }
    }

    async fn fs(&self, what: &str) -> Result<(), synod_fs_client::Error> {
        let files = &self.files;
        let [a, file, b, copy, moved, w] =
            ["/a", "/a/f", "/b", "/b/copy", "/b/f", "/w"].map(|it| it.parse::<Path>().unwrap());
        match what {
            "mkdir" => files.make_directory(&b).await,
            "create" => files.create(&file, Layout::default()).await.map(drop),
            "write" => files.open(&file).await?.write(0, vec![7; 100_000]).await,
            "append" => {
                let log = "/a/log".parse()?;
                files.create(&log, Layout::default()).await?.append(&["first"]).await?;
                // Without the right to read, the client cannot check that the file holds records.
                files.open(&log).await?.append(&["second"]).await.map(drop)
            }
            "read" => {
                files.open(&file).await?.read(0..9).await.map(|bytes| assert_eq!(bytes, [7; 9]))
            }
            "list" => files.list(&a).await.map(drop),
            "usage" => files.usage(&a).await.map(drop),
            "set" => files.change(&file, Change::Set(vec![Attribute::Copies(1)])).await,
            "snapshot" => files.change(&file, Change::Snapshot(copy)).await,
            "rename" => files.change(&file, Change::Rename { to: moved, replace: false }).await,
            "delete" => files.change(&moved, Change::Delete { recursive: false }).await,
            "trash" => files.trash(&b).await.map(drop),
            "undelete" => files.change(&moved, Change::Undelete).await,
            "purge" => files.change(&w, Change::Purge).await,
            "stat" => files.status(&moved).await.map(drop),
            "health" => files.health().await.map(drop),
            "space" => files.disk_space(synod_engine::NodeId(1)).await.map(drop),
            _ => files.servers().await.map(drop),
        }
    }
}

/// A permission, and those that come closest to it. To `see`, either `read` or `write` will do.
fn permission(need: &str) -> (Value, Vec<Value>) {
    let mut words = need.split(' ');
    let [kind, service, prefix] = [(); 3].map(|()| words.next().unwrap_or_default());
    let of = |kind: &str, service: &str, prefix: &str| json!({ "kind": kind, "service": service, "prefix": prefix });
    let others = ["read", "write", "watch"]
        .into_iter()
        .filter(|it| *it != kind && (kind != "see" || *it == "watch"));
    // Grants that can never apply are refused.
    let others = others.filter(|other| match *other {
        _ if service == "backup" => false,
        "write" => !["cluster", "auth"].contains(&service),
        "watch" => ["kv", "*"].contains(&service),
        _ => true,
    });
    let root = if service == "fs" && prefix.is_empty() { "/" } else { "" };
    let deeper = of("admin", service, &format!("{root}{prefix}deeper/"));
    let near = others
        .map(|other| of(other, service, prefix))
        .chain(["kv", "store", "fs", "*"].contains(&service).then_some(deeper))
        .chain([of("admin", if service == "cluster" { "kv" } else { "cluster" }, "")]);
    (of(if kind == "see" { "read" } else { kind }, service, prefix), near.collect())
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn every_request_needs_its_rights_and_no_others() {
    let services = r#""kv", "queue", "store", "fs", "tasks", "jobs", "cache""#;
    let secure = Secure::start(1, services).await;
    secure.done("users add ann");
    assert_eq!(secure.done("tasks run --name first --cpus 0.1 --wait -- echo hello"), "hello\n");
    secure.done("store status --wait");
    until("files can be written", async || {
        (secure.with(&[], "fs put - /first", "1").code == Some(0)).then_some(())
    })
    .await;
    let (root, ann) = (secure.user("root"), Ann::of(&secure).await);
    secure.change(&root, json!({ "grant": ["tried", []] })).await;
    secure.change(&root, json!({ "grant_role": ["ann", "tried"] })).await;
    let with = async |mut permissions: Vec<Value>, request| {
        permissions.sort_by_key(Value::to_string);
        permissions.dedup();
        secure.change(&root, json!({ "grant": ["tried", permissions] })).await;
        let outcome = ann.ask(&secure, request).await;
        secure.change(&root, json!({ "revoke": ["tried", permissions] })).await;
        outcome
    };
    for (request, needs) in ROWS {
        let needs: Vec<&str> = needs.split(", ").filter(|need| !need.is_empty()).collect();
        if !needs.is_empty() {
            let denial = ann.ask(&secure, request).await.expect_err(request).to_string();
            assert!(denial.contains("permission denied: ann lacks"), "{request}: {denial}");
        }
        for lacking in &needs {
            let others =
                needs.iter().filter(|need| *need != lacking).map(|need| permission(need).0);
            let denial = with(others.chain(permission(lacking).1).collect(), request)
                .await
                .expect_err(request)
                .to_string();
            let [kind, service] = [0, 1].map(|place| lacking.split(' ').nth(place).unwrap());
            let named = denial.split_once("ann lacks ").map(|(_, named)| named).unwrap_or_default();
            let is_named =
                named.starts_with(&kind.replace("see", "read")) && named.contains(service);
            assert!(is_named, "{request} without {lacking}: {denial}");
        }
        let all = needs.iter().map(|need| permission(need).0);
        assert_eq!(with(all.collect(), request).await, Ok(()), "{request}");
        if let Some((method @ ("GET" | "PUT" | "POST" | "DELETE"), rest)) = request.split_once(' ')
        {
            let request = format!("{method} {}", rest.split(' ').next().unwrap());
            assert_eq!(secure.http(&secure.anonymous(), &request, "").await.0, 401, "{request}");
        }
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_watch_ends_when_its_right_is_taken_away_and_others_go_on() {
    let secure = Secure::start(3, r#""kv""#).await;
    for words in [
        "roles grant both watch kv a/",
        "roles grant both watch kv b/",
        "users add ann --role both",
    ] {
        secure.done(words);
    }
    let ann = secure.kv(&secure.user("ann")).await;
    let watch = async |prefix| {
        until("it watches", async || ann.watch(WatchOptions::prefix(prefix)).await.ok()).await.0
    };
    let (mut a, mut b) = (watch("a/").await, watch("b/").await);
    let connector = secure.user("ann");
    let mut over_http = until("it watches over HTTP", async || {
        let reply = Reply::open(&connector, &secure.0.https[0], "GET /kv?prefix=a/&watch", "", b"");
        Some(reply.await).filter(|reply| reply.code == 200)
    })
    .await;
    secure.done("kv put a/1 before");
    assert_eq!(a.next().await.unwrap().key(), "a/1");
    assert_eq!(over_http.line_with("event").await["value"], "before");
    secure.done("roles revoke both watch kv a/");
    let ended = timeout(MINUTE, a.next()).await.unwrap().unwrap_err();
    assert!(ended.to_string().contains("ann lacks watch on kv from \"a/\""), "{ended}");
    assert!(over_http.line_with("error").await.to_string().contains("ann lacks watch on kv"));
    secure.done("kv put b/1 after");
    assert_eq!(b.next().await.unwrap().key(), "b/1");
    secure.done("users remove ann");
    // A watch that is reconnecting at that moment gets the denial of a login instead.
    let ended = timeout(MINUTE, b.next()).await.unwrap().unwrap_err().to_string();
    assert!(ended.contains("ann was removed") || ended.contains("permission denied:"), "{ended}");
}
