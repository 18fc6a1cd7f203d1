//! Admits writes that also read ranges. They cannot be refused once they are in the log, and every
//! node evaluates them on its apply thread, so their ranges are counted first.

use synod_http::BufferCharge;
use synod_kv_core::message::Span;
use synod_kv_core::mvcc::{Delete, Done, KeyValue, Op, Output, Range, Read, SortOrder, Txn, Write};
use synod_kv_server::Consistency;

use crate::call::Call;
use crate::limits::MAX_KEYS_READ_BY_WRITE;
use crate::{Code, Status};

const TOO_EXPENSIVE: Status = Status::constant(
    Code::InvalidArgument,
    "etcdserver: a transaction that writes reads too many keys; read them in a request of their own",
);

/// The ranges of a write whose size matters.
#[derive(Default)]
struct Ranges<'a> {
    /// Ranges that are compared or read.
    read: Vec<&'a Span>,
    /// Ranges that are deleted and returned.
    deleted: Vec<&'a Span>,
}

impl<'a> Ranges<'a> {
    fn add_delete(&mut self, delete: &'a Delete) {
        self.deleted.extend(delete.prev.then_some(&delete.keys));
    }

    fn add_txn(&mut self, txn: &'a Txn) {
        self.read.extend(txn.compares.iter().map(|compare| &compare.keys));
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                Op::Range(range) if !is_short(range) => self.read.push(&range.keys),
                Op::Range(_) | Op::Put(_) => {}
                Op::Delete(delete) => self.add_delete(delete),
                Op::Txn(nested) => self.add_txn(nested),
            }
        }
    }
}

/// Whether the store answers `range` from its first few keys.
fn is_short(range: &Range) -> bool {
    let filters = [
        range.min_mod_revision,
        range.max_mod_revision,
        range.min_create_revision,
        range.max_create_revision,
    ];
    (1..=100).contains(&range.limit) && range.order == SortOrder::None && filters == [0; 4]
}

/// Refuses `write`, or reserves memory for its response.
pub(super) async fn admit(call: &Call, write: &Write) -> Result<Option<BufferCharge>, Status> {
    let mut ranges = Ranges::default();
    match write {
        Write::Txn(txn) => ranges.add_txn(txn),
        Write::Delete(delete) => ranges.add_delete(delete),
        _ => return Ok(None),
    }
    let read = count(call, ranges.read).await?;
    if read > MAX_KEYS_READ_BY_WRITE {
        return Err(TOO_EXPENSIVE);
    }
    let keys = read + count(call, ranges.deleted).await?;
    Ok(Some(call.peer.buffers.reserve_input(keys * size_of::<KeyValue>()).await))
}

/// The number of keys that this node has in the ranges among `spans`.
async fn count(call: &Call, spans: Vec<&Span>) -> Result<usize, Status> {
    let mut total = 0;
    for span in spans {
        if matches!(span, Span::Range { .. }) {
            let read = Read::Range(Range { count_only: true, ..Range::new(span.clone()) });
            // Boxed, so that its size does not add to the cost of every write.
            let Done { output, .. } =
                Box::pin(call.api.read(read, Consistency::Serializable)).await?;
            if let Output::Range(page) = output {
                total += page.count as usize;
            }
        }
    }
    Ok(total)
}
