//! The chunks alone, with their invariants checked after each step.

use bytes::Bytes;

use super::*;

const FILE: InodeId = InodeId(10);
const COPY: InodeId = InodeId(11);
const SERVER: NodeId = NodeId(1);

/// Commits the first chunk of a file with this length.
fn write(chunks: &mut Chunks, context: &mut Context, file: InodeId, length: u32) -> Handle {
    let handle = chunks.handle_for_write((file, 0), context);
    let commit = Commit { handle, stamp: Stamp::default(), length, writes: Vec::new() };
    chunks.commit(&commit, [SERVER].into(), Some(((file, 0), 1)), &mut |_| {});
    chunks.assert_invariants();
    handle
}

fn release(chunks: &mut Chunks, file: InodeId) -> Vec<Handle> {
    let mut removed = Vec::new();
    chunks.release_from(file, 0, &mut |handle| removed.push(handle));
    chunks.assert_invariants();
    removed
}

#[test]
fn a_shared_chunk_is_copied_on_write_and_ends_with_its_last_file() {
    let (mut chunks, mut context) = Default::default();
    let shared = write(&mut chunks, &mut context, FILE, 10);
    assert_eq!(write(&mut chunks, &mut context, FILE, 20), shared);

    chunks.share_file(FILE, COPY);
    assert_ne!(write(&mut chunks, &mut context, FILE, 30), shared);
    assert_eq!(chunks.held().load(SERVER).bytes, 50);
    assert_eq!(release(&mut chunks, COPY), [shared]);
}

#[test]
fn a_pack_ends_with_its_last_member() {
    let (mut chunks, mut context) = Default::default();
    let pack = write(&mut chunks, &mut context, FILE, 3);
    chunks.log_contents(COPY, 2, Bytes::from("abc"), &mut context);
    let member = chunks.in_slot((COPY, 0)).unwrap();
    chunks.pack_logged(member, Extent { source: pack, offset: 0, length: 3 });
    assert_eq!(chunks[pack].copies, 2);

    assert_eq!(release(&mut chunks, FILE), []);
    assert_eq!(release(&mut chunks, COPY), [pack, member]);
    assert_eq!(chunks.memory_bytes(), 0);
}
