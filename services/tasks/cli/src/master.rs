//! Requests to the master, retried during a failover. All of them are idempotent.

use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::hosting::how_to_add;
use synod_tasks_client::api::{Done, Overview, Scale, refusal, to_json};
use synod_tasks_client::http::{Ask, Masters, Response, body};
use tokio::time::{Instant, sleep, timeout_at};

pub(crate) struct Master {
    masters: Masters,
    /// The HTTP addresses of the nodes.
    pub(crate) nodes: Vec<String>,
    pub(crate) timeout: Duration,
}

/// A successful response.
pub(crate) struct Answer {
    pub(crate) bytes: Vec<u8>,
    /// For a log, the offset of the next piece.
    pub(crate) next: Option<u64>,
}

impl Master {
    pub(crate) fn new(nodes: Vec<String>, timeout_ms: u64) -> Self {
        let timeout = Duration::from_millis(timeout_ms);
        Self { masters: Masters::new(nodes.clone()), nodes, timeout }
    }

    pub(crate) async fn ask(&mut self, route: &str, ask: Ask<'_>) -> Result<Answer> {
        let read = async |response: Response| {
            let next = response.headers().get("synod-next-offset");
            let next = next.and_then(|value| value.to_str().ok()?.parse().ok());
            Ok(Answer { bytes: body(response).await?.to_vec(), next })
        };
        self.request(route, ask, read).await
    }

    /// Returns the response to an upgrade.
    pub(crate) async fn open(&mut self, route: &str, ask: Ask<'_>) -> Result<Response> {
        self.request(route, ask, async |response| Ok(response)).await
    }

    /// Repeats a request until a master answers, and `read` has taken a successful response.
    async fn request<T>(
        &mut self,
        route: &str,
        ask: Ask<'_>,
        read: impl AsyncFn(Response) -> std::io::Result<T>,
    ) -> Result<T> {
        let (deadline, path) = (Instant::now() + self.timeout, format!("/tasks/{route}"));
        let mut last_error = "no node answers".to_owned();
        let asking = async {
            loop {
                let once = async {
                    let response = self.masters.ask(&path, ask).await?;
                    Ok::<_, std::io::Error>(match response.status() {
                        code if code.is_success() || code.is_informational() => {
                            Ok(read(response).await?)
                        }
                        code => Err((code, body(response).await?)),
                    })
                };
                match once.await {
                    Ok(answered) => return answered,
                    Err(error) => last_error = error.to_string(),
                }
                sleep(Duration::from_millis(100)).await;
            }
        };
        let Ok(answered) = timeout_at(deadline, asking).await else {
            let hint = synod_cli::hosting::unreachable_advice();
            return Err(match ask {
                Ask::Post(_) => Failure::new(
                    Exit::Unknown,
                    format!("{last_error}; it may or may not have taken effect; {hint}"),
                ),
                Ask::Get | Ask::Upgrade(_) => {
                    Failure::new(Exit::Unreachable, format!("{last_error}; {hint}"))
                }
            });
        };
        let (code, bytes) = match answered {
            Ok(answer) => return Ok(answer),
            Err(refused) => refused,
        };
        Err(match (code.as_u16(), refusal(&bytes).as_deref()) {
            (404, None) => {
                Failure::usage(format!("this cluster does not host tasks; {}", how_to_add("tasks")))
            }
            (404, Some(why)) => Failure::new(Exit::No, why),
            (400 | 413, Some(why)) => Failure::usage(why),
            (504, why) if matches!(ask, Ask::Post(_)) => {
                Failure::new(Exit::Unknown, why.unwrap_or(code.as_str()))
            }
            (_, why) => Failure::new(Exit::NotDone, why.unwrap_or(code.as_str())),
        })
    }

    pub(crate) async fn read(&mut self, route: &str) -> Result<Vec<u8>> {
        Ok(self.ask(route, Ask::Get).await?.bytes)
    }

    pub(crate) async fn get<T: DeserializeOwned>(&mut self, route: &str) -> Result<T> {
        parse(&self.read(route).await?)
    }

    pub(crate) async fn about<T: DeserializeOwned>(
        &mut self,
        route: &str,
        name: &str,
    ) -> Result<T> {
        self.get(&format!("{route}?name={}", escape(name))).await
    }

    pub(crate) async fn overview(&mut self, name: Option<&str>) -> Result<Overview> {
        match name {
            Some(name) => self.about("overview", name).await,
            None => self.get("overview").await,
        }
    }

    /// The reasons why an app, a framework or a task is in its state.
    pub(crate) async fn explain(&mut self, name: &str) -> Result<Vec<String>> {
        self.about("explain", name).await
    }

    pub(crate) async fn scale(&mut self, name: &str, instances: u32) -> Result<Done> {
        self.post("scale", &Scale { name: name.into(), instances }).await
    }

    pub(crate) async fn post<T: DeserializeOwned>(
        &mut self,
        route: &str,
        body: &impl Serialize,
    ) -> Result<T> {
        parse(&self.ask(route, Ask::Post(&to_json(body))).await?.bytes)
    }
}

pub(crate) fn parse<T: DeserializeOwned>(response: &[u8]) -> Result<T> {
    serde_json::from_slice(response).map_err(|error| {
        Failure::unreachable(format!("the response is not from a synod master: {error}"))
    })
}

/// Encodes a parameter of a query.
pub(crate) fn escape(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}
