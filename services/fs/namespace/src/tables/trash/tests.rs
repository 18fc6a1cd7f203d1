//! The trash alone, with its invariants checked after each step.

use super::*;

const REMOVER: Remover = Remover::Process(1);

fn path(text: &str) -> Path {
    text.parse().unwrap()
}

#[test]
fn a_temporary_file_expires_early_unless_its_old_directory_follows() {
    let (mut trash, mut context) = (Trash::default(), Context::default());
    for (id, at) in [(10, "/a/new"), (11, "/b/new")] {
        trash.add(path(at), InodeId(id), Some(Removal::new(REMOVER, true, 5, 0)), &mut context);
    }
    trash.keep_temporary_below(&path("/a"), REMOVER);
    trash.assert_invariants();

    let expired = trash.expired(TEMPORARY_MS + 1, u64::MAX, false);
    assert_eq!(expired, [trash.newest(&path("/b"), true, &context).unwrap()]);
    trash.discard(expired[0], false, &context);
    assert_eq!(trash.next_to_free(), Some(InodeId(11)));
    trash.assert_invariants();
}

#[test]
fn an_orphan_stays_while_it_is_open_or_unreported() {
    let mut trash = Trash::default();
    for number in 1..=3 {
        trash.add_orphan(InodeId(number), number);
    }
    assert_eq!(trash.take_closed([InodeId(1)].into_iter(), 2, usize::MAX), [InodeId(2)]);
    assert_eq!([1, 2, 3].map(|id| trash.holds(InodeId(id))), [true, false, true]);
    trash.assert_invariants();
}
