//! Fuzzes the client protocol of the key-value store. Decoding must not panic in either direction.
//! Decoded reads and writes are run against a store, which must handle invalid ones without a
//! panic.
#![no_main]

use bytes::{Bytes, BytesMut};
use libfuzzer_sys::fuzz_target;
use synod_client::wire::{FromClient, FromServer, Opening};
use synod_codec::frame;
use synod_consensus::{Index, StateMachine};
use synod_kv_core::Store;
use synod_kv_core::wire::Ask;

const MAX_REQUEST_BYTES: usize = 64 << 10;

fuzz_target!(|frames: Vec<(u8, Vec<u8>)>| {
    let mut bytes = Vec::new();
    for (kind, payload) in &frames {
        // Limit the frame kind to a range in which most values are valid.
        frame::write(kind % 22, 0, &mut bytes, |out| out.extend_from_slice(payload));
    }
    drop(Opening::read(&mut BytesMut::from(&bytes[..])));
    let mut buffer = BytesMut::from(&bytes[..]);
    while let Ok(Some(message)) = FromServer::read(&mut buffer) {
        drop(message);
    }
    let (mut buffer, mut store, mut index) = (BytesMut::from(&bytes[..]), Store::new(), 0);
    while let Ok(Some(message)) = FromClient::read(&mut buffer, MAX_REQUEST_BYTES) {
        let FromClient::Request(request) = message else { continue };
        match request.ask {
            Ask::Write(command) => {
                index += 1;
                apply(&mut store, index, &command);
            }
            Ask::Read(query) | Ask::Stale { query, .. } => drop(store.read(&query)),
            Ask::Evaluate { read, .. } => drop(store.evaluate(&read)),
            Ask::Operate(_) | Ask::Watch(_) | Ask::Cancel | Ask::Status | Ask::Services => {}
        }
    }
});

/// Applies `command` to `store` and to a copy restored from its snapshot. Both must give the same
/// response and reach the same state.
fn apply(store: &mut Store, index: u64, command: &Bytes) {
    let mut other = restored(store);
    let answer = store.apply(Index(index), command);
    assert_eq!(format!("{answer:?}"), format!("{:?}", other.apply(Index(index), command)));
    assert!(chunks(store) == chunks(&other));
}

fn restored(store: &Store) -> Store {
    Store::new().restore(chunks(store).into_iter()).expect("what was frozen is restored")
}

fn chunks(store: &Store) -> Vec<Bytes> {
    <Store as StateMachine>::chunks(&store.freeze()).collect()
}
