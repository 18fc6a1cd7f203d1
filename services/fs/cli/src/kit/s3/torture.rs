//! `synod torture s3`: puts, conditional puts, uploads, deletions, reads and listings through every node.
//!
//! Each key is a register of entity tags, and must be linearizable. A listing counts as a read of all
//! keys of its group. The bytes of each put follow from its version, so a read shows a partial object.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use hyper::header::{ETAG, IF_MATCH, IF_NONE_MATCH};
use hyper::{Method, StatusCode};
use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};
use synod_cluster::config::Node;
use synod_cluster::layout::node_file;
use synod_fs_client::{Change, Options};
use synod_harness::workload::objects::{Object, Objects, proven};
use synod_harness::workload::{Calls, CheckedWorkload, History, Live, Outcome, Server, Workload};
use synod_kit::torture::{
    self, Checked, Cluster, Driver, NextRound, Pending, Plan, Program, Service, Subject, Verdict,
    check_calls,
};
use synod_sim::Rng;
use synod_tls::Connector;
use tokio::time::{Instant, sleep};

use super::client::{self, Client, Error, elements};
use crate::kit::chunk_files;
use crate::kit::torture::contents::{self, Usage};
use crate::s3::Keys;

const BUCKET: &str = "torture";
/// The keys of a group. They compete for names in the file system.
const NAMES: [&str; 4] = ["a", "a/b", "a//..", "c"];
/// Number of calls after which a client moves to another group, so that later puts do not hide a loss.
const CALLS_PER_GROUP: u64 = 20;
const TIMEOUTS_S: [u64; 3] = [2, 5, 20];

pub(crate) static TORTURE: Subject = Subject {
    can_attach: false,
    recovery_time: Duration::from_secs(150),
    rate: Some(100),
    tenant: Some(&super::tenant::TENANT),
    ..Subject::new("s3", "The S3 API of the file system", || Box::new(Run::default()))
};

/// The endpoint of each node, by the address of its client port.
type Endpoints = BTreeMap<String, Endpoint>;

struct Endpoint {
    s3: String,
    keys: Keys,
    http: Option<String>,
}

#[derive(Default)]
struct Run(Arc<Endpoints>);

impl Driver for Run {
    fn configure(&self, node: &mut Node) {
        node.services = node.services.with(&["fs".into()]);
        Keys::random().settings().iter().for_each(|setting| node.set(setting));
    }

    fn file_kinds(&self) -> Vec<&'static torture::FileKind> {
        vec![&chunk_files::CHUNKS]
    }

    fn prepare(
        &mut self,
        plan: &Plan,
        program: &Program,
        cluster: &Cluster,
    ) -> torture::Result<()> {
        #[derive(Deserialize)]
        struct Table {
            address: String,
            #[serde(flatten)]
            keys: Keys,
        }
        chunk_files::prepare(plan, cluster)?;
        let mut endpoints = Endpoints::new();
        for id in cluster.nodes() {
            let node = Node::read(&node_file(&program.dir, id))?;
            let table: Table = node.settings("s3").map_err(torture::Error::usage)?;
            let endpoint =
                Endpoint { s3: table.address, keys: table.keys, http: node.me().http.clone() };
            endpoints.insert(node.me().client.clone(), endpoint);
        }
        self.0 = endpoints.into();
        Ok(())
    }

    fn round<'a>(
        &self,
        round: &'a NextRound<'a>,
    ) -> Pending<'a, torture::Result<torture::Outcome>> {
        let groups = round.keys.div_ceil(NAMES.len() as u64);
        round.run(Bucket {
            endpoints: self.0.clone(),
            round: round.name.clone(),
            groups,
            highest: 0.into(),
        })
    }
}

/// The entity tag that a key has, if it has an object.
#[derive(Clone, Default, PartialEq, Hash, Debug)]
struct Register(Option<String>);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Step {
    Set(Option<String>),
    /// A put of the second tag that required the first.
    Swap(Option<String>, String),
    Was(Option<String>),
    WasNot(Option<String>),
}

impl Object for Register {
    type Step = Step;

    fn after(&self, step: &Step) -> Option<Self> {
        match step {
            Step::Set(new) => Some(Self(new.clone())),
            Step::Swap(old, new) => (self.0 == *old).then(|| Self(Some(new.clone()))),
            Step::Was(seen) => (self.0 == *seen).then(|| self.clone()),
            Step::WasNot(wanted) => (self.0 != *wanted).then(|| self.clone()),
        }
    }
}

#[derive(Clone, Debug)]
struct Call {
    group: u64,
    name: &'static str,
    action: Action,
}

#[derive(Clone, Debug)]
enum Action {
    /// Stores this version. With a condition, the key must have that tag, or no object.
    Put(u64, Option<Option<String>>),
    Delete,
    Get,
    List,
}

#[derive(Clone, Debug)]
enum Answer {
    Done,
    ConditionFailed,
    /// The tag of each name that exists. A damaged object has the description of its damage instead.
    Found(BTreeMap<String, String>),
}

struct Caller {
    number: u64,
    count: u64,
    /// The tags that the last read has shown.
    seen: BTreeMap<String, String>,
}

/// The workload of one round.
struct Bucket {
    endpoints: Arc<Endpoints>,
    round: String,
    /// Number of groups that a client chooses from.
    groups: u64,
    /// The highest group that was used.
    highest: AtomicU64,
}

/// Whether this version is stored by a multipart upload, as a quarter of them are.
fn is_multipart(version: u64) -> bool {
    (version >> 10).is_multiple_of(4)
}

fn etag(version: u64) -> String {
    let sum = Md5::digest(contents::generate(Usage::File, version));
    if is_multipart(version) { hex::encode(Md5::digest(sum)) + "-1" } else { hex::encode(sum) }
}

impl Bucket {
    fn prefix(&self, group: u64) -> String {
        format!("{}/{group}/", self.round)
    }

    async fn perform(&self, s3: &Client, call: &Call) -> Result<Answer, Error> {
        let prefix = self.prefix(call.group);
        let key = &format!("{prefix}{}", call.name);
        match &call.action {
            Action::Put(version, condition) => put(s3, key, *version, condition.as_ref()).await,
            Action::Delete => s3
                .ask(client::Call { method: Method::DELETE, key, ..Default::default() })
                .await
                .map(|_| Answer::Done),
            Action::Get => Ok(Answer::Found(
                get(s3, key).await?.map(|etag| (call.name.into(), etag)).into_iter().collect(),
            )),
            Action::List => {
                let xml = s3.list(&prefix, "").await?;
                let names = elements(&xml, "Key").map(|key| key.trim_start_matches(&prefix).into());
                Ok(Answer::Found(
                    names.zip(elements(&xml, "ETag").map(|etag| etag.replace('"', ""))).collect(),
                ))
            }
        }
    }
}

async fn put(
    s3: &Client,
    key: &str,
    version: u64,
    condition: Option<&Option<String>>,
) -> Result<Answer, Error> {
    let body = contents::generate(Usage::File, version).into();
    let condition = condition
        .map(|wanted| wanted.as_deref().map_or((IF_NONE_MATCH, "*"), |etag| (IF_MATCH, etag)));
    let request = |method| client::Call { method, key, ..Default::default() };
    let stored = if is_multipart(version) {
        // Readers cannot observe an upload before it is completed.
        let unseen = |error| Error { may_have_effect: false, status: None, ..error };
        let begun = s3
            .ask(client::Call { query: &[("uploads", "")], ..request(Method::POST) })
            .await
            .map_err(unseen)?;
        let id = ("uploadId", elements(&begun, "UploadId").next().unwrap_or_default());
        let sum = hex::encode(Md5::digest(&body));
        s3.ask(client::Call { query: &[("partNumber", "1"), id], body, ..request(Method::PUT) })
            .await
            .map_err(unseen)?;
        let parts = format!(
            "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{sum}</ETag></Part></CompleteMultipartUpload>"
        );
        s3.ask(client::Call {
            query: &[id],
            condition,
            body: parts.into(),
            ..request(Method::POST)
        })
        .await
    } else {
        s3.ask(client::Call { condition, body, ..request(Method::PUT) }).await
    };
    match stored {
        Err(Error {
            status: Some(StatusCode::PRECONDITION_FAILED | StatusCode::NOT_FOUND),
            ..
        }) => Ok(Answer::ConditionFailed),
        stored => stored.map(|_| Answer::Done),
    }
}

/// The entity tag of the object, or the description of its damage.
async fn get(s3: &Client, key: &str) -> Result<Option<String>, Error> {
    let response = match s3.send(client::Call { key, ..Default::default() }).await {
        Err(Error { status: Some(StatusCode::NOT_FOUND), .. }) => return Ok(None),
        response => response?,
    };
    let stated = response
        .headers()
        .get(ETAG)
        .and_then(|etag| etag.to_str().ok())
        .unwrap_or_default()
        .replace('"', "");
    Ok(Some(match contents::verify(Usage::File, &response.bytes(usize::MAX).await?) {
        Ok(version) if etag(version) == stated => stated,
        Ok(version) => format!("version {version} with the tag {stated}"),
        Err(damage) => damage.into(),
    }))
}

impl Workload for Bucket {
    type Call = Call;
    type Answer = Answer;
    type Client = Caller;

    fn client(&self, number: u64) -> Caller {
        Caller { number, count: 0, seen: BTreeMap::new() }
    }

    fn draw(&self, caller: &mut Caller, rng: &mut Rng) -> Call {
        caller.count += 1;
        let group = caller.count / CALLS_PER_GROUP + rng.below(self.groups);
        self.highest.fetch_max(group, Relaxed);
        let name = NAMES[rng.below(NAMES.len() as u64) as usize];
        let version = caller.count << 10 | caller.number;
        let action = match rng.below(10) {
            0..2 => Action::Put(version, None),
            2..5 => {
                Action::Put(version, Some(caller.seen.get(&(self.prefix(group) + name)).cloned()))
            }
            5 => Action::Delete,
            6..8 => Action::Get,
            _ => Action::List,
        };
        Call { group, name, action }
    }

    fn ended(&self, caller: &mut Caller, call: &Call, outcome: &Outcome<Answer>) {
        if let Outcome::Done(Answer::Found(found)) = outcome {
            caller.seen.extend(
                found.iter().map(|(name, etag)| (self.prefix(call.group) + name, etag.clone())),
            );
        }
    }

    fn is_read(&self, call: &Call) -> bool {
        matches!(call.action, Action::Get | Action::List)
    }

    fn is_stored(&self, call: &Call, answer: &Answer) -> bool {
        matches!((&call.action, answer), (Action::Put(..), Answer::Done))
    }
}

impl CheckedWorkload for Bucket {
    type Model = Objects<Register>;

    fn name(&self) -> Option<&'static str> {
        Some("s3")
    }

    fn last(&self, caller: &mut Caller) -> Option<Call> {
        let (group, name) =
            (caller.count / NAMES.len() as u64, NAMES[caller.count as usize % NAMES.len()]);
        caller.count += 1;
        (group <= self.highest.load(Relaxed)).then_some(Call { group, name, action: Action::Get })
    }

    fn history(&self, calls: Calls<Self>) -> History<Self> {
        let mut history = Vec::new();
        for call in &calls {
            let Call { group, name, action } = &call.input;
            let mut add =
                |name: &str, step| history.push(proven(call, &format!("{group}/{name}"), step));
            match (action, call.output()) {
                (Action::Put(_, Some(wanted)), Some(Answer::ConditionFailed)) => {
                    add(name, Step::WasNot(wanted.clone()));
                }
                (Action::Put(version, Some(wanted)), _) => {
                    add(name, Step::Swap(wanted.clone(), etag(*version)));
                }
                (Action::Put(version, None), _) => add(name, Step::Set(Some(etag(*version)))),
                (Action::Delete, _) => add(name, Step::Set(None)),
                (Action::Get, Some(Answer::Found(found))) => {
                    add(name, Step::Was(found.get(*name).cloned()));
                }
                (Action::List, Some(Answer::Found(found))) => {
                    // A key that nobody has put counts too.
                    found.iter().for_each(|(name, etag)| add(name, Step::Was(Some(etag.clone()))));
                    NAMES
                        .iter()
                        .filter(|name| !found.contains_key(**name))
                        .for_each(|name| add(name, Step::Was(None)));
                }
                (Action::Get | Action::List, _) => {}
            }
        }
        history
    }
}

impl Live for Bucket {
    type Connection = Vec<Client>;

    async fn connect(&self, servers: &[Server], number: u64) -> Result<Vec<Client>, String> {
        let timeouts = client::timeouts(Duration::from_secs(TIMEOUTS_S[(number % 3) as usize]));
        let connect = |server: &Server| {
            let Endpoint { s3, keys, .. } = &self.endpoints[&server.client];
            Client::new(Connector::default(), timeouts, s3, BUCKET, keys.clone())
        };
        Ok(servers.iter().map(connect).collect())
    }

    async fn call(&self, clients: &Vec<Client>, call: &Call) -> Outcome<Answer> {
        // Like a balancer: a node may be down, or may have left the cluster during the round.
        let first = synod_io::random::u64() as usize % clients.len();
        let mut reason = String::new();
        for s3 in clients[first..].iter().chain(&clients[..first]) {
            match self.perform(s3, call).await {
                Ok(answer) => return Outcome::Done(answer),
                Err(error) if error.may_have_effect && !self.is_read(call) => {
                    return Outcome::Unknown(error.message);
                }
                Err(error) => reason = error.message,
            }
        }
        Outcome::NotDone(reason)
    }
}

impl Service for Bucket {
    /// A put is slow, so a short round on a busy machine would otherwise check few calls.
    const MIN_WRITES: u64 = 20;

    async fn begin(&self, servers: &[Server]) -> Result<(), String> {
        let clients = self.connect(servers, 2).await?;
        clients[0].make_bucket().await.map_err(|error| error.message)
    }

    fn final_call(&self, caller: &mut Caller) -> Option<Call> {
        self.last(caller)
    }

    /// Checks that every node serves S3 again.
    async fn inspect(
        &self,
        servers: &[Server],
        _: &[Arc<Vec<Client>>],
        within: Duration,
    ) -> Result<(), Verdict> {
        let deadline = Instant::now() + within;
        for s3 in self.connect(servers, 2).await.map_err(Verdict::Stalled)? {
            // The cluster may have recovered before a restarted node has opened this port.
            while let Err(error) = s3.list(&self.prefix(0), "").await {
                if Instant::now() >= deadline {
                    return Err(Verdict::Stalled(error.message));
                }
                sleep(Duration::from_millis(200)).await;
            }
        }
        Ok(())
    }

    async fn clean(&self, clients: &Vec<Client>) {
        let mut caller = self.client(0);
        while let Some(call) = self.last(&mut caller) {
            // An object that remains only takes room: no later round uses its key.
            self.call(clients, &Call { action: Action::Delete, ..call }).await;
        }

        // With the trash of all rounds, a drain would take longer each time, and at last count as a stall.
        let nodes = self.endpoints.values().filter_map(|endpoint| endpoint.http.clone());
        let files = synod_fs_client::Client::new(nodes, Options::default());
        files.change(&synod_fs_client::Path::root(), Change::Purge).await.ok();
    }

    fn check(&self, calls: Calls<Self>, kept: &Path) -> Checked {
        check_calls(self, calls, kept)
    }
}

#[cfg(test)]
mod tests {
    use synod_check::Operation;

    use super::*;

    /// Checks calls that follow each other, after a put of version 1.
    fn verdict(calls: Vec<(Action, Answer)>) -> &'static str {
        let bucket =
            Bucket { endpoints: Arc::default(), round: "r".into(), groups: 1, highest: 0.into() };
        let all =
            [(Action::Put(1, None), Answer::Done)].into_iter().chain(calls).zip((0..).step_by(2));
        let calls = all.map(|((action, answer), at)| {
            Operation::returned(1, at..=at + 1, Call { group: 0, name: "a", action }, answer)
        });
        bucket
            .check(calls.collect(), &tempfile::tempdir().unwrap().path().join("kept"))
            .verdict
            .word()
    }

    #[test]
    fn stale_listings_partial_objects_and_ignored_conditions_are_found() {
        let found = |name: &str, etag: String| Answer::Found([(name.into(), etag)].into());
        let swap = (Action::Put(2, Some(Some(etag(1)))), Answer::Done);
        assert_eq!(verdict(vec![swap.clone(), (Action::List, found("a", etag(2)))]), "ok");
        for calls in [
            vec![swap.clone(), (Action::List, found("a", etag(1)))],
            vec![swap.clone(), swap.clone()],
            vec![(swap.0, Answer::ConditionFailed)],
            vec![(Action::Put(2, Some(None)), Answer::Done)],
            vec![(Action::List, found("b", etag(1)))],
            vec![(Action::Get, found("a", "10 bytes were read".into()))],
        ] {
            assert_eq!(verdict(calls.clone()), "violation", "{calls:?}");
        }
    }
}
