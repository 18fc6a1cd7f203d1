//! Flips bits in the files of one node, and waits until the node has healed without any command.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::time::Duration;

use synod_engine::Random;
use synod_io::process::Signal;
use tokio::time::{sleep, timeout};

use super::Kind;
use super::members::wait_until_serving;
use super::processes::{start, terminate};
use crate::torture::files::{FileKind, Flip, LOG, SNAPSHOTS};
use crate::torture::{Flips, Target, Verdict};

/// Number of bits that one fault flips, at most.
const BITS: usize = 36;
/// Interval between checks of the repair. Each may read the whole log.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which a restart waits for the list of a node's live bytes, which may need a leader.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of the node while its bits flip.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Killed,
    Running,
    Stopped,
}

/// The flipped bits in one kind of file.
struct Hit {
    kind: &'static FileKind,
    flipped: usize,
    unhealed: Vec<Flip>,
}

pub(super) async fn flip(target: &Target, random: &mut Random) -> Result<(), Verdict> {
    let Some(mut reserved) = target.victim(random).await else { return Ok(()) };
    if !reserved.lose_data() {
        return Ok(());
    }
    let node = reserved.node;

    // The states take turns, so that a short run covers them all.
    let turn = target.timeline.count(Kind::Bitflip);
    let (state, word) =
        [(State::Killed, "killed"), (State::Running, "running"), (State::Stopped, "stopped")]
            [turn % 3];
    wait_until_serving(target, node).await;
    match state {
        State::Killed => drop(target.cluster().end(node, Signal::KILL).await),
        State::Running => {}
        State::Stopped => terminate(target, node).await?,
    }

    let logged_bytes = fs::metadata(target.cluster().log(node)).map_or(0, |log| log.len());
    let mut hits = flip_bits(target, node, &kinds(target, state, turn), random).await;
    if state != State::Running {
        start(target, node)?;
    }
    if hits.is_empty() {
        return Ok(());
    }

    let counts =
        Vec::from_iter(hits.iter().map(|hit| format!("{} in {}", hit.flipped, hit.kind.name)));
    let fault =
        target.timeline.fault(Kind::Bitflip, format!("node {node}, {word}: {}", counts.join(", ")));
    loop {
        let unmet = unmet(target, node, &mut hits).await;
        let log = read_log(target, node, logged_bytes);
        let count = |hit: &Hit| (hit.kind.name.into(), hit.count(target, node, state, &log));
        fault.set_flips(hits.iter().map(count).collect());

        let Some(unmet) = unmet else { break };
        fault.awaits(unmet);
        sleep(POLL_INTERVAL).await;
    }
    super::disks::remove_damaged_data(target, node);
    Ok(())
}

/// The kinds of files that a fault damages.
fn kinds(target: &Target, state: State, turn: usize) -> Vec<&'static FileKind> {
    // A node that starts gives up its log and its snapshots at the first damage in either.
    let own: &[&FileKind] = match (state, turn % 2) {
        (State::Running, _) => &[&LOG, &SNAPSHOTS],
        (State::Killed | State::Stopped, 0) => &[&LOG],
        (State::Killed | State::Stopped, _) => &[&SNAPSHOTS],
    };
    [own, &target.file_kinds].concat()
}

async fn flip_bits(
    target: &Target,
    node: u64,
    kinds: &[&'static FileKind],
    random: &mut Random,
) -> Vec<Hit> {
    let mut hits = Vec::new();
    for &kind in kinds {
        let extents = timeout(LIST_TIMEOUT, (kind.live)(target, node)).await.ok().flatten();
        let flips = Flip::some(extents.unwrap_or_default(), BITS / kinds.len(), random);
        flips.iter().for_each(|flip| tracing::info!("flipped a bit in {flip}"));
        if !flips.is_empty() {
            hits.push(Hit { kind, flipped: flips.len(), unhealed: flips });
        }
    }
    hits
}

/// The reason why another node must not be damaged yet, if any.
async fn unmet(target: &Target, node: u64, hits: &mut [Hit]) -> Option<String> {
    for Hit { kind, unhealed, .. } in &mut *hits {
        unhealed.retain(Flip::is_there);
        // A bit is also harmless once the node no longer needs that place.
        if !unhealed.is_empty()
            && let Some(live) = (kind.live)(target, node).await
        {
            unhealed.retain(|flip| flip.is_within(&live));
        }
    }
    if let Some(flip) = hits.iter().find_map(|hit| hit.unhealed.first()) {
        return Some(format!("{flip} is not repaired"));
    }

    if timeout(POLL_INTERVAL, target.ready(node)).await.is_err() {
        return Some("the node is not ready".into());
    }
    for kind in &target.file_kinds {
        if let Some(why) = (kind.lack_of_copies)(target).await {
            return Some(why);
        }
    }
    None
}

/// The text that a node has logged from this offset on.
fn read_log(target: &Target, node: u64, offset: u64) -> String {
    let mut bytes = Vec::new();
    if let Ok(mut file) = File::open(target.cluster().log(node)) {
        // After a failure, the damage counts as not reported.
        file.seek(SeekFrom::Start(offset)).and_then(|_| file.read_to_end(&mut bytes)).ok();
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

impl Hit {
    fn count(&self, target: &Target, node: u64, state: State, log: &str) -> Flips {
        let dir = target.cluster().data(node).join(self.kind.dir).display().to_string();
        let is_reported = log.lines().any(|line| line.contains("damaged") && line.contains(&dir));
        Flips {
            bits: self.flipped,
            bits_while_running: if state == State::Running { self.flipped } else { 0 },
            bits_healed: self.flipped - self.unhealed.len(),
            faults: 1,
            faults_reported: is_reported.into(),
        }
    }
}
