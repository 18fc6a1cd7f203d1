//! Decodes requests within a limit on their size in memory.
//!
//! An element of a list can take two bytes in a message and over a hundred in memory. The elements
//! are therefore counted first, by the message's schema, which allocates nothing.

use bytes::Bytes;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use synod_kv_core::limits::MAX_TXN_ACTIONS;

use crate::grpc::framing;
use crate::messages::{Cardinality, Kind, Message, Schema};
use crate::{Code, Status};

/// The number of elements that the lists of one message may always have: those of a transaction.
const MAX_OWN_ELEMENTS: usize = 3 * MAX_TXN_ACTIONS;
/// Maximum number of elements in a request, including those of nested transactions.
const MAX_ELEMENTS: usize = 65_536;
/// The decoder's own limit on nesting.
const MAX_DEPTH: usize = 100;

/// Memory of a decoded element, with its form for the store.
const ELEMENT_BYTES: usize = 256;

const MALFORMED: Status = Status::constant(Code::Internal, "grpc: error unmarshalling request");

pub(crate) fn decode<M: Message>(bytes: Bytes) -> Result<M, Status> {
    memory_bytes(M::schema(), &bytes, MAX_TXN_ACTIONS)?;
    framing::decode(bytes)
}

/// Checks the number of elements in a request, and estimates its memory while it is handled.
pub(crate) fn memory_bytes(
    schema: &Schema,
    bytes: &[u8],
    max_txn_ops: usize,
) -> Result<usize, Status> {
    let max_own = MAX_OWN_ELEMENTS.max(max_txn_ops.saturating_mul(3));
    // Each element takes at least a byte, so most requests need no count.
    let elements =
        if bytes.len() > MAX_OWN_ELEMENTS { count_elements(schema, bytes, max_own, 0)? } else { 0 };
    // A write is also held as a command.
    Ok(2 * bytes.len() + ELEMENT_BYTES * elements)
}

fn count_elements(
    schema: &Schema,
    mut bytes: &[u8],
    max_own: usize,
    depth: usize,
) -> Result<usize, Status> {
    if depth > MAX_DEPTH {
        return Err(MALFORMED);
    }
    let mut own = 0;
    let mut nested = 0;
    while !bytes.is_empty() {
        let (tag, content) = next_field(&mut bytes).ok_or(MALFORMED)?;
        // The decoder skips unknown fields too.
        let Some(field) = schema.fields().find(|field| field.tag == tag) else { continue };
        own += match (field.cardinality, field.kind) {
            (Cardinality::Single | Cardinality::Oneof, _) => 0,
            (Cardinality::Repeated, Kind::Message(_) | Kind::String | Kind::Bytes) => 1,
            // Numbers may be packed into one field.
            (Cardinality::Repeated, _) => content.len().max(1),
        };
        if let Kind::Message(schema) = field.kind {
            nested += count_elements(schema(), content, max_own, depth + 1)?;
        }
        if own > max_own || own + nested > MAX_ELEMENTS {
            return Err(Status::TOO_MANY_OPS);
        }
    }
    Ok(own + nested)
}

/// Takes a field off `bytes`. Returns its tag, and its content if it has a length.
fn next_field<'a>(bytes: &mut &'a [u8]) -> Option<(u32, &'a [u8])> {
    let (tag, wire_type) = decode_key(bytes).ok()?;
    if wire_type != WireType::LengthDelimited {
        skip_field(wire_type, tag, bytes, DecodeContext::default()).ok()?;
        return Some((tag, &[]));
    }
    let length = usize::try_from(decode_varint(bytes).ok()?).ok()?;
    Some((tag, bytes.split_off(..length)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::{MemberAddRequest, Request, RequestOp, TxnRequest, WatchCreateRequest};

    fn refusal<M: Message>(request: &M) -> Option<Status> {
        decode::<M>(request.encode_to_vec().into()).err()
    }

    fn nested(width: usize, depth: usize) -> TxnRequest {
        let request = (depth > 1).then(|| Request::Txn(nested(width, depth - 1)));
        TxnRequest { success: vec![RequestOp { request }; width], ..TxnRequest::default() }
    }

    #[test]
    fn every_kind_of_list_is_counted_at_any_depth() {
        let too_many = Some(Status::TOO_MANY_OPS);
        assert_eq!(refusal(&nested(64, 2)), None);
        assert_eq!(refusal(&nested(1_000, 1)), too_many);
        assert_eq!(refusal(&nested(10, 5)), too_many);
        let watch = WatchCreateRequest { filters: vec![0; 1_000], ..Default::default() };
        assert_eq!(refusal(&watch), too_many);
        let member = MemberAddRequest { peer_urls: vec![String::new(); 1_000], is_learner: false };
        assert_eq!(refusal(&member), too_many);
    }
}
