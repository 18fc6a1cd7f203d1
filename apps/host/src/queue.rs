//! The work queue over HTTP, as JSON, at any node.
//!
//! | `POST` | body | answers |
//! |---|---|---|
//! | `/queue/push` | `{"work": "…"}` | `{"Pushed": 1}`, the task's number; `"Full"` |
//! | `/queue/take` | `{"silence_ms": 30000}`: the worker's timeout; `wait_ms`: how long to wait for a task, by default 10,000 | `{"Offered": {"task", "attempt", "work", "silence_ms"}}`; `"Empty"` |
//! | `/queue/working` | `{"attempt": …}` | `"GoOn"`: the worker keeps the task for another `silence_ms`; `"Stop"` |
//! | `/queue/size` | | `{"Size": [2, 1]}`: waiting tasks, and tasks in progress |
//! | `/queue/done` | `{"attempt": …}` | `"Done"`; `"Over"`: another worker may have the task |
//!
//! An unanswered request can be repeated, and is applied once, if it has `client` (a random number)
//! and `number` (which grows with each request). The timeout counts from when the worker sent the
//! request, plus the header `synod-waited-ms`.

use serde::Deserialize;
use serde_json::json;
use synod_auth_core::Kind;
use synod_http::{Awaited, Calls, Hosted, JsonService, Needs, Page};
use synod_queue::{Command, Done, Query, Queue, Response, Take, Watch};
use synod_runtime::{Handle, Oneshot};
use synod_service::backup::{Facts, StateBackup, load};
use synod_service::{Profile, Service};

use attempts::Attempts;

mod attempts;

pub(crate) static DECLARATION: Service = Service {
    shown: |node, group| Some(Hosted::new(shown(node.group(group)?)).with_page(PAGE)),
    tries: &[
        ("queue/push", r#"{"work": "resize cat.jpg"}"#),
        ("queue/take", r#"{"silence_ms": 30000}"#),
    ],
    backup: BACKUP,
    ..Service::new::<Queue>(Profile::new("queue"), 1, |base, service| {
        Ok(vec![base.seed::<_, Oneshot<_>, Watch>(service, Queue::default())])
    })
};

const BACKUP: StateBackup = StateBackup {
    load: |chunks, at| load(chunks, at, Queue::resume_beyond),
    facts: |frozen| {
        let queue = frozen.state::<Queue>()?;
        Some(Facts::from_iter([("tasks".to_owned(), (queue.waiting() + queue.taken()).into())]))
    },
    hint: None,
};

const PAGE: Page = Page::new("Queue", include_str!("queue/page.js"));

/// The default of `wait_ms`.
const WAIT_MS: u64 = 10_000;

#[derive(Deserialize)]
struct Wait {
    wait_ms: Option<u64>,
    #[serde(flatten)]
    take: Take,
}

#[derive(Clone, Deserialize)]
struct Attempt {
    attempt: u64,
}

/// The queue's HTTP routes.
fn shown(handle: Handle<Queue, Oneshot<Queue>>) -> JsonService<Queue> {
    let calls = Calls::new(handle.clone());
    let awaited = Awaited::<Queue> {
        is_nothing: |response| *response == Response::Empty,
        is_there: |queue| queue.waiting() > 0,
    };
    let take = |Wait { wait_ms, take }| (Command::Take(take), wait_ms.unwrap_or(WAIT_MS));

    let attempts = Attempts::start(handle.clone());
    let present = {
        let attempts = attempts.clone();
        move |response| attempts.clone().present(response)
    };
    let working = {
        let attempts = attempts.clone();
        move |Attempt { attempt }| attempts.clone().working(attempt)
    };
    let done = move |done: Done| attempts.clone().done(done);

    JsonService::new("queue", handle, Query::Size)
        .shows(|queue| json!({ "waiting": queue.waiting(), "taken": queue.taken() }))
        .route("/push", calls.write(Command::Push))
        .route("/take", calls.write_when_then(awaited, take, present))
        .route("/working", calls.steps(working))
        .route("/size", calls.read(|(): ()| Query::Size))
        .route("/done", calls.steps(done))
        .needs("/queue/size", Needs::Right(Kind::Read))
}
