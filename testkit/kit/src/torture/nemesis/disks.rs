//! Storage faults: a torn log tail, which a node must truncate at startup; a flipped bit in synced
//! data, after which it must rejoin; and full or frozen disks.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use synod_engine::Random;
use synod_error::ErrorMessage;
use synod_io::process::Signal;
use synod_wal::{Log, Survey};

use super::processes::start;
use super::{Kind, log_uniform};
use crate::torture::target::Target;
use crate::torture::verdict::Verdict;

/// Maximum size of a torn tail.
const MAX_TORN_BYTES: u64 = 100_000;

/// Kills a node and writes a torn tail after its last batch, as an unsynced write could leave.
pub(super) async fn torn(target: &Target, random: &mut Random) -> Result<(), Verdict> {
    let Some(reserved) = target.victim(random).await else { return Ok(()) };
    let node = reserved.node;
    let fault = target.timeline.fault(Kind::Torn, format!("node {node}"));
    target.cluster().end(node, Signal::KILL).await;
    if let Some(survey) = survey(target, node)? {
        let description = tear(&survey, random).map_err(|error| injection_failed(node, &error))?;
        fault.add(&description);
    }
    target.sleep_until_healing(log_uniform(random, 20, 1_000)).await;
    start(target, node)
}

/// Kills a node and flips a bit in a batch that is known to be synced. The node must give up its
/// log, and rejoin by itself.
pub(super) async fn damage(target: &Target, random: &mut Random) -> Result<(), Verdict> {
    let Some(mut reserved) = target.victim(random).await else { return Ok(()) };
    if !reserved.lose_data() {
        return Ok(());
    }
    let node = reserved.node;
    let fault = target.timeline.fault(Kind::Damage, format!("node {node}"));
    target.cluster().end(node, Signal::KILL).await;
    let survey = survey(target, node)?.filter(|survey| !survey.proven.is_empty());
    let Some(survey) = survey else {
        fault.add(", whose log has no batch that is known to be synced");
        return start(target, node);
    };
    let location = flip(&survey, random).map_err(|error| injection_failed(node, &error))?;
    fault.add(&format!(", {location}"));
    start(target, node)?;
    fault.awaits(format!("node {node} is not ready"));
    target.ready(node).await;
    let mut entries =
        std::fs::read_dir(target.cluster().data(node)).into_iter().flatten().flatten();
    if !entries.any(|entry| entry.file_name().to_string_lossy().starts_with("damaged-")) {
        return Err(Verdict::Violation(format!("node {node} runs with a damaged log: {location}")));
    }
    remove_damaged_data(target, node);
    Ok(())
}

/// Fills or freezes the disk of a node for a while.
pub(super) async fn fill_or_freeze(target: &Target, random: &mut Random) -> Result<(), Verdict> {
    let Some(reserved) = target.victim(random).await else { return Ok(()) };
    let node = reserved.node;
    let Some(disk) = target.cluster().disk(node) else { return Ok(()) };
    let failed = |why: ErrorMessage| Verdict::Died(format!("the disk of node {node}: {why}"));
    if random.below(2) == 0 {
        let _fault = target.timeline.fault(Kind::Disk, format!("node {node}, full"));
        disk.fill().map_err(|error| failed(ErrorMessage::new(error)))?;
        target.sleep_until_healing(log_uniform(random, 500, 8_000)).await;
        disk.free();
    } else {
        let _fault = target.timeline.fault(Kind::Disk, format!("node {node}, frozen"));
        disk.freeze().map_err(failed)?;
        target.sleep_until_healing(log_uniform(random, 100, 15_000)).await;
        disk.thaw().map_err(failed)?;
    }
    Ok(())
}

/// Removes the damaged data that a node has set aside, because long runs repair often.
pub(super) fn remove_damaged_data(target: &Target, node: u64) {
    let entries = std::fs::read_dir(target.cluster().data(node)).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_name().to_string_lossy().contains("damaged-")) {
        // Data that stays only takes space.
        std::fs::remove_dir_all(entry.path()).ok();
    }
}

/// Finds the end and the synced batches of a stopped node's log.
fn survey(target: &Target, node: u64) -> Result<Option<Survey>, Verdict> {
    Log::survey(&target.cluster().data(node).join("log")).map_err(|error| {
        Verdict::Violation(format!("after kill -9 the log of node {node} is refused: {error}"))
    })
}

fn injection_failed(node: u64, error: &io::Error) -> Verdict {
    Verdict::Died(format!("the log of node {node} could not be modified: {error}"))
}

/// Writes a torn tail: random bytes, or a copy of an earlier batch.
fn tear(survey: &Survey, random: &mut Random) -> io::Result<String> {
    let file = File::options().read(true).write(true).open(&survey.file)?;
    let room = file.metadata()?.len().saturating_sub(survey.end).min(MAX_TORN_BYTES);
    if room == 0 {
        return Ok(", whose segment is full".into());
    }
    let batch_index = random.below(survey.proven.len() as u64 + 1) as usize;
    let bytes = match survey.proven.get(batch_index) {
        Some(batch) => {
            let mut bytes = vec![0; (batch.end - batch.start).min(room) as usize];
            file.read_exact_at(&mut bytes, batch.start)?;
            bytes
        }
        None => (0..random.between(1, room)).map(|_| random.bits() as u8).collect(),
    };
    file.write_all_at(&bytes, survey.end)?;
    let kind = if batch_index < survey.proven.len() { "of an earlier batch" } else { "of noise" };
    Ok(format!(", {} bytes {kind} after the end of its log", bytes.len()))
}

/// Flips a bit in a synced batch and describes its location.
fn flip(survey: &Survey, random: &mut Random) -> io::Result<String> {
    let file = File::options().read(true).write(true).open(&survey.file)?;
    let batch = &survey.proven[random.below(survey.proven.len() as u64) as usize];
    let at = random.between(batch.start, batch.end - 1);
    let mut byte = [0];
    file.read_exact_at(&mut byte, at)?;
    byte[0] ^= 1 << random.below(8);
    file.write_all_at(&byte, at)?;
    let name = survey.file.file_name().unwrap_or_default();
    Ok(format!("a bit flipped at offset {at} of {}", name.display()))
}
