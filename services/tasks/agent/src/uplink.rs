//! The agent's connection to the master, and the nodes among which it looks for one.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;
use std::{fs, io};

use synod_engine::FoundingId;
use synod_io::file::write_atomically;
use synod_io::sync::lock;
use synod_tasks_client::http::Masters;
use synod_tasks_client::link::{self, Down, Reader, Up, Writer};
use synod_tasks_core::ToAgent;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::Placement;
use crate::founding::OwnFounding;

/// Maximum messages queued for the master. Beyond it the link is closed, and the next registration
/// carries the full state.
pub(crate) const MAX_UNSENT: usize = 16_384;

/// The address of the master that this agent has last had a link to.
static LATEST_MASTER: Mutex<Option<String>> = Mutex::new(None);

/// An event on the link to the master, with the link's number.
pub(crate) enum LinkEvent {
    Opened(u64, mpsc::Sender<Up>),
    Message(u64, Down),
    Closed(u64),
}

/// The nodes that the agent may connect to: those it was started with, and the members that a master reported.
pub(crate) struct KnownMasters {
    configured: Vec<String>,
    saved: Vec<String>,
    file: PathBuf,
    pub(crate) masters: Masters,
}

impl KnownMasters {
    pub(crate) fn load(placement: &Placement) -> Self {
        let (configured, file) = (placement.masters.clone(), placement.home().join("masters"));
        let text = fs::read_to_string(&file).unwrap_or_default();
        let saved: Vec<_> = text.lines().map(str::to_owned).collect();

        // A member without power would cost each request for a task's secrets or files a timeout.
        let latest = Vec::from_iter(lock(&LATEST_MASTER).clone());
        let masters = Masters::new(joined(&latest, &joined(&configured, &saved)));
        Self { configured, saved, file, masters }
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        joined(&self.configured, &self.saved)
    }

    /// The machines of the nodes, where tasks find the cluster's DNS.
    pub(crate) fn hosts(&self) -> Vec<&str> {
        // Configured addresses may be of members that have left, so they count only before the first link.
        let addresses = if self.saved.is_empty() { &self.configured } else { &self.saved };
        let hosts = addresses.iter().filter_map(|address| Some(address.rsplit_once(':')?.0));
        BTreeSet::from_iter(hosts).into_iter().collect()
    }

    fn follow(&mut self, members: Vec<String>) {
        *lock(&LATEST_MASTER) = members.last().cloned();
        self.masters = Masters::new(joined(&members, &self.configured));
        let (before, after) = (BTreeSet::from_iter(&self.saved), BTreeSet::from_iter(&members));
        if before != after {
            match write_atomically(&self.file, members.join("\n").as_bytes()) {
                Ok(()) => self.saved = members,
                Err(error) => tracing::warn!(%error, "the list of masters cannot be saved"),
            }
        }
    }
}

fn joined(first: &[String], others: &[String]) -> Vec<String> {
    first.iter().chain(others.iter().filter(|address| !first.contains(address))).cloned().collect()
}

/// Connects to the master, and reconnects whenever the link breaks.
pub(crate) async fn keep_connected(
    mut known: KnownMasters,
    founding: OwnFounding,
    events: mpsc::Sender<LinkEvent>,
) {
    let mut failures = 0;
    let mut logged = String::new();
    for number in 0.. {
        let begin = Instant::now();
        match link::connect(&mut known.masters).await {
            Ok(((reader, writer), named)) => {
                let on_admission = || founding.remember(named.map(FoundingId));
                let (sender, unsent) = mpsc::channel(MAX_UNSENT);
                events.send(LinkEvent::Opened(number, sender)).await.ok();
                let ended = tokio::select! {
                    ended = receive_frames(number, reader, &events, &mut known, on_admission) => ended,
                    ended = send_frames(writer, unsent) => ended,
                };
                tracing::debug!(?ended, "the link to the master has ended");
                events.send(LinkEvent::Closed(number)).await.ok();
            }
            // The reason can change, for example when nodes return as another founding.
            Err(error) if failures == 8 || failures > 8 && logged != error.to_string() => {
                logged = error.to_string();
                tracing::warn!(%error, "the agent finds no master; its tasks keep running");
            }
            Err(_) => {}
        }
        failures = if begin.elapsed() > Duration::from_secs(10) { 0 } else { failures + 1 };
        sleep(link::pause(failures)).await;
    }
}

async fn receive_frames(
    number: u64,
    mut reader: Reader,
    events: &mpsc::Sender<LinkEvent>,
    known: &mut KnownMasters,
    on_admission: impl Fn(),
) -> io::Result<()> {
    loop {
        let message = match reader.receive().await? {
            Down::Masters { addresses } => {
                known.follow(addresses);
                continue;
            }
            message => message,
        };
        // A master that refuses the agent may be of another founding, and must not bind it.
        if matches!(message, Down::Message(ToAgent::Registered { .. })) {
            on_admission();
        }
        if events.send(LinkEvent::Message(number, message)).await.is_err() {
            return Ok(());
        }
    }
}

async fn send_frames(mut writer: Writer, mut unsent: mpsc::Receiver<Up>) -> io::Result<()> {
    while let Some(message) = unsent.recv().await {
        if !writer.push(&message) || unsent.is_empty() {
            tokio::time::timeout(Duration::from_secs(10), writer.flush()).await??;
        }
    }
    Ok(())
}
