//! The client in the lab. It runs one request of the user at a time. Each chunk holds one value.

use std::rc::Rc;
use std::time::Duration;

use serde_json::{Value, json};
use synod_error::ErrorMessage;
use synod_fs_namespace::InodeId;

use super::{CLIENT, letter, word};
use crate::checker::{Kind, value_of};
use crate::workload::User;
use crate::world::World;

const PATH: &str = "/file";
/// The timeout of a request, including its retries.
const TIMEOUT: Duration = Duration::from_secs(10);
const SHOWN_REQUESTS: usize = 4;

#[derive(Default)]
pub(crate) struct ClientState {
    /// `None` while a request runs, and before the first request after a start.
    user: Option<User>,
    pub(super) file: Option<InodeId>,
    requests: Vec<Request>,
    last_value: u32,
}

struct Request {
    is_write: bool,
    index: u32,
    value: Option<u32>,
    /// `None` while the request runs.
    result: Option<Result<(), ErrorMessage>>,
}

impl ClientState {
    pub(super) fn is_busy(&self) -> bool {
        self.requests.last().is_some_and(|request| request.result.is_none())
    }

    pub(super) fn recent(&self) -> Vec<Value> {
        let latest = &self.requests[self.requests.len().saturating_sub(SHOWN_REQUESTS)..];
        let describe = |request: &Request| {
            let (outcome, error) = match &request.result {
                None => ("pending", None),
                Some(Ok(())) => ("done", None),
                Some(Err(error)) => ("failed", Some(error.to_string())),
            };
            json!({
                "kind": if request.is_write { "write" } else { "read" },
                "chunk": letter(request.index),
                "value": request.value.map(word),
                "outcome": outcome,
                "error": error,
            })
        };
        latest.iter().map(describe).collect()
    }
}

impl World {
    /// Creates the file, and writes a first value to each chunk.
    pub(super) async fn create_file(self: Rc<Self>, chunks: u32) {
        let mut user = User::with_timeout(&self, 0, TIMEOUT);
        let file = user.create(PATH, Kind::Table).await;
        for index in 0..chunks {
            // If the write fails because of the chosen latency, the chunk begins empty.
            drop(user.overwrite(file, index, index + 1, false).await);
        }
        let client = &mut *self.stage().client.borrow_mut();
        (client.file, client.last_value) = (Some(file), chunks);
    }

    /// Starts a read of the chunk with this index, or a write of a new value. Returns that value.
    pub(super) fn submit(
        self: &Rc<Self>,
        file: InodeId,
        index: u32,
        is_write: bool,
    ) -> Option<u32> {
        let client = &mut *self.stage().client.borrow_mut();
        client.last_value += u32::from(is_write);
        let value = is_write.then_some(client.last_value);
        client.requests.push(Request { is_write, index, value, result: None });
        let mut user = client.user.take().unwrap_or_else(|| User::with_timeout(self, 0, TIMEOUT));
        let world = self.clone();
        self.tasks.spawn(Some(CLIENT), async move {
            let is_pushed = world.stage().pushes_data;
            let result = match value {
                Some(value) => user.overwrite(file, index, value, is_pushed).await.map(|()| value),
                None => user.read_chosen(file, |_| index).await.map(|bytes| value_of(&bytes)),
            };
            let chunk = letter(index);
            let action = match &result {
                Ok(value) if is_write => {
                    format!("learned that chunk {chunk} holds {}", word(*value))
                }
                Ok(value) => format!("read {} from chunk {chunk}", word(*value)),
                Err(error) => format!("gave up ({error})"),
            };
            world.narrate(format_args!("The client {action}"));
            if let Some(violation) = &mut world.checker.borrow_mut().violation {
                violation.detail = format!("the client {action}");
            }
            let client = &mut *world.stage().client.borrow_mut();
            let request = client.requests.last_mut().expect("the request was recorded");
            request.value = value.or(result.as_ref().ok().copied());
            request.result = Some(result.map(drop).map_err(ErrorMessage::new));
            client.user = Some(user);
        });
        value
    }

    /// Handles a crash of the client. A write in flight may still take effect.
    pub(super) fn stop_client(&self) {
        self.tasks.kill(CLIENT);
        let client = &mut *self.stage().client.borrow_mut();
        client.user = None;
        if let Some(request) = client.requests.last_mut().filter(|last| last.result.is_none()) {
            request.result = Some(Err("the client crashed".into()));
            request.value.into_iter().for_each(|it| self.checker.borrow_mut().left_in_doubt(it));
        }
    }
}
