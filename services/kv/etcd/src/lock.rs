//! The Lock service. The first key of a [queue](crate::queue) holds the lock.

use crate::call::Call;
use crate::messages::{
    DeleteRangeRequest, LockRequest, LockResponse, UnlockRequest, UnlockResponse,
};
use crate::queue::{self, without_code};
use crate::{Code, Status, kv};

const SESSION_EXPIRED: Status = Status::constant(Code::Unknown, "mutex: session is expired");

pub(crate) async fn lock(call: Call, request: LockRequest) -> Result<LockResponse, Status> {
    let acquired = queue::acquire(call, request.name, request.lease, None).await;
    let (ticket, header) = acquired.map_err(without_code)?.ok_or(SESSION_EXPIRED)?;
    Ok(LockResponse { header, key: ticket.key })
}

pub(crate) async fn unlock(call: Call, request: UnlockRequest) -> Result<UnlockResponse, Status> {
    let delete = DeleteRangeRequest { key: request.key, ..DeleteRangeRequest::default() };
    Ok(UnlockResponse {
        header: kv::delete_range(call, delete).await.map_err(without_code)?.header,
    })
}
