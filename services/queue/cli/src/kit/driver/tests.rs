//! Runs the work queue's torture clients against a mock node with optional injected bugs.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs::File;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response as Answer};
use hyper_util::rt::TokioIo;
use serde_json::{Value, from_value, json};
use synod_check::recorded::Recording;
use synod_consensus::{Epoch, Index, StateMachine};
use synod_harness::workload::{CheckedWorkload, Server};
use synod_kit::torture::{Load, LoadConfig, Record, Service, Timeline, Verdict, check_history};
use synod_queue_core::{Action, Answer as QueryAnswer, Command, Query, Question, Queues};
use synod_queue_core::{Request as Change, Response};
use tokio::net::TcpListener;

use crate::kit::KIT;
use crate::kit::workload::Tasks;

const WORKER_TIMEOUT: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    /// Acknowledges a task but does not store it.
    LosesTask,
    /// Offers tasks again before their workers time out.
    ExpiresEarly,
}

struct Node {
    fault: Option<Fault>,
    queues: Queues,
    commands: u64,
    pushes: u64,
    /// The time of the last contact with the worker of each attempt.
    last_contact: BTreeMap<u64, Instant>,
}

impl Node {
    fn apply(&mut self, command: &Command) -> Response {
        self.commands += 1;
        self.queues.apply(Index(self.commands), &command.encode())
    }

    fn answer(&mut self, path: &str, mut body: Value) -> Value {
        let expiry = if self.fault == Some(Fault::ExpiresEarly) {
            WORKER_TIMEOUT / 100
        } else {
            WORKER_TIMEOUT
        };
        let silent = self.last_contact.extract_if(.., |_, time| time.elapsed() > expiry);
        for (attempt, _) in silent.collect::<Vec<_>>() {
            self.apply(&Command::Expire(Epoch::default(), attempt));
        }

        if path == "/status" {
            let queue = json!({ "ready": true, "term": 1, "applied": 1 });
            return json!({ "services": { "queue": queue } });
        }
        let (queue, verb) = path.strip_prefix("/queue/named/").unwrap().split_once('/').unwrap();
        let queue = queue.parse().unwrap();
        let [client, number, _] = ["client", "number", "wait_ms"]
            .map(|field| body.as_object_mut().unwrap().remove(field)?.as_u64());
        let tagged = json!({ verb: body });
        let Some(number) = number else {
            return json!(match from_value(tagged).unwrap() {
                Question::Working { attempt } => self.report(attempt),
                question => self.queues.read(&Query::About(queue, question)),
            });
        };
        json!(self.change(Change { queue, client, number, action: from_value(tagged).unwrap() }))
    }

    fn report(&mut self, attempt: u64) -> QueryAnswer {
        if !self.queues.attempts().any(|running| running == attempt) {
            return QueryAnswer::Stop;
        }
        self.last_contact.insert(attempt, Instant::now());
        QueryAnswer::GoOn
    }

    fn change(&mut self, change: Change) -> Response {
        if let Action::Push { .. } = change.action {
            self.pushes += 1;
            if self.pushes == 50 && self.fault == Some(Fault::LosesTask) {
                return Response::Pushed(50);
            }
        }
        let response = self.apply(&Command::Request(change));
        if let Response::Offered(offer) = &response {
            self.last_contact.insert(offer.attempt, Instant::now());
        }
        response
    }
}

/// Serves the mock node over HTTP and returns its address.
async fn serve(node: Arc<Mutex<Node>>) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let node = node.clone();
            let answer = service_fn(move |request: Request<Incoming>| {
                let node = node.clone();
                async move {
                    let path = request.uri().path().to_owned();
                    let bytes = request.into_body().collect().await.unwrap().to_bytes();
                    let body = serde_json::from_slice(&bytes).unwrap_or_default();
                    let answer = node.lock().unwrap().answer(&path, body).to_string();
                    Ok::<_, Infallible>(Answer::new(Full::new(Bytes::from(answer))))
                }
            });
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), answer));
        }
    });
    Server { client: address.clone(), http: Some(address) }
}

/// Runs clients against a mock node. Returns the round's verdict, and the verdict of `synod check`
/// on the saved history.
async fn run_clients(fault: Option<Fault>) -> (Verdict, Option<synod_check::Verdict>) {
    let (queues, last_contact) = (Queues::default(), BTreeMap::new());
    let node = Arc::new(Mutex::new(Node { fault, queues, commands: 0, pushes: 0, last_contact }));
    let servers = vec![serve(node.clone()).await];
    let mut tasks = Tasks::new(1, WORKER_TIMEOUT, 100);
    // The mock node ends no delays.
    tasks.delay_ms = 0;
    let tasks = Arc::new(tasks);
    let config = LoadConfig { clients: 4, rate: 800, seed: 7 };
    let timeline = Timeline::resume(Record::default(), Duration::ZERO);
    let mut load = Load::start(&tasks, servers.clone(), &config, &timeline).await.unwrap();
    while node.lock().unwrap().pushes < 100 {
        load.next_write().await;
    }
    assert!(load.stop(Duration::from_secs(60)).await);
    load.run_final_client().await.unwrap();
    tasks.inspect(&servers, load.connections(), Duration::from_secs(1)).await.unwrap();
    let history = tasks.history(load.finish().await);
    assert!(history.len() > 300, "{}", history.len());
    let dir = tempfile::tempdir().unwrap();
    let kept = dir.path().join("history.jsonl");
    let verdict = check_history(&*tasks, &history, &kept);
    let again = File::open(kept).ok().map(|kept| {
        let recording = Recording::read_among(kept, None, None, KIT.models).unwrap();
        recording.judge(recording.usual(), 1_000_000, &mut |_| ()).verdict
    });
    (verdict, again)
}

#[tokio::test]
async fn a_queue_that_keeps_its_guarantees_passes() {
    assert_eq!(run_clients(None).await, (Verdict::Ok, None));
}

#[tokio::test]
async fn a_lost_task_and_one_given_to_two_workers_are_found() {
    for fault in [Fault::LosesTask, Fault::ExpiresEarly] {
        let (verdict, again) = run_clients(Some(fault)).await;
        assert_eq!(verdict.word(), "violation", "{verdict:?}");
        assert!(matches!(again, Some(synod_check::Verdict::Illegal(_))), "{again:?}");
    }
}
