//! The record of imports in the store's metadata. It separates copies from synod's own data.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::note;
use synod_client::KvClient;
use synod_client::mvcc::{Configure, Output, Read, Write};
use synod_kv_core::limits::MAX_METADATA_BYTES;

use super::rights::Right;

/// The revision up to which the keys are copies, in decimal.
const REVISION: &str = "import/revision";
/// The prefix of the numbered pieces of a list. Each line is `+` or `-`, and a right.
const RIGHTS: &str = "import/rights/";
/// The rest of an entry is for its name.
const PIECE_BYTES: usize = MAX_METADATA_BYTES - 64;

pub(super) async fn metadata(kv: &KvClient) -> Result<BTreeMap<String, Bytes>> {
    match kv.evaluate(Read::Settings).await?.output {
        Output::Settings(settings) => Ok(settings.metadata.clone()),
        _ => Err(Failure::new(Exit::NotDone, "synod gave no settings")),
    }
}

async fn set(kv: &KvClient, name: String, value: Bytes) -> Result<()> {
    Ok(kv.execute(Write::Configure(Configure::Metadata(name, Some(value)))).await.map(drop)?)
}

/// The revision after which all keys were written at synod. It is 0 without an import.
pub(super) async fn copied_revision(kv: &KvClient) -> Result<u64> {
    let metadata = metadata(kv).await?;
    Ok(metadata.get(REVISION).and_then(|text| str::from_utf8(text).ok()?.parse().ok()).unwrap_or(0))
}

/// Records the revision of a copy that is visible. A failure only makes later comparisons stricter.
pub(super) async fn set_copied_revision(kv: &KvClient, revision: u64) {
    if set(kv, REVISION.into(), revision.to_string().into()).await.is_err() {
        note!("warning: the copy's revision is not recorded, so expired keys will count as extra");
    }
}

async fn pieces(kv: &KvClient) -> Result<Vec<Bytes>> {
    let entries = metadata(kv).await?.into_iter();
    Ok(entries.filter_map(|(name, piece)| name.starts_with(RIGHTS).then_some(piece)).collect())
}

pub(super) async fn imported_rights(kv: &KvClient) -> Result<BTreeSet<String>> {
    let mut rights = BTreeSet::new();
    for line in String::from_utf8_lossy(&pieces(kv).await?.concat()).lines() {
        if let Some(right) = line.strip_prefix('+') {
            rights.insert(right.to_owned());
        } else if let Some(right) = line.strip_prefix('-') {
            rights.remove(right);
        }
    }
    Ok(rights)
}

/// Records sorted rights as imported.
pub(super) async fn add_rights(kv: &KvClient, rights: &[Right]) -> Result<()> {
    // A new user or role stands for all that belongs to it.
    let needs_line =
        |right: &&Right| right.owner() == **right || rights.binary_search(&right.owner()).is_err();
    append(kv, rights.iter().filter(needs_line).map(|right| format!("\n+{right}")).collect()).await
}

/// Frees the names of deleted rights for synod's own use.
pub(super) async fn remove_rights(kv: &KvClient, rights: &[Right]) -> Result<()> {
    append(kv, rights.iter().map(|right| format!("\n-{right}")).collect()).await
}

/// Each line begins with its line break, so a line that an interruption has cut off harms no other.
async fn append(kv: &KvClient, lines: String) -> Result<()> {
    for (number, piece) in (pieces(kv).await?.len()..).zip(lines.as_bytes().chunks(PIECE_BYTES)) {
        set(kv, format!("{RIGHTS}{number:04}"), Bytes::copy_from_slice(piece)).await?;
    }
    Ok(())
}
