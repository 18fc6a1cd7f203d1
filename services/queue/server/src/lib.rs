//! The work queues over HTTP, as JSON, at any node. `docs/use/queue.md` lists the routes.
//!
//! This file has the declaration, and `routes` the requests.

use serde_json::Value;
use synod_http::{Hosted, Page};
use synod_queue_core::{Queues, State, Watch};
use synod_runtime::{Handle, Oneshot};
use synod_service::backup::{Facts, StateBackup, load};
use synod_service::{Profile, Service};

use clock::ClockStarter;

mod attempts;
mod clock;
mod routes;

pub static DECLARATION: Service = Service {
    shown: |node, group| {
        let handle: Handle<Queues, Oneshot<Queues>> = node.group(group)?;
        let routes = routes::service(handle.clone()).shows(counts);
        Some(Hosted::new(routes).with_lifecycle(ClockStarter(handle)).with_page(PAGE))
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

/// The number of tasks in each state, for `/status`.
fn counts(queues: &Queues) -> Value {
    State::ALL.into_iter().map(|state| (state.name(), queues.count(state))).collect()
}
