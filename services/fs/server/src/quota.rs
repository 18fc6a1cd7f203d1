//! Checks a command against the service's share of the memory, and against the quotas that open uploads
//! use up. Every port of the file system passes here.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use synod_consensus::{Refusal, StateMachine};
use synod_fs_client::wire::Declined;
use synod_fs_namespace::chunks::RequestId;
use synod_fs_namespace::inode::{InodeError, Op};
use synod_fs_namespace::objects::ObjectOp;
use synod_fs_namespace::{Change, Command, Done, Entry, Error, Namespace, Response};
use synod_io::sync::lock;
use synod_io::task::spawn_read_only;
use synod_io::{clock, random};
use synod_runtime::MemoryReservation;
use synod_runtime::budget::Resource::Memory;
use tokio::sync::{Mutex, MutexGuard};

use crate::master::Master;

/// The least amount by which a restore may exceed the quota. Any node can be a few MiB above it.
const MIN_RESTORE_EXCESS_BYTES: usize = 16 << 20;

#[derive(Default)]
pub(crate) struct Uploads {
    /// Whether parts counted towards a quota a moment ago. Puts need no check otherwise.
    pub(crate) are_limited: AtomicBool,
    /// Held from the check of a part until it is applied, so that two cannot take the same room.
    turn: Mutex<()>,
}

fn busy() -> Declined {
    Declined::Refused(Refusal::Busy.to_string())
}

/// Refuses a part or an object that does not fit beside the open uploads. Hold the guard until the
/// command is applied.
pub(crate) async fn admit_object<'a>(
    master: &'a Master,
    command: &Command,
) -> Result<Result<Option<MutexGuard<'a, ()>>, Response>, Declined> {
    let Command::Inode(_, _, op) = command else { return Ok(Ok(None)) };
    let Some(op) = op.object_op() else { return Ok(Ok(None)) };
    let Uploads { are_limited, turn } = &master.uploads;
    let turn = match op {
        ObjectOp::PutPart(..)
            if master.group.look(Namespace::has_limited_uploads).await.ok_or_else(busy)? =>
        {
            are_limited.store(true, Relaxed);
            Some(turn.lock().await)
        }
        ObjectOp::Put(_) | ObjectOp::PutCopy(_) if are_limited.load(Relaxed) => None,
        _ => return Ok(Ok(None)),
    };

    master.catch_up().await?;
    let command = command.clone();
    let op = op.clone();
    let exceeds = move |state: &Namespace| {
        state.earlier_response(&command).is_none() && state.exceeds_quota(&op)
    };
    Ok(match master.group.look(exceeds).await.ok_or_else(busy)? {
        true => Err(Ok(Done::Inode(Err(InodeError::OverQuota)))),
        false => Ok(turn),
    })
}

/// Reserves memory for `command`, whose log entry is `entry`, or returns the response that refuses it.
pub(crate) async fn admit(
    master: &Master,
    command: &Command,
    entry: &Bytes,
) -> Result<Result<MemoryReservation, Response>, Declined> {
    // A pack shrinks the state.
    if master.pressure.is_for_pack(command) {
        return Ok(Ok(MemoryReservation::default()));
    }
    let quota = master.group.memory();

    // The contents of small files must not crowd out names. After `NoRoom`, the client writes them
    // to chunk servers instead.
    let has_contents = matches!(command, Command::Inode(_, _, op) if op.contents_bytes() > 0);
    let account = quota.account();
    let refuses_contents = has_contents && account.used(Memory) > account.room(Memory);
    let estimate_bytes = command.max_growth_bytes();
    if !refuses_contents
        && estimate_bytes < usize::MAX
        && let Ok(reservation) = quota.reserve(estimate_bytes)
    {
        return Ok(Ok(reservation));
    }

    if !refuses_contents && estimate_bytes < usize::MAX && has_room_for_restore(master)? {
        return Ok(Ok(MemoryReservation::default()));
    }

    // The command may repeat one that has taken effect, which only a current state shows. The size
    // of a snapshot takes a walk of its tree, so it is measured on a copy.
    master.catch_up().await?;
    let state = master.group.look(Namespace::clone).await.ok_or_else(busy)?;
    let entry = entry.clone();
    let growth_bytes =
        spawn_read_only(move || state.growth_bytes(&entry)).await.map_err(|_| busy())?;

    if refuses_contents && growth_bytes > 0 {
        return Ok(Err(Ok(Done::Inode(Err(InodeError::NoRoom)))));
    }
    let refusal = match quota.reserve(growth_bytes) {
        Ok(reservation) => return Ok(Ok(reservation)),
        Err(exceeded) if exceeded.is_transient() => return Err(busy()),
        Err(exceeded) if exceeded.is_disk() => master.refuse_as_full(command).await?,
        Err(_) if matches!(command, Command::Inode(..)) => {
            if purge_objects(master, command).await {
                return Err(Declined::Refused("the trash is being emptied to free memory".into()));
            }
            Ok(Done::Inode(Err(Error::TooManyFiles.into())))
        }
        Err(_) => Err(Error::TooManyFiles),
    };
    Ok(Err(refusal))
}

/// Empties the trash of the bucket in which `command` stores an object. A client of S3 cannot do that,
/// so its deletions would free no memory. Returns whether there was anything to free.
async fn purge_objects(master: &Master, command: &Command) -> bool {
    let Command::Inode(_, _, Op::Object(op)) = command else { return false };
    let key = match &**op {
        ObjectOp::Put(put) | ObjectOp::PutCopy(put) => &put.key,
        ObjectOp::Draft(_, Some((key, _)))
        | ObjectOp::BeginUpload(key, ..)
        | ObjectOp::PutPart(key, ..) => key,
        _ => return false,
    };

    // The caller is known to have rights only to this bucket.
    let bucket = key.bucket.clone();
    let id = RequestId { session: random::u64(), number: 0 };
    let command = Command::Change(id, bucket.clone(), Change::Purge);
    if master.group.look(move |state| state.has_trash_below(&bucket)).await != Some(true) {
        return false;
    }

    // The client repeats its request, and so makes up for a command that is lost here.
    drop(master.group.write(Entry { now_ms: clock::now_ms(), command }.encode()).await);
    true
}

/// Whether files are being restored, and may exceed the quota. A full cluster is somewhat above its
/// quota, and its files come back last. The excess is limited, because the new machine may be smaller.
fn has_room_for_restore(master: &Master) -> Result<bool, Declined> {
    let is_restoring =
        lock(&master.cluster_state).as_ref().map(|cluster| cluster.unrestored.contains("fs"));
    let is_restoring = is_restoring.ok_or_else(|| {
        Declined::Refused("this node has not caught up with the cluster yet".into())
    })?;

    let quota = master.group.memory();
    // The excess of other services does not count against the part that is guaranteed to this one.
    let borrowed_bytes =
        quota.account().used(Memory).saturating_sub(quota.account().guaranteed(Memory));
    let excess_bytes =
        quota.node_bytes().saturating_sub(quota.limit_bytes()).min(borrowed_bytes as usize);
    Ok(is_restoring && excess_bytes < MIN_RESTORE_EXCESS_BYTES.max(quota.limit_bytes() / 2))
}
