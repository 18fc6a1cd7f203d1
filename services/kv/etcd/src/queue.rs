//! The queue behind a lock or an election.
//!
//! Each contender puts the key `NAME/LEASE`, with its lease id in hexadecimal. The key with the
//! lowest create revision is first. etcd's client libraries use the same layout, so they and these
//! services exclude each other.

use bytes::Bytes;

use crate::call::Call;
use crate::messages::{
    Compare, CompareOperand, CompareResult, CompareTarget, FilterType, KeyValue, LeaseGrantRequest,
    PutRequest, RangeRequest, RangeResponse, Request, RequestOp, Response, ResponseHeader,
    SortOrder, SortTarget, TxnRequest, TxnResponse, WatchCreateRequest,
};
use crate::{Code, Status, kv, lease, messages, watch};

/// The time to live of the lease for a request that names none, as in etcd.
const DEFAULT_TTL_S: i64 = 60;

/// A key in a queue.
#[derive(Clone)]
pub(crate) struct Ticket {
    pub(crate) key: Bytes,
    pub(crate) create_revision: i64,
    pub(crate) lease: i64,
}

/// Removes a ticket when dropped, so that a cancelled or failed call does not block the queue.
struct Withdrawal(Option<(Call, Ticket)>);

impl Drop for Withdrawal {
    fn drop(&mut self) {
        if let (Some((call, ticket)), Ok(runtime)) =
            (self.0.take(), tokio::runtime::Handle::try_current())
        {
            // If this fails, the key ends with its lease.
            runtime.spawn(async move { ticket.remove(call).await });
        }
    }
}

impl Ticket {
    /// Deletes the key, unless it was deleted or created again.
    pub(crate) async fn remove(&self, call: Call) -> Result<TxnResponse, Status> {
        let delete = messages::DeleteRangeRequest { key: self.key.clone(), ..Default::default() };
        self.if_present(call, Request::DeleteRange(delete)).await
    }

    /// Sets the key's value, unless the key was deleted or created again.
    pub(crate) async fn set(&self, call: Call, value: Bytes) -> Result<TxnResponse, Status> {
        self.if_present(call, self.put(value)).await
    }

    fn put(&self, value: Bytes) -> Request {
        let (key, lease) = (self.key.clone(), self.lease);
        Request::Put(PutRequest { key, value, lease, ..PutRequest::default() })
    }

    async fn if_present(&self, call: Call, request: Request) -> Result<TxnResponse, Status> {
        kv::txn(call, self.transaction([request], [])).await
    }

    /// A transaction that compares the key's create revision with the ticket's.
    fn transaction(
        &self,
        success: impl IntoIterator<Item = Request>,
        failure: impl IntoIterator<Item = Request>,
    ) -> TxnRequest {
        let operation = |request| RequestOp { request: Some(request) };
        TxnRequest {
            compare: vec![Compare {
                result: CompareResult::Equal as i32,
                target: CompareTarget::Create as i32,
                key: self.key.clone(),
                range_end: Bytes::new(),
                target_union: Some(CompareOperand::CreateRevision(self.create_revision)),
            }],
            success: success.into_iter().map(operation).collect(),
            failure: failure.into_iter().map(operation).collect(),
        }
    }
}

/// The range of a queue's keys, with the first contender as its only result.
pub(crate) fn first_of(name: &[u8]) -> RangeRequest {
    RangeRequest {
        key: [name, b"/"].concat().into(),
        range_end: [name, b"0"].concat().into(),
        limit: 1,
        sort_order: SortOrder::Ascend as i32,
        sort_target: SortTarget::Create as i32,
        ..RangeRequest::default()
    }
}

/// Joins the queue with `value`, and waits until the ticket is first. Returns `None` if its key is
/// deleted before that.
pub(crate) async fn acquire(
    call: Call,
    name: Bytes,
    lease: i64,
    value: Option<Bytes>,
) -> Result<Option<(Ticket, Option<ResponseHeader>)>, Status> {
    // A separate task finishes even if the call is cancelled, and then drops the withdrawal.
    let joining = tokio::spawn(join(call.clone(), name.clone(), lease, value));
    let (ticket, mut withdrawal) = joining.await.map_err(|_| Status::STOPPED)??;
    let turn = wait_for_turn(&call, &name, &ticket).await;
    // An error makes the client retry, so the key must be gone before the client sees it.
    if withdrawal.0.take().is_some() && turn.is_err() {
        ticket.remove(call).await.ok();
    }
    Ok(turn?.map(|response| (ticket, response.header)))
}

/// Returns the response that showed the ticket to be first, or `None` if its key is gone.
async fn wait_for_turn(
    call: &Call,
    name: &[u8],
    ticket: &Ticket,
) -> Result<Option<TxnResponse>, Status> {
    let predecessor = RangeRequest {
        sort_order: SortOrder::Descend as i32,
        max_create_revision: ticket.create_revision - 1,
        keys_only: true,
        ..first_of(name)
    };
    loop {
        let response = ticket.if_present(call.clone(), Request::Range(predecessor.clone())).await?;
        if !response.succeeded {
            return Ok(None);
        }
        let Some(KeyValue { key, .. }) = found(&response, 0) else {
            return Ok(Some(response));
        };
        let deletion = WatchCreateRequest {
            key: key.clone(),
            start_revision: revision_of(response.header.as_ref()) + 1,
            filters: vec![FilterType::NoPut as i32],
            ..WatchCreateRequest::default()
        };
        match watch::next_events(call, deletion).await {
            Err(status) if status != Status::COMPACTED => return Err(status),
            _ => {}
        }
    }
}

/// Puts the contender's key, unless the lease is in the queue already.
async fn join(
    call: Call,
    name: Bytes,
    lease: i64,
    value: Option<Bytes>,
) -> Result<(Ticket, Withdrawal), Status> {
    let lease = match lease {
        0 => lease::grant(call.clone(), LeaseGrantRequest { ttl: DEFAULT_TTL_S, id: 0 }).await?.id,
        lease => lease,
    };
    let sign = if lease < 0 { "-" } else { "" };
    let key =
        Bytes::from([&name, format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat());
    let mut ticket = Ticket { key: key.clone(), create_revision: 0, lease };
    let own = Request::Range(RangeRequest { key, ..RangeRequest::default() });
    let put = ticket.put(value.clone().unwrap_or_default());
    let request = ticket.transaction([put], [own, Request::Range(first_of(&name))]);
    let response = kv::txn(call.clone(), request).await?;
    let existing = found(&response, 0);
    ticket.create_revision =
        existing.map_or(revision_of(response.header.as_ref()), |own| own.create_revision);
    // Cancelling a repeated call must not release what the first call has acquired.
    let is_held = existing.is_some() && existing == found(&response, 1);
    let withdrawal = Withdrawal((!is_held).then(|| (call.clone(), ticket.clone())));
    if let Some(value) = value.filter(|value| existing.is_some_and(|own| own.value != *value)) {
        ticket.set(call, value).await?;
    }
    Ok((ticket, withdrawal))
}

/// The first key of a transaction's result number `index`, if that is a range.
fn found(response: &TxnResponse, index: usize) -> Option<&KeyValue> {
    match response.responses.get(index)?.response.as_ref()? {
        Response::Range(RangeResponse { kvs, .. }) => kvs.first(),
        Response::Put(_) | Response::DeleteRange(_) | Response::Txn(_) => None,
    }
}

pub(crate) fn revision_of(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

/// etcd's Lock and Election services report errors of the store with the code `Unknown`. The code
/// `Unavailable` is kept, because it tells a client to try another member.
pub(crate) fn without_code(status: Status) -> Status {
    if status.code == Code::Unavailable { status } else { Status { code: Code::Unknown, ..status } }
}
