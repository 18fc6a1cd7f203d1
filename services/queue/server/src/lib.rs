//! The work queues over HTTP, as JSON, at any node. `docs/use/queue.md` lists the routes.
//!
//! This file has the declaration, and the routes of the default queue that every release serves.
//! `named` has the routes of all queues.

use serde::Deserialize;
use serde_json::Value;
use synod_http::{Awaited, Calls, Hosted, JsonService, Needs, Page};
use synod_queue_core::{Command, Done, Name, Query, Queues, Response, State, Take, Watch};
use synod_rights::Kind;
use synod_runtime::{Handle, Oneshot};
use synod_service::backup::{Facts, StateBackup, load};
use synod_service::{Profile, Service};

use attempts::Attempts;
use clock::ClockStarter;

mod attempts;
mod clock;
mod named;

/// The work queues, which every build has.
pub static DECLARATION: Service = Service {
    shown: |node, group| {
        let handle: Handle<Queues, Oneshot<Queues>> = node.group(group)?;
        Some(
            Hosted::new(shown(handle.clone())).with_lifecycle(ClockStarter(handle)).with_page(PAGE),
        )
    },
    hints: &["{synod} queue push 'resize cat.jpg'{cluster}", "{synod} queue take{cluster}"],
    backup: BACKUP,
    ..Service::new::<Queues>(Profile::new("queue"), 1, |base, service| {
        Ok(vec![base.seed::<_, Oneshot<_>, Watch>(service, Queues::default())])
    })
};

const BACKUP: StateBackup = StateBackup {
    load: |chunks, at| load(chunks, at, Queues::resume_beyond),
    facts: |frozen| {
        let queues = frozen.state::<Queues>()?;
        Some(Facts::from_iter([("tasks".to_owned(), queues.total().into())]))
    },
    hint: None,
};

const PAGE: Page = Page::new("Queue", include_str!("page.js"));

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
fn shown(handle: Handle<Queues, Oneshot<Queues>>) -> JsonService<Queues> {
    let calls = Calls::new(handle.clone());
    let awaited = Awaited::<Queues> {
        is_nothing: |response| *response == Response::Empty,
        is_there: |queues| queues.has_waiting(&Name::default()),
    };
    let take = |Wait { wait_ms, take }| (Command::Take(take), wait_ms.unwrap_or(WAIT_MS));

    let attempts = Attempts::start(handle.clone());
    let present = {
        let attempts = attempts.clone();
        move |response| attempts.clone().present(response)
    };
    let working = {
        let attempts = attempts.clone();
        move |Attempt { attempt }| attempts.clone().working(Name::default(), attempt)
    };
    let done = {
        let attempts = attempts.clone();
        move |done: Done| attempts.clone().write(Command::Done(done))
    };

    let service = JsonService::new("queue", handle.clone(), Query::Size)
        .shows(counts)
        .route("/push", calls.write(Command::Push))
        .route("/take", calls.write_when_then(awaited, take, present))
        .route("/working", calls.steps(working))
        .route("/size", calls.read(|(): ()| Query::Size))
        .route("/done", calls.steps(done))
        .needs("/queue/size", Needs::Right(Kind::Read));
    named::add_routes(service, handle, attempts)
}

/// The number of tasks in each state, for `/status`.
fn counts(queues: &Queues) -> Value {
    State::ALL.into_iter().map(|state| (state.name(), queues.count(state))).collect()
}
