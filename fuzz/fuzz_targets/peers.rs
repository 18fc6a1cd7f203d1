//! Fuzzes the decoding of peer messages and log records of Raft, Multi-Paxos and Zab. Input must
//! either be rejected, or decode to a value that survives encoding and decoding unchanged.
#![no_main]

use std::fmt::Debug;

use libfuzzer_sys::fuzz_target;
use serde::{Serialize, de::DeserializeOwned};

fuzz_target!(|input: (u8, Vec<u8>)| {
    let (which, bytes) = input;
    match which % 6 {
        0 => again::<synod_raft::Message>(&bytes),
        1 => again::<synod_raft::Record>(&bytes),
        2 => again::<synod_paxos::multi::Message>(&bytes),
        3 => again::<synod_paxos::multi::Record>(&bytes),
        4 => again::<synod_zab::Message>(&bytes),
        _ => again::<synod_zab::Record>(&bytes),
    }
});

fn again<T: Serialize + DeserializeOwned + Debug>(bytes: &[u8]) {
    let Ok(message) = synod_codec::decode::<T>(bytes) else { return };
    let written = synod_codec::to_vec(&message);
    let same: T = synod_codec::decode(&written).expect("what was written is read");
    assert_eq!(format!("{message:?}"), format!("{same:?}"));
}
