//! The members of an etcd cluster: those in its newest `.snap` file, and the log's later changes.
//!
//! The database lists members too, but the restore of etcd 3.4 leaves the old cluster's there.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;
use synod_error::{ErrorMessage, bail};

use super::records::{ConfChange, Entry, RaftSnapshot, SnapFile, decode};
use super::wal::Log;
use super::{Error, Position};

/// The kinds of changes.
const ADD: i32 = 0;
const REMOVE: i32 = 1;
const UPDATE: i32 = 2;
const ADD_LEARNER: i32 = 3;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Member {
    /// The member's name. It may be empty.
    pub name: String,
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    #[serde(rename = "isLearner")]
    pub is_learner: bool,
    /// In a change: whether it promotes a learner.
    #[serde(rename = "isPromote")]
    is_promotion: bool,
}

#[derive(Default)]
pub(super) struct Membership {
    pub(super) members: BTreeMap<u64, Member>,
    removed: BTreeSet<u64>,
    pub(super) has_v2_keys: bool,
}

impl Membership {
    /// Reads the newest snapshot in `dir` that `log` confirms. Returns its position too.
    pub(super) fn read(dir: &Path, log: &Log) -> Result<(Position, Self), Error> {
        // etcd saves a leader's snapshot before the state that commits it, and may stop in between.
        let committed = log.snapshots.iter().filter(|snapshot| snapshot.index <= log.commit);
        let newest = committed.max_by_key(|snapshot| snapshot.index).copied().unwrap_or_default();
        if newest.index == 0 {
            return Ok((Position::default(), Self::default()));
        }
        let path = dir.join(format!("{:016x}-{:016x}.snap", newest.term, newest.index));
        let bytes = std::fs::read(&path).map_err(Error::io(&path))?;
        let membership = Self::decode(&bytes).map_err(|why| Error::damaged(&path, why))?;
        Ok((newest, membership))
    }

    fn decode(bytes: &[u8]) -> Result<Self, ErrorMessage> {
        let file: SnapFile = decode(bytes, "the file")?;
        if crc32c::crc32c(&file.data) != file.crc {
            bail!("it does not match its checksum");
        }
        let snapshot: RaftSnapshot = decode(&file.data, "the snapshot")?;
        let tree: Value = serde_json::from_slice(&snapshot.data).map_err(ErrorMessage::new)?;

        // The folder `0` describes the cluster, and `1` has the keys of the v2 API.
        let root = &tree["Root"]["Children"];
        let cluster = &root["0"]["Children"];
        let has_v2_keys = children(&root["1"]).next().is_some();
        let mut membership = Self { has_v2_keys, ..Self::default() };
        let id = |name: &str| u64::from_str_radix(name, 16).map_err(|_| "a member's id is invalid");
        for (name, node) in children(&cluster["members"]) {
            let part = |part: &str| {
                serde_json::from_str::<Member>(node["Children"][part]["Value"].as_str()?).ok()
            };
            let member = part("raftAttributes").ok_or("a member has no address")?;
            let attributes = part("attributes").unwrap_or_default();
            membership.members.insert(id(name)?, Member { name: attributes.name, ..member });
        }
        for (name, _) in children(&cluster["removed_members"]) {
            membership.removed.insert(id(name)?);
        }
        Ok(membership)
    }

    /// Applies a change of members. Like etcd, skips one that is invalid by now.
    pub(super) fn apply(&mut self, entry: &Entry) -> Result<(), ErrorMessage> {
        if !entry.changes_members() {
            return Ok(());
        }
        let change: ConfChange = decode(&entry.data, "a change of members")?;
        let id = change.member;
        if change.kind == REMOVE {
            self.removed.extend(self.members.remove(&id).map(|_| id));
            return Ok(());
        }

        let new: Member = serde_json::from_slice(&change.context)
            .map_err(|_| format!("entry {} names no member", entry.index))?;
        let others = self.members.iter().filter(|(other, _)| **other != id);
        let is_url_taken =
            others.flat_map(|(_, other)| &other.peer_urls).any(|url| new.peer_urls.contains(url));
        match (change.kind, self.members.get_mut(&id)) {
            (ADD, Some(member)) if new.is_promotion => member.is_learner = false,
            (ADD | ADD_LEARNER, None)
                if !new.is_promotion && !is_url_taken && !self.removed.contains(&id) =>
            {
                self.members.insert(id, new);
            }
            (UPDATE, Some(member)) if !is_url_taken => member.peer_urls = new.peer_urls,
            _ => {}
        }
        Ok(())
    }
}

fn children(folder: &Value) -> impl Iterator<Item = (&String, &Value)> {
    folder["Children"].as_object().into_iter().flatten()
}
