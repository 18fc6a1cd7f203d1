//! Tests of the changes to a host's folder.

use std::fs;

use super::*;
use crate::folders::read;

/// Writes as a new relay of a guest that has started without files.
fn write(roots: &[PathBuf], changes: &[Change]) -> Result<()> {
    let mut versions = Versions::new(1, &[], roots[0].with_extension("versions"));
    versions.open();
    super::write(roots, changes, &mut versions)
}

/// An empty folder, in a temporary one that also takes the journal.
fn folder() -> (tempfile::TempDir, PathBuf) {
    let outer = tempfile::tempdir().unwrap();
    let root = outer.path().join("root");
    fs::create_dir(&root).unwrap();
    (outer, root)
}

fn change(path: &str, update: Update) -> Change {
    let is_new_name = matches!(update, Update::Put(_));
    let attributes = Attributes { is_new_name, modified_ns: 7, ..Attributes::default() };
    Change { folder: 0, path: path.into(), update, attributes }
}

fn file(path: &str) -> Change {
    change(path, Update::Put(Item::File("new".into())))
}

fn link(path: &str, target: &str) -> Change {
    change(path, Update::Put(Item::Symlink(target.into())))
}

#[test]
fn no_change_leaves_its_folder_and_the_others_are_made() {
    let outer = tempfile::tempdir().unwrap();
    let (root, secret) = (outer.path().join("root"), outer.path().join("secret"));
    fs::create_dir(&root).unwrap();
    fs::write(&secret, "kept").unwrap();
    let roots = [root.clone()];
    write(&roots, &[link("up", ".."), link("link", secret.to_str().unwrap())]).unwrap();
    assert_eq!(fs::read_link(root.join("link")).unwrap(), secret);
    for path in ["up/secret", "../secret", secret.to_str().unwrap()] {
        let error = write(&roots, &[file(path), file("fine")]).unwrap_err();
        assert!(error.to_string().contains("leads out"), "{error}");
    }
    write(&roots, &[change("up/secret", Update::Remove), file("link")]).unwrap();
    assert_eq!(fs::read_to_string(secret).unwrap(), "kept");
    let folder = read(&root, "/", &mut (1 << 20)).unwrap();
    assert_eq!(folder.items.keys().collect::<Vec<_>>(), ["fine", "link", "up"]);
    assert_eq!(folder.items["link"], (Item::File("new".into()), 7));
    assert!(read(&root, "/", &mut 1_000).unwrap_err().to_string().contains("does not fit"));
}

#[test]
fn a_file_keeps_its_old_name_until_the_new_one_is_written() {
    let (_outer, root) = folder();
    let (roots, old) = ([root.clone()], root.join("old"));
    write(&roots, &[file("old"), file("blocked")]).unwrap();
    let rename = [change("old", Update::Remove), file("blocked/new")];
    write(&roots, &rename).unwrap_err();
    assert!(old.exists());
    fs::remove_file(root.join("blocked")).unwrap();
    write(&roots, &rename).unwrap();
    write(&roots, &rename).unwrap();
    assert!(!old.exists() && root.join("blocked/new").exists());
}

#[test]
fn a_directory_makes_way_for_a_file_of_its_name() {
    let (_outer, root) = folder();
    fs::create_dir_all(root.join("a/b")).unwrap();
    write(std::slice::from_ref(&root), &[change("a/b", Update::Remove), file("a")]).unwrap();
    assert_eq!(fs::read_to_string(root.join("a")).unwrap(), "new");
}

#[test]
fn only_files_that_another_program_has_changed_are_kept() {
    let (_outer, root) = folder();
    let roots = [root.clone()];
    write(&roots, &["replaced", "removed", "displaced", "own"].map(file)).unwrap();
    for name in ["replaced", "removed", "displaced", "created", "created.conflict-1"] {
        fs::write(root.join(name), name).unwrap();
    }

    let directory = change("displaced", Update::Put(Item::Directory));
    let removals = ["removed", "own"].map(|path| change(path, Update::Remove));
    let changes = [&removals[..], &[directory, file("replaced"), file("created")]].concat();
    for _ in 0..2 {
        write(&roots, &changes).unwrap();
    }
    let items = read(&root, "/", &mut (1 << 20)).unwrap().items;
    let file = |text: &'static str| Item::File(text.into());
    let expected = [
        ("created", file("new")),
        ("created.conflict-1", file("created.conflict-1")),
        ("created.conflict-2", file("created")),
        ("displaced", Item::Directory),
        ("displaced.conflict-1", file("displaced")),
        ("removed.conflict-1", file("removed")),
        ("replaced", file("new")),
        ("replaced.conflict-1", file("replaced")),
    ];
    let found = items.iter().map(|(path, (item, _))| (path.as_str(), item.clone()));
    assert_eq!(Vec::from_iter(found), expected);
}

#[test]
fn a_patch_applies_only_to_the_unchanged_file_without_other_links() {
    let (_outer, root) = folder();
    let (roots, path) = ([root.clone()], root.join("f"));
    let ranges = vec![(2, "X".into())];
    let patch =
        Patch { old_size_bytes: 3, old_modified_ns: 7, kept_bytes: 1, ranges, size_bytes: 4 };
    let changes = [change("f", Update::Patch(patch))];
    fs::write(&path, "own").unwrap();
    assert!(!patches_apply(&roots, &changes));
    write(&roots, &[file("f")]).unwrap();
    fs::hard_link(&path, root.join("twin")).unwrap();
    assert!(!patches_apply(&roots, &changes));
    fs::remove_file(root.join("twin")).unwrap();
    write(&roots, &changes).unwrap();
    assert_eq!(fs::read(path).unwrap(), b"n\0X\0");
}
