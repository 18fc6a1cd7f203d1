//! Protects the files through which a program replaces a private object, from feature level 6 on.
//!
//! Editors and `rsync` write new contents under another name, or move the object away first. No call
//! announces that, so two rules infer it. Neither applies to S3's puts, or to a file with its own ACL.
//!
//! 1. A file is private if it takes a name that a private file has just left.
//! 2. A file beside a private one is [`WITHHELD`](super::WITHHELD) while it looks like a temporary file.

use crate::InodeId;
use crate::tables::{Context, EntryName, Tree, Vacated};

/// Maximum number of punctuation marks before the original's name, as in `.NAME.swp` or `~$NAME`.
const MAX_LEADING_MARKS: usize = 2;

/// The names from which a program may have derived this one, by adding punctuation before them, or a
/// suffix that begins with punctuation.
fn originals(name: &str) -> impl Iterator<Item = &str> {
    let is_mark = |character: char| character.is_ascii_punctuation();
    let marks = name.chars().take(MAX_LEADING_MARKS).take_while(|first| is_mark(*first)).count();
    (0..=marks).flat_map(move |start| {
        let rest = &name[start..];
        rest.match_indices(is_mark).map(move |(end, _)| &rest[..end]).chain([rest])
    })
}

/// Whether a new file may come from `mkstemp`, which allows only the owner. `cp -p` and `tar` begin
/// with such a mode too, so an ordinary name with an extension is exempt.
fn is_scratch(name: &str, mode: u16) -> bool {
    let is_shared = mode & 0o077 != 0;
    !is_shared && (name.starts_with('.') || name.starts_with("tmp") || !name.contains('.'))
}

/// Records that a client other than S3 takes this name from an inode.
pub(crate) fn vacate(
    vacated: &mut Vacated,
    tree: &Tree,
    entry: EntryName<'_>,
    id: InodeId,
    context: &Context,
) {
    let was_private = tree.is_private(id, context) && !tree[id].is_directory();
    vacated.leave(entry, was_private, context.uptime_ms());
}

/// Applies the first rule to an inode that has just got this name.
pub(crate) fn protect_successor(
    vacated: &Vacated,
    tree: &mut Tree,
    entry: EntryName<'_>,
    id: InodeId,
    context: &Context,
) {
    if vacated.contains(entry) && !tree[id].is_directory() {
        tree.keep_private(id, context);
    }
}

/// Applies both rules to an inode that has just been made.
pub(crate) fn protect_new(
    vacated: &Vacated,
    tree: &mut Tree,
    entry: EntryName<'_>,
    id: InodeId,
    context: &Context,
) {
    let is_scratch = tree.has_private_file(entry.0) && is_scratch(entry.1, tree[id].access.mode);
    tree.set_withheld(id, is_scratch || is_named_after_private(vacated, tree, entry), context);
    protect_successor(vacated, tree, entry, id, context);
}

/// Applies both rules to an inode that has just been renamed. The name alone decides now.
pub(crate) fn protect_renamed(
    vacated: &Vacated,
    tree: &mut Tree,
    entry: EntryName<'_>,
    id: InodeId,
    context: &Context,
) {
    tree.set_withheld(id, is_named_after_private(vacated, tree, entry), context);
    protect_successor(vacated, tree, entry, id, context);
}

fn is_named_after_private(vacated: &Vacated, tree: &Tree, entry: EntryName<'_>) -> bool {
    let (directory, name) = entry;
    let is_private = |original: &str| {
        vacated.contains((directory, original))
            || tree.lookup((directory, original)).is_some_and(|id| tree.is_private_file(id))
    };
    // Most directories have no private file, and must not pay for the lookups.
    (tree.has_private_file(directory) || !vacated.is_empty()) && originals(name).any(is_private)
}
