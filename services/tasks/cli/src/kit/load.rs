//! The load for the cluster manager: each client runs the program `true` as an app, waits until the
//! master reports its end, and runs it again.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::json;
use synod_error::{ErrorMessage, message};
use synod_harness::workload::{Live, Outcome, Server, Workload};
use synod_io::random;
use synod_kit::bench::load::Measured;
use synod_sim::Rng;
use synod_tasks_client::api::{Delete, Done, Overview, Scale, Submit, refusal, to_json};
use synod_tasks_client::http::{Ask, Masters, body};
use synod_tasks_core::{Restart, State};
use tokio::time::{sleep, timeout};

/// Interval between two looks at an app. It limits the resolution of the latencies.
const POLL: Duration = Duration::from_millis(5);

#[derive(Clone, Debug)]
pub struct Launches {
    /// The prefix of the apps' names. The client's number follows it.
    pub prefix: String,
    /// Maximum time from the submission of an app to its end.
    pub timeout: Duration,
}

impl Launches {
    /// Stops the apps of this number of clients, so that none keeps waiting for an agent. Deletes
    /// those that have ended, because a full registry would drop a user's stopped app for them.
    /// Fails if no master answers.
    pub async fn clean_up(&self, servers: &[Server], clients: u64) -> Result<(), String> {
        let mut masters = masters(servers);
        for client in 0..clients {
            let stop = to_json(&Scale { name: self.client(client).into(), instances: 0 });
            // The master refuses the name of an app that never ran, which is no failure here.
            masters.ask("/tasks/scale", Ask::Post(&stop)).await.map_err(|why| why.to_string())?;
            let app = to_json(&Delete { name: self.client(client).into() });
            masters.ask("/tasks/delete", Ask::Post(&app)).await.map_err(|why| why.to_string())?;
        }
        Ok(())
    }
}

impl Workload for Launches {
    /// The name of the app.
    type Call = String;
    type Answer = ();
    type Client = String;

    fn client(&self, number: u64) -> String {
        format!("{}{number}", self.prefix)
    }

    fn draw(&self, name: &mut String, _: &mut Rng) -> String {
        name.clone()
    }

    fn is_read(&self, _: &String) -> bool {
        false
    }

    fn kind(&self, _: &String) -> &'static str {
        "tasks"
    }
}

impl Live for Launches {
    type Connection = Masters;

    async fn connect(&self, servers: &[Server], _: u64) -> Result<Masters, String> {
        let mut masters = masters(servers);
        ask::<Overview>(&mut masters, &format!("/tasks/overview?name={}", self.prefix), Ask::Get)
            .await?;
        Ok(masters)
    }

    async fn call(&self, masters: &Masters, name: &String) -> Outcome<()> {
        let mut masters = masters.clone();
        match timeout(self.timeout, launch(&mut masters, name)).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(why)) => Outcome::Unknown(why.into()),
            Err(_) => Outcome::Unknown(format!("{name} has not ended in time")),
        }
    }
}

impl Measured for Launches {
    async fn epoch(&self, servers: &[Server]) -> u64 {
        let mut newest = 0;
        for address in servers.iter().filter_map(|server| server.http.as_deref()) {
            let health = synod_harness::workload::http::health(address, "tasks").await;
            newest = health.map_or(newest, |health| newest.max(health.epoch));
        }
        newest
    }
}

fn masters(servers: &[Server]) -> Masters {
    let addresses = servers.iter().map(|server| server.http.as_ref().unwrap_or(&server.client));
    Masters::new(addresses.cloned().collect())
}

async fn launch(masters: &mut Masters, name: &str) -> Result<Outcome<()>, ErrorMessage> {
    let app = Submit {
        name: name.into(),
        // 52 bits, which a JSON double holds exactly.
        request: Some(random::u64() >> 12),
        resources: [("cpus".into(), 0.01.into()), ("mem".into(), 32.into())].into(),
        restart: Some(Restart::Never.name().into()),
        task: json!({ "command": { "shell": false, "value": "true", "arguments": ["true"] } }),
        ..Submit::default()
    };
    ask::<Done>(masters, "/tasks/run", Ask::Post(&to_json(&app))).await?;
    loop {
        sleep(POLL).await;
        let overview: Overview =
            ask(masters, &format!("/tasks/overview?name={name}"), Ask::Get).await?;
        if !overview.apps.first().is_some_and(|app| app.is_over) {
            continue;
        }
        return Ok(match overview.tasks.into_iter().find(|task| task.is_latest) {
            Some(task) if task.state == State::Finished => Outcome::Done(()),
            Some(task) => {
                Outcome::NotDone(format!("{name} failed: {:?}", task.message.unwrap_or_default()))
            }
            None => Outcome::NotDone(format!("{name} was stopped before it ran")),
        });
    }
}

async fn ask<T: DeserializeOwned>(
    masters: &mut Masters,
    path: &str,
    ask: Ask<'_>,
) -> Result<T, ErrorMessage> {
    let response = masters.ask(path, ask).await.map_err(ErrorMessage::new)?;
    let status = response.status();
    let bytes = body(response).await.map_err(ErrorMessage::new)?;
    if status.is_success() {
        return serde_json::from_slice(&bytes).map_err(ErrorMessage::new);
    }
    match refusal(&bytes) {
        Some(why) => Err(why.into()),
        None => Err(message!("{status}; `synod up tasks` starts the cluster manager")),
    }
}
