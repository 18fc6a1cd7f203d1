//! Validates requests in the order in which etcd does, and converts them for the store.

use bytes::Bytes;
use synod_kv_core::message::{Relation, Span};
use synod_kv_core::mvcc::{self, Delete, Op, Put, Range, Target, Txn};

use crate::messages::{
    Compare, CompareOperand, CompareResult, CompareTarget, DeleteRangeRequest, PutRequest,
    RangeRequest, Request, RequestOp, SortOrder, SortTarget, TxnRequest,
};
use crate::{Code, Status};

const INVALID_SORT: Status =
    Status::constant(Code::InvalidArgument, "etcdserver: invalid sort option");
const INVALID_COMPARE: Status =
    Status::constant(Code::InvalidArgument, "etcdserver: invalid compare option");

/// Converts etcd's notation: an empty end means one key, and a zero byte means no upper bound.
pub(crate) fn span(key: &Bytes, range_end: &Bytes) -> Result<Span, Status> {
    match &range_end[..] {
        _ if key.is_empty() => Err(Status::EMPTY_KEY),
        [] => Ok(Span::One(key.clone())),
        [0] => Ok(Span::Range { start: key.clone(), end: None }),
        _ => Ok(Span::Range { start: key.clone(), end: Some(range_end.clone()) }),
    }
}

pub(super) fn range(request: &RangeRequest) -> Result<Range, Status> {
    Ok(Range {
        keys: span(&request.key, &request.range_end)?,
        revision: request.revision.max(0) as u64,
        limit: request.limit.max(0) as u64,
        max_bytes: 0,
        order: match SortOrder::of(request.sort_order).ok_or(INVALID_SORT)? {
            SortOrder::None => mvcc::SortOrder::None,
            SortOrder::Ascend => mvcc::SortOrder::Ascend,
            SortOrder::Descend => mvcc::SortOrder::Descend,
        },
        sort_by: match SortTarget::of(request.sort_target).ok_or(INVALID_SORT)? {
            SortTarget::Key => mvcc::SortTarget::Key,
            SortTarget::Version => mvcc::SortTarget::Version,
            SortTarget::Create => mvcc::SortTarget::Created,
            SortTarget::Mod => mvcc::SortTarget::Modified,
            SortTarget::Value => mvcc::SortTarget::Value,
        },
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision: request.min_mod_revision,
        max_mod_revision: request.max_mod_revision,
        min_create_revision: request.min_create_revision,
        max_create_revision: request.max_create_revision,
    })
}

pub(crate) fn put(request: &PutRequest) -> Result<Put, Status> {
    let PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease } = request;
    if key.is_empty() {
        return Err(Status::EMPTY_KEY);
    } else if *ignore_value && !value.is_empty() {
        return Err(Status::VALUE_PROVIDED);
    } else if *ignore_lease && *lease != 0 {
        return Err(Status::LEASE_PROVIDED);
    }
    Ok(Put {
        key: key.clone(),
        value: (!ignore_value).then(|| value.clone()),
        lease: (!ignore_lease).then_some(*lease),
        prev: *prev_kv,
    })
}

pub(crate) fn delete(request: &DeleteRangeRequest) -> Result<Delete, Status> {
    Ok(Delete { keys: span(&request.key, &request.range_end)?, prev: request.prev_kv })
}

pub(crate) fn txn(request: &TxnRequest, max_ops: usize) -> Result<Txn, Status> {
    let txn = nested_txn(request, max_ops)?;
    txn.check_up_to(max_ops)?;
    Ok(txn)
}

/// A nested transaction may use what the longest list of its parent leaves of `max_ops`.
fn nested_txn(request: &TxnRequest, max_ops: usize) -> Result<Txn, Status> {
    let TxnRequest { compare, success, failure } = request;
    let longest = compare.len().max(success.len()).max(failure.len());
    let max_ops = max_ops.checked_sub(longest).ok_or(Status::TOO_MANY_OPS)?;
    let branch = |ops: &[RequestOp]| -> Result<_, Status> {
        ops.iter().map(|op| operation(op, max_ops)).collect()
    };
    let compares = compare.iter().map(comparison).collect::<Result<_, _>>()?;
    Ok(Txn { compares, success: branch(success)?, failure: branch(failure)? })
}

fn operation(op: &RequestOp, max_ops: usize) -> Result<Op, Status> {
    match &op.request {
        Some(Request::Range(request)) => range(request).map(Op::Range),
        Some(Request::Put(request)) => put(request).map(Op::Put),
        Some(Request::DeleteRange(request)) => delete(request).map(Op::Delete),
        Some(Request::Txn(request)) => nested_txn(request, max_ops).map(Op::Txn),
        None => Err(Status::KEY_NOT_FOUND),
    }
}

fn comparison(compare: &Compare) -> Result<mvcc::Compare, Status> {
    let keys = span(&compare.key, &compare.range_end)?;
    let relation = match CompareResult::of(compare.result).ok_or(INVALID_COMPARE)? {
        CompareResult::Equal => Relation::Equal,
        CompareResult::Greater => Relation::Greater,
        CompareResult::Less => Relation::Less,
        CompareResult::NotEqual => Relation::NotEqual,
    };
    let target = CompareTarget::of(compare.target).ok_or(INVALID_COMPARE)?;
    // An operand that is missing, or belongs to another target, counts as zero or as empty.
    let target = match (target, compare.target_union.clone()) {
        (CompareTarget::Version, Some(CompareOperand::Version(version))) => {
            Target::Version(version)
        }
        (CompareTarget::Version, _) => Target::Version(0),
        (CompareTarget::Create, Some(CompareOperand::CreateRevision(at))) => Target::Created(at),
        (CompareTarget::Create, _) => Target::Created(0),
        (CompareTarget::Mod, Some(CompareOperand::ModRevision(at))) => Target::Modified(at),
        (CompareTarget::Mod, _) => Target::Modified(0),
        (CompareTarget::Value, Some(CompareOperand::Value(value))) => Target::Value(value),
        (CompareTarget::Value, _) => Target::Value(Bytes::new()),
        (CompareTarget::Lease, Some(CompareOperand::Lease(lease))) => Target::Lease(lease),
        (CompareTarget::Lease, _) => Target::Lease(0),
    };
    Ok(mvcc::Compare { keys, relation, target })
}
