//! Takes over the data that ZooKeeper has left in the servers' directories.
//!
//! Each server offers the last zxid of its files. Once a majority has, the one with the newest imports
//! them through the log. The files are only read.

use std::time::Duration;

use crate::files::Directory;
use synod_consensus::{Outcome, Refusal};
use synod_error::ErrorMessage;
use synod_io::sync::lock;
use synod_io::task::spawn_blocking;
use synod_lifecycle::Problem;
use synod_zookeeper_core::{Applied, Command, Error, Import, Origin, State};
use tokio::time::{Instant, sleep};

use crate::host::{Facts, Host};
use crate::replica::Shared;
use crate::settings::Settings;

const CHECK_INTERVAL: Duration = Duration::from_millis(25);
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Time without a majority after which an upload is reported as failed, and begins again.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The memory of a tree, for each byte of its upload.
const TREE_FACTOR: usize = 2;

const IGNORED: &str = "it has data of ZooKeeper, but a majority has started empty";
const IGNORED_ADVICE: &str =
    "load its dataDir with `synod zookeeper import`, or move version-2 away and restart it";

/// The reason why a step of an import was not applied. Every step may be repeated.
#[derive(Debug)]
pub(crate) enum NotImported {
    Unavailable,
    Full(String),
    Refused(Error),
}

impl std::fmt::Display for NotImported {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Unavailable => "this node does not follow a majority now",
            Self::Full(why) => why,
            Self::Refused(Error::NotEmpty) => {
                "the tree has nodes already, and an import needs an empty one"
            }
            Self::Refused(Error::BadVersion) => "another import has begun",
            Self::Refused(_) => "the upload is damaged",
        })
    }
}

pub(crate) async fn propose(shared: &Shared, step: Import<'_>) -> Result<(), NotImported> {
    let growth_bytes =
        if let Import::Piece { bytes, .. } = step { TREE_FACTOR * bytes.len() } else { 0 };
    let memory = shared.log().memory().reserve(growth_bytes);
    let _memory = memory.map_err(|exceeded| NotImported::Full(exceeded.to_string()))?;
    match shared.write(Command::Import(step).encode()).await {
        Outcome::Done(Applied::Failed(error)) => Err(NotImported::Refused(error)),
        Outcome::Done(_) => Ok(()),
        Outcome::Refused(refusal @ Refusal::DiskFull { .. }) => {
            Err(NotImported::Full(refusal.to_string()))
        }
        Outcome::Refused(Refusal::TooLarge { .. }) => Err(NotImported::Refused(Error::Marshalling)),
        Outcome::Refused(_) | Outcome::Unknown => Err(NotImported::Unavailable),
    }
}

fn directory(settings: &Settings) -> Option<Result<Directory, ErrorMessage>> {
    let listed = Directory::list(settings.data_dir.as_ref()?, settings.data_log_dir.as_deref());
    Some(listed.map_err(ErrorMessage::new))
}

pub(crate) fn has_old_data(settings: &Settings) -> bool {
    matches!(directory(settings), Some(Ok(directory)) if !directory.is_empty())
}

/// Returns once the first data of the cluster is settled. A failure is logged and shown in the
/// node's health, and the step is tried again, because only an operator can remove its cause.
pub(crate) async fn run(host: &Host) {
    let mut own = None;
    while host.settings.data_dir.is_some() {
        if !host.shared.is_current().await {
            sleep(CHECK_INTERVAL).await;
            continue;
        }
        let origin = host.shared.lock().server.state().origin().clone();
        let step = match origin {
            Origin::Settled(0) if host.has_old_data => {
                tracing::error!(
                    "zookeeper: this server does not serve: {IGNORED}; {IGNORED_ADVICE}"
                );
                break;
            }
            Origin::Settled(_) => break,
            // A majority of empty servers must not be faster than a running one with files.
            Origin::Offered(offers)
                if !host.has_old_data
                    && host.settings.ensemble().is_some()
                    && host.placement.awaits_files(|id| offers.contains_key(&id)) =>
            {
                Ok(())
            }
            Origin::Offered(offers) if !offers.contains_key(&host.file.id) => {
                offer(host, &mut own).await
            }
            Origin::Chosen(server) if server == host.file.id => upload(host, &mut own).await,
            Origin::Offered(_) | Origin::Chosen(_) => Ok(()),
        };
        lock(&host.failure).clone_from(&step.clone().err());
        if let Err(why) = step {
            tracing::error!("zookeeper: cannot start the tree: {why}");
            sleep(RETRY_PAUSE).await;
        }
        sleep(CHECK_INTERVAL).await;
    }
    lock(&host.failure).take();
}

/// This server's files, which are read once.
async fn load<'a>(host: &Host, own: &'a mut Option<State>) -> Result<&'a State, ErrorMessage> {
    if let Some(state) = own {
        return Ok(state);
    }
    let directory = directory(&host.settings).expect("the settings name a directory")?;
    let read = spawn_blocking(move || {
        directory.check_listing().map_err(ErrorMessage::new)?;
        if !directory.is_empty() {
            return directory.read().map(|(state, _)| state).map_err(ErrorMessage::new);
        }
        let mut state = State::default();
        state.zxid = 0;
        Ok(state)
    });
    Ok(own.insert(read.await.map_err(|_| "the files were not read")??))
}

async fn offer(host: &Host, own: &mut Option<State>) -> Result<(), ErrorMessage> {
    let voters = host.shared.log().status().log.members.quorum();
    if !voters.contains(host.file.id()) {
        return Ok(());
    }
    let needed = voters.incoming().majority() as u64;
    let step = Import::Offer { server: host.file.id, zxid: load(host, own).await?.zxid, needed };
    match propose(&host.shared, step).await {
        Ok(()) | Err(NotImported::Unavailable) => Ok(()),
        Err(error) => Err(ErrorMessage::new(error)),
    }
}

/// Repeats a step while no majority takes it.
async fn repeat<F>(timeout: Duration, attempt: impl Fn() -> F) -> Result<(), ErrorMessage>
where
    F: Future<Output = Result<(), NotImported>>,
{
    let begin = Instant::now();
    loop {
        match attempt().await {
            Err(NotImported::Unavailable) if begin.elapsed() < timeout => {}
            result => return result.map_err(ErrorMessage::new),
        }
        sleep(CHECK_INTERVAL).await;
    }
}

async fn upload(host: &Host, own: &mut Option<State>) -> Result<(), ErrorMessage> {
    let state = load(host, own).await?;
    let upload = synod_io::random::u64();
    for (number, piece) in (0..).zip(state.pieces()) {
        let step = Import::Piece { upload, number, bytes: &piece };
        repeat(STEP_TIMEOUT, || propose(&host.shared, step)).await?;
    }
    repeat(STEP_TIMEOUT, || propose(&host.shared, Import::Finish { upload })).await?;
    let (nodes, zxid) = (state.tree.node_count(), format!("0x{:x}", state.zxid));
    tracing::info!(
        nodes,
        zxid,
        "zookeeper: took over ZooKeeper's data, whose files stay unchanged"
    );
    Ok(())
}

/// The reason why this server lacks the data that ZooKeeper has left, if it does.
pub(crate) fn problem(facts: &Facts, origin: &Origin) -> Option<Problem> {
    facts.settings.data_dir.as_ref()?;
    let advice = "`synod zookeeper import` loads a directory into an empty tree";
    Some(match origin {
        Origin::Offered(_) => {
            let what = "a majority of the servers has not reported ZooKeeper's files yet";
            Problem::error("awaits_data", what, "start the other servers")
        }
        Origin::Chosen(server) => {
            let what = format!(
                "the cluster waits for the newest files of ZooKeeper, from server {server}"
            );
            Problem::error("awaits_data", what, format!("keep that server running, or: {advice}"))
        }
        Origin::Settled(0) if facts.has_old_data => Problem::error(
            "data_ignored",
            format!("node {} does not serve: {IGNORED}", facts.file.id),
            IGNORED_ADVICE,
        ),
        Origin::Settled(_) => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn a_step_ends_at_its_timeout_or_at_a_refusal() {
        let late = repeat(2 * CHECK_INTERVAL, || ready(Err(NotImported::Unavailable))).await;
        assert_eq!(late, Err(ErrorMessage::new(NotImported::Unavailable)));

        let refusal = || NotImported::Refused(Error::NotEmpty);
        let refused = repeat(Duration::MAX, || ready(Err(refusal()))).await;
        assert_eq!(refused, Err(ErrorMessage::new(refusal())));
    }
}
