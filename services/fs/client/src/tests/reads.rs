//! Reads of a file that changes meanwhile.

use synod_fs_namespace::chunks::{Handle, Stamp};
use synod_fs_namespace::{Answer, Query};
use synod_io::sync::lock;

use super::{CHUNK_BYTES, NODE, reply, start};
use crate::wire::{Connection, Request};
use crate::{Chunk, Error, Fault};

const CHUNK: usize = CHUNK_BYTES as usize;
const LENGTH: usize = CHUNK + 100;

/// A file whose replicas have only the latest state. The handle of a chunk is its index.
struct Contents {
    bytes: Vec<u8>,
    serial: u64,
    listings: usize,
}

impl Contents {
    fn new() -> Self {
        Self { bytes: vec![b'a'; LENGTH], serial: 1, listings: 0 }
    }

    fn answer(&mut self, request: Request) -> Vec<u8> {
        match request {
            Request::Query(Query::Chunks(..)) => {
                self.listings += 1;
                let stamp = Stamp { serial: self.serial, ..Stamp::default() };
                let page = (0_u32..).zip(self.bytes.chunks(CHUNK)).map(|(index, bytes)| {
                    let handle = Handle(index.into());
                    (
                        index,
                        Chunk { handle, stamp, length: bytes.len() as u32, holders: vec![NODE] },
                    )
                });
                reply(Answer::Chunks((self.bytes.len() as u64, page.collect())))
            }
            Request::Read(handle, _, range) => {
                let chunk = &self.bytes[handle.0 as usize * CHUNK..];
                let bytes = &chunk[range.start as usize..range.end as usize];
                let mut frame = Connection::frame(&Ok::<_, Fault>(synod_codec::hash(bytes)));
                frame.extend_from_slice(bytes);
                frame
            }
            request => panic!("a read sends no {request:?}"),
        }
    }
}

/// Changes the file between its two pieces. Returns the length of the second.
async fn read_around(change: fn(&mut Vec<u8>)) -> Result<Option<usize>, Error> {
    let (file, contents) = start(Contents::new(), Contents::answer, LENGTH as u64).await;
    let mut reader = file.unmixed().reader(0..u64::MAX);
    reader.pause_at(CHUNK as u64);
    assert_eq!(reader.next().await.unwrap().unwrap().len(), CHUNK);
    assert_eq!(reader.next().await, Ok(None));

    change(&mut lock(&contents).bytes);
    lock(&contents).serial += 1;
    reader.pause_at(u64::MAX);
    Ok(reader.next().await?.map(|piece| piece.len()))
}

#[tokio::test]
async fn an_overwrite_fails_a_read_before_its_last_piece_and_an_append_does_not() {
    assert_eq!(read_around(|bytes| bytes.fill(b'b')).await, Err(Error::Overwritten));
    assert_eq!(read_around(|bytes| *bytes = vec![b'b'; 2 * CHUNK]).await, Err(Error::Overwritten));
    assert_eq!(read_around(|bytes| bytes.push(b'b')).await, Ok(Some(100)));
}

#[tokio::test]
async fn a_read_that_cannot_be_mixed_costs_no_further_query() {
    for (end, is_read_only, listings) in [(100, false, 1), (LENGTH, true, 1), (LENGTH, false, 2)] {
        let (mut file, contents) = start(Contents::new(), Contents::answer, LENGTH as u64).await;
        file.is_read_only = is_read_only;
        let mut reader = file.unmixed().reader(0..end as u64);
        while reader.next().await.unwrap().is_some() {}
        assert_eq!(lock(&contents).listings, listings);
    }
}
