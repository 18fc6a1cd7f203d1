//! The sessions of all browser tabs. One thread owns them, because simulations are not `Send`.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde_json::json;
use synod_lab::{Catalogue, Course, Lab, Spec};
use tokio::sync::{mpsc, oneshot};

/// Limit on the sessions. A tab whose session was evicted sends its link again.
pub(crate) const MAX_SESSIONS: usize = 16;

/// A session's id, its commands, and the channel for the answer.
type Request = (String, String, oneshot::Sender<String>);

/// A handle to the thread that owns the sessions. The thread ends with the last handle.
#[derive(Clone)]
pub(crate) struct Sessions(mpsc::Sender<Request>);

impl Sessions {
    pub(crate) fn start(systems: Vec<Spec>, course: Course, catalogue: Catalogue) -> Self {
        let (sender, receiver) = mpsc::channel(MAX_SESSIONS);
        let new_lab =
            move || Lab::with_course(systems.clone(), course.clone()).with_catalogue(catalogue);
        std::thread::spawn(move || answer_requests(new_lab, receiver));
        Self(sender)
    }

    /// Runs commands in a session, and returns the answer as JSON.
    pub(crate) async fn execute(&self, session: String, commands: String) -> Option<String> {
        let (sender, answer) = oneshot::channel();
        self.0.send((session, commands, sender)).await.ok()?;
        answer.await.ok()
    }
}

fn answer_requests(new_lab: impl Fn() -> Lab, mut requests: mpsc::Receiver<Request>) {
    // The least recently used session is first.
    let mut sessions: VecDeque<(String, Lab)> = VecDeque::new();
    while let Some((id, commands, sender)) = requests.blocking_recv() {
        let known = sessions.iter().position(|(known, _)| *known == id);
        let known = known.and_then(|position| sessions.remove(position));
        let (id, mut lab) = known.unwrap_or_else(|| (id, new_lab()));
        let answer = match catch_unwind(AssertUnwindSafe(|| lab.answer(&commands))) {
            Ok(answer) => {
                if sessions.len() == MAX_SESSIONS {
                    sessions.pop_front();
                }
                sessions.push_back((id, lab));
                answer
            }
            Err(_) => {
                let message = "the simulation failed; the server's output has the details";
                json!({ "error": { "kind": "command", "message": message } })
            }
        };
        // The tab may have been closed.
        sender.send(answer.to_string()).ok();
    }
}
