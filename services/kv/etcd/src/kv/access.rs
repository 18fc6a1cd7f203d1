//! The permissions that each request needs.

use bytes::Bytes;
use synod_kv_core::mvcc::{Done, LeaseId, NO_LEASE, Output, Read};
use synod_kv_server::Consistency;
use synod_rights::Kind;

use crate::Status;
use crate::auth::Permissions;
use crate::call::Call;
use crate::messages::{DeleteRangeRequest, PutRequest, RangeRequest, Request, TxnRequest};

pub(super) fn check_range(permissions: &Permissions, range: &RangeRequest) -> Result<(), Status> {
    permissions.check_read(&range.key, &range.range_end)
}

pub(super) async fn check_put(
    call: &Call,
    permissions: &Permissions,
    put: &PutRequest,
) -> Result<(), Status> {
    permissions.check_write(&put.key, &[])?;
    if put.prev_kv {
        permissions.check_read(&put.key, &[])?;
    }
    if put.lease == NO_LEASE { Ok(()) } else { check_lease(call, permissions, put.lease).await }
}

pub(super) fn check_delete(
    permissions: &Permissions,
    delete: &DeleteRangeRequest,
) -> Result<(), Status> {
    permissions.check_write(&delete.key, &delete.range_end)?;
    if delete.prev_kv { permissions.check_read(&delete.key, &delete.range_end) } else { Ok(()) }
}

/// Checks every comparison and operation, in both branches and at any depth.
pub(super) async fn check_txn(
    call: &Call,
    permissions: &Permissions,
    txn: &TxnRequest,
) -> Result<(), Status> {
    let mut unchecked = if permissions.is_root() { Vec::new() } else { vec![txn] };
    while let Some(TxnRequest { compare, success, failure }) = unchecked.pop() {
        for compare in compare {
            permissions.check_read(&compare.key, &compare.range_end)?;
        }
        for op in success.iter().chain(failure) {
            match &op.request {
                Some(Request::Range(range)) => check_range(permissions, range)?,
                Some(Request::Put(put)) => check_put(call, permissions, put).await?,
                Some(Request::DeleteRange(delete)) => check_delete(permissions, delete)?,
                Some(Request::Txn(nested)) => unchecked.push(nested),
                None => {}
            }
        }
    }
    Ok(())
}

/// Using, renewing or revoking a lease needs the right to write all of its keys.
pub(crate) async fn check_lease(
    call: &Call,
    permissions: &Permissions,
    lease: LeaseId,
) -> Result<(), Status> {
    if permissions.is_root() {
        return Ok(());
    }
    // Boxed, so that its size does not add to the cost of every put.
    let keys = Box::pin(keys_of(call, lease)).await?;
    permissions.check_lease(&call.api, Kind::Write, &keys)
}

/// The keys of a lease. A lease that does not exist has none.
pub(crate) async fn keys_of(call: &Call, lease: LeaseId) -> Result<Vec<Bytes>, Status> {
    match call.api.read(Read::Lease { lease, keys: true }, Consistency::Linearizable).await {
        Ok(Done { output: Output::Lease(info), .. }) => Ok(info.keys),
        Err(status) if status != Status::LEASE_NOT_FOUND => Err(status),
        Ok(_) | Err(_) => Ok(Vec::new()),
    }
}
