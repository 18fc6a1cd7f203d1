//! Checks that wire and storage encodings stay identical to those of a released version.

use std::fmt::Debug;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_codec::to_vec;
use synod_consensus::{Contact, Member, MemberRole, Membership};
use synod_engine::{Incarnation, NodeId};

/// Checks each value against its line of hexadecimal digits in `frozen`, by encoding and by
/// decoding.
///
/// # Panics
/// If a value encodes to other bytes, or the bytes decode to another value.
#[track_caller]
pub fn assert_frozen<T>(values: &[T], frozen: &str)
where
    T: Serialize + DeserializeOwned + PartialEq + Debug,
{
    let lines: Vec<_> = frozen.lines().collect();
    let encoded: Vec<_> = values.iter().map(to_vec).collect();
    let digits: Vec<_> = encoded.iter().map(hex::encode).collect();
    assert_eq!(digits, lines, "encoded");
    for (value, bytes) in values.iter().zip(encoded) {
        let decoded = synod_codec::decode::<T>(&bytes);
        assert_eq!(decoded.as_ref(), Ok(value), "decoded from {}", hex::encode(&bytes));
    }
}

/// The membership in the frozen messages and records of all logs. It must never change.
pub fn frozen_members() -> Arc<Membership> {
    let roles = [
        MemberRole::Learner,
        MemberRole::Voter,
        MemberRole::Incoming,
        MemberRole::Outgoing,
        MemberRole::Demoted,
    ];
    let contact = Contact {
        incarnation: Incarnation(u64::MAX),
        address: "10.0.0.4:7201".into(),
        client_address: "10.0.0.4:7101".into(),
    };
    let members = (1..).zip(roles).map(|(node, seat)| Member {
        node: NodeId(node),
        seat,
        priority: node as u8 - 1,
        contact: (node % 2 == 0).then(|| contact.clone()),
    });
    Arc::new(Membership::new(members).expect("the members are valid"))
}
