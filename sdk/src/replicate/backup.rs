//! The file of a backup, and the directory that is made from it.
//!
//! The file is a series of frames with checksums: a [`Header`], the chunks of a snapshot, and an empty
//! frame. The frames are numbered in their field `group`.

use std::fs::{self, File};
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::frame;
use synod_consensus::{Epoch, Index, Membership, RestoreError, StateMachine};
use synod_engine::{ClusterId, SmallMap};
use synod_io::file::{Replacement, create_dir_durably, rename_durably};
use synod_io::sync::lock;
use synod_net::Framed;
use synod_runtime::restore::Restored;
use synod_runtime::{Founding, Frozen, NodeConfig};

use super::Config;
use super::config::GROUP;
use super::directory::{Record, accept_type_change};
use super::encoding::postcard;
use super::replica::Replica;
use crate::peers::{self, invalid};

/// The kind of all frames. It changes with the format.
const KIND: u8 = 0xb1;
const MAX_FRAME_BYTES: usize = 16 << 20;

#[derive(Serialize, Deserialize)]
struct Header {
    record: Record,
    index: Index,
}

pub(super) async fn write(replica: &Replica, path: &Path) -> io::Result<()> {
    let frozen = replica.freezer.freeze().await;
    let frozen =
        frozen.map_err(|refusal| io::Error::other(format!("cannot take a backup: {refusal}")))?;
    let frozen =
        frozen.ok_or_else(|| io::Error::other("cannot take a backup: the node is no member"))?;
    replica.check_no_upgrade("backup").await?;
    let header = postcard(&Header { record: lock(&replica.record).clone(), index: frozen.index });

    let target = path.to_owned();
    let write_all = move || {
        let mut file = Replacement::create_unique(&target, 0o600)?;
        let payloads = [header].into_iter().chain(frozen.chunks()).chain([Bytes::new()]);
        for (number, payload) in (0..).zip(payloads) {
            let mut bytes = Vec::new();
            frame::write(KIND, number, &mut bytes, |out| out.extend_from_slice(&payload));
            file.write_all(&bytes)?;
        }
        file.commit().map(drop)
    };
    let written = synod_io::task::spawn_blocking(write_all).await.map_err(|panic| {
        io::Error::other(
            lock(&replica.program.snapshot_failure).clone().unwrap_or(panic.to_string()),
        )
    })?;
    written.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

/// Reads the payloads of a backup in order.
struct Payloads {
    file: Framed<File>,
    number: u32,
}

impl Payloads {
    fn open(path: &Path) -> io::Result<(Header, Self)> {
        let mut payloads = Self { file: Framed::new(File::open(path)?), number: 0 };
        let header = payloads.next()?.unwrap_or_default();
        Ok((synod_codec::decode(&header).map_err(io::Error::other)?, payloads))
    }

    /// `None` at the end of the backup.
    fn next(&mut self) -> io::Result<Option<Bytes>> {
        let frame = self.file.receive_blocking(|buffer| frame::read(buffer, MAX_FRAME_BYTES));
        match frame {
            Ok(frame) if (frame.kind, frame.group) == (KIND, self.number) => {
                self.number += 1;
                Ok(Some(frame.payload).filter(|payload| !payload.is_empty()))
            }
            Err(error) if error.raw_os_error().is_some() => Err(error),
            _ => Err(io::Error::other("it is damaged, incomplete, or no backup of synod-sdk")),
        }
    }
}

pub(super) fn restore(config: &Config, path: &Path) -> io::Result<()> {
    peers::check(config.id.0, &config.peers)?;
    let dir = std::path::absolute(&config.dir)?;
    if dir.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(invalid(format!("{} is not empty", dir.display())));
    }
    let read_all = Payloads::open(path).and_then(|(header, mut payloads)| {
        while payloads.next()?.is_some() {}
        Ok(header)
    });
    let Header { record, index } =
        read_all.map_err(|error| invalid(format!("{}: {error}", path.display())))?;
    if record.name != config.name {
        return Err(invalid(format!(
            "{} is a backup of the group {:?}",
            path.display(),
            record.name
        )));
    }

    // A node would found a group with a part of the data in a directory that a crash has left half written.
    let partial = dir.with_added_extension("restoring");
    dir.parent().map_or(Ok(()), create_dir_durably)?;
    fs::remove_dir_all(&partial).ok();
    let cluster = ClusterId(synod_io::random::u64());
    let nowhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let settings = NodeConfig {
        engine: config.log.engine.written(),
        ..NodeConfig::new(config.id, cluster, &partial, nowhere, SmallMap::new())
    };
    let state = Frozen::of(&Backup(path.into()), index.max(Index(1)), Epoch(0));
    let founders = Arc::new(Membership::founded_by(&[config.id].into_iter().collect()));
    let groups = [Restored { group: GROUP, service: "sdk", state: &state }];
    let restored =
        synod_hosted_logs::restore_founder(config.log.engine, &settings, &founders, &groups);
    let finish = || {
        restored.map_err(io::Error::other)?;
        Founding::waive(&partial)?;
        record.write(&partial)?;

        // Earlier releases let a type change after its backup. The only member has no replica to differ from.
        accept_type_change(&partial)?;
        rename_durably(&partial, &dir).map_err(|error| {
            let advice = "if it is a mount point, use a folder in it";
            invalid(format!("cannot replace {}: {error}; {advice}", dir.display()))
        })
    };
    finish().inspect_err(|_| drop(fs::remove_dir_all(&partial)))
}

/// The state in a backup, which the runtime copies into a snapshot.
struct Backup(PathBuf);

impl StateMachine for Backup {
    type Response = ();
    type Query = ();
    type Answer = ();
    type Frozen = PathBuf;

    fn apply(&mut self, _: Index, _: &[u8]) {}

    fn read(&self, (): &()) {}

    fn freeze(&self) -> PathBuf {
        self.0.clone()
    }

    fn chunks(path: &PathBuf) -> impl Iterator<Item = Bytes> {
        // The file was whole a moment ago. Only a panic makes the runtime discard a snapshot.
        let failed = |error: io::Error| -> ! { resume_unwind(Box::new(error)) };
        let (_, mut payloads) = Payloads::open(path).unwrap_or_else(|error| failed(error));
        std::iter::from_fn(move || payloads.next().unwrap_or_else(|error| failed(error)))
    }

    fn restore(&self, _: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        Err(RestoreError("a backup is only read".into()))
    }
}
