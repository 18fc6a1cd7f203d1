//! The KV service.
//!
//! A request is validated and converted (`convert`), checked against the caller's permissions
//! (`access`), passed to the store, and its result is encoded (`response`).

pub(crate) mod access;
mod admission;
pub(crate) mod convert;
pub(crate) mod encoding;
mod response;

use prost::Message;
use synod_kv_core::mvcc::{Done, Read, Write};
use synod_kv_server::Consistency;

use crate::call::Call;
use crate::messages::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    RangeRequest, RangeResponse, Request, RequestOp, TxnRequest, TxnResponse,
};
use crate::streams::Outbound;
use crate::{Status, auth, grpc};

pub(crate) async fn serve_range(call: Call, request: RangeRequest) -> Result<Outbound, Status> {
    let range = convert::range(&request)?;
    access::check_range(&auth::permissions(&call).await?, &request)?;
    read(&call, Read::Range(range), request.serializable).await
}

pub(crate) async fn serve_put(call: Call, request: PutRequest) -> Result<Outbound, Status> {
    let put = convert::put(&request)?;
    access::check_put(&call, &auth::permissions(&call).await?, &request).await?;
    write(&call, &request, Write::Put(put)).await
}

pub(crate) async fn serve_delete_range(
    call: Call,
    request: DeleteRangeRequest,
) -> Result<Outbound, Status> {
    let delete = convert::delete(&request)?;
    access::check_delete(&auth::permissions(&call).await?, &request)?;
    write(&call, &request, Write::Delete(delete)).await
}

pub(crate) async fn serve_txn(call: Call, request: TxnRequest) -> Result<Outbound, Status> {
    let txn = convert::txn(&request, call.api.options.max_txn_ops)?;
    access::check_txn(&call, &auth::permissions(&call).await?, &request).await?;
    match txn.is_read_only() {
        true => read(&call, Read::Txn(txn), is_serializable(&request)).await,
        false => write(&call, &request, Write::Txn(txn)).await,
    }
}

pub(crate) async fn compact(
    call: Call,
    request: CompactionRequest,
) -> Result<CompactionResponse, Status> {
    if !auth::permissions(&call).await?.is_root() {
        return Err(Status::PERMISSION_DENIED);
    }
    // The history is in memory, so every compaction is `physical`.
    let revision = request.revision.try_into().map_err(|_| Status::COMPACTED)?;
    let Done { revision, .. } = call.api.write(&Write::Compact { revision }).await?;
    Ok(CompactionResponse { header: call.api.header(revision) })
}

/// Decodes a response for the handlers that make KV calls on behalf of their caller.
async fn decoded<M: Message + Default>(call: &Call, answer: Outbound) -> Result<M, Status> {
    grpc::framing::decode(
        answer.messages(call.peer.buffers.clone()).next().await?.unwrap_or_default(),
    )
}

pub(crate) async fn range(call: Call, request: RangeRequest) -> Result<RangeResponse, Status> {
    decoded(&call, serve_range(call.clone(), request).await?).await
}

pub(crate) async fn txn(call: Call, request: TxnRequest) -> Result<TxnResponse, Status> {
    decoded(&call, serve_txn(call.clone(), request).await?).await
}

pub(crate) async fn delete_range(
    call: Call,
    request: DeleteRangeRequest,
) -> Result<DeleteRangeResponse, Status> {
    decoded(&call, serve_delete_range(call.clone(), request).await?).await
}

/// Whether a read-only transaction has operations, and all of them accept a stale state.
fn is_serializable(txn: &TxnRequest) -> bool {
    let accepts =
        |op: &RequestOp| matches!(&op.request, Some(Request::Range(range)) if range.serializable);
    let mut ops = txn.success.iter().chain(&txn.failure).peekable();
    ops.peek().is_some() && ops.all(accepts)
}

async fn read(call: &Call, read: Read, is_serializable: bool) -> Result<Outbound, Status> {
    let consistency =
        if is_serializable { Consistency::Serializable } else { Consistency::Linearizable };
    let done = call.api.read(read.clone(), consistency).await?;
    let buffers = &call.peer.buffers;
    let bytes = response::memory_bytes(&done);
    // The result counts as an input, because the gateway goes on to reserve its JSON.
    if let Some(charge) = buffers.try_reserve_input(bytes) {
        return response::encode(call, done, Some(charge)).await;
    }

    // A waiting call must hold no keys, so it reads them again in its turn.
    drop(done);
    let mut charge = buffers.reserve_input(bytes).await;
    let _working = buffers.working();
    let done = call.api.read(read, consistency).await?;
    charge.set(response::memory_bytes(&done));
    response::encode(call, done, Some(charge)).await
}

async fn write(call: &Call, request: &impl Message, write: Write) -> Result<Outbound, Status> {
    if request.encoded_len() > call.api.options.max_request_bytes {
        return Err(Status::REQUEST_TOO_LARGE);
    }
    let charge = admission::admit(call, &write).await?;
    let _working = charge.as_ref().map(|_| call.peer.buffers.working());
    response::encode(call, call.api.write(&write).await?, charge).await
}
