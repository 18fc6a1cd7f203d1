//! Valid and invalid archives. MapReduce's tests of its input cover the decoders.

use std::fs;
use std::io::{self, Cursor, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tar::EntryType::{self, Directory, Fifo, GNULongName, Link, Regular, Symlink};
use tempfile::TempDir;
use zip::write::SimpleFileOptions;

use crate::Destination;

/// Entries are a type, a path, a mode, and the contents or the target of a link.
fn tar(entries: &[(EntryType, &str, u32, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (kind, path, mode, text) in entries {
        let mut header = tar::Header::new_gnu();
        // `set_path` refuses `..`.
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        let is_link = matches!(kind, Symlink | Link);
        if is_link {
            header.set_link_name_literal(text).unwrap();
        }
        let contents = if is_link { "" } else { text };
        header.set_entry_type(*kind);
        header.set_mode(*mode);
        header.set_mtime(1_000);
        header.set_size(contents.len() as u64);
        header.set_cksum();
        builder.append(&header, contents.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn zip(file: &str) -> Vec<u8> {
    let (mut writer, options) =
        (zip::ZipWriter::new(Cursor::new(Vec::new())), SimpleFileOptions::default());
    writer.add_directory("bin", options).unwrap();
    writer.start_file(file, options.unix_permissions(0o750)).unwrap();
    writer.write_all(b"program").unwrap();
    writer.add_symlink("start", "bin/run", options).unwrap();
    writer.finish().unwrap().into_inner()
}

/// A folder `box` with a limit of 64 KiB, and a file `outside` beside it.
fn setting() -> (TempDir, PathBuf, Destination) {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("box");
    fs::create_dir(&root).unwrap();
    fs::write(dir.path().join("outside"), "unchanged").unwrap();
    let destination = Destination::new(&root, 64 << 10).reserving(&["stdout"]);
    (dir, root, destination)
}

fn unpack(destination: &mut Destination, archive: &[u8], folder: &str) -> io::Result<()> {
    let mut file = tempfile::tempfile()?;
    file.write_all(archive)?;
    destination.unpack(file, Path::new(folder))
}

#[test]
fn archives_keep_their_modes_and_links() {
    let plain = tar(&[
        (Directory, "./", 0o777, ""),
        (Directory, "bin", 0o555, ""),
        (Regular, "/bin/run", 0o4750, "program"),
        (Symlink, "start", 0, "bin/run"),
        (Symlink, "sbin", 0, "bin"),
        (Link, "sbin/again", 0, "bin/run"),
    ]);
    for (archive, links) in [(gzip(&plain), 2), (plain, 2), (zip("bin/run"), 1)] {
        let (_dir, root, mut destination) = setting();
        unpack(&mut destination, &archive, "app").unwrap();
        let metadata = fs::metadata(root.join("app/bin/run")).unwrap();
        assert_eq!((metadata.mode() & 0o7777, metadata.nlink()), (0o750, links));
        assert_eq!(fs::read_link(root.join("app/start")).unwrap(), Path::new("bin/run"));
        assert_eq!(fs::read_to_string(root.join("app/start")).unwrap(), "program");
    }
}

#[test]
fn nothing_is_written_outside_the_destination() {
    let up = (Symlink, "up", 0, "..");
    for archive in [
        tar(&[(Regular, "../outside", 0o644, "changed")]),
        tar(&[up, (Regular, "up/outside", 0o644, "changed")]),
        tar(&[up, (Directory, "up/new", 0o755, "")]),
        tar(&[up, (Link, "alias", 0, "up/outside")]),
        tar(&[(Link, "alias", 0, "../outside")]),
        tar(&[(Symlink, "absolute", 0, "/proc/self"), (Regular, "absolute/x", 0o644, "")]),
        zip("../outside"),
    ] {
        let (dir, _, mut destination) = setting();
        let error = unpack(&mut destination, &archive, "").unwrap_err();
        assert!(error.to_string().contains("leads outside"), "{error}");
        assert_eq!(fs::read_to_string(dir.path().join("outside")).unwrap(), "unchanged");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }
    let (dir, root, mut destination) = setting();
    let replaced = tar(&[(Symlink, "file", 0, "../outside"), (Regular, "file", 0o644, "changed")]);
    unpack(&mut destination, &replaced, "").unwrap();
    let texts = [root.join("file"), dir.path().join("outside")].map(fs::read_to_string);
    assert_eq!(texts.map(Result::unwrap), ["changed", "unchanged"]);
}

#[test]
fn bad_archives_are_refused_with_the_cause() {
    let valid = tar(&[(Regular, "file", 0o644, &"x".repeat(2_000))]);
    let mut wrong_checksum = gzip(&valid);
    let checksum_at = wrong_checksum.len() - 8;
    wrong_checksum[checksum_at] ^= 1;
    for (archive, cause) in [
        (Vec::new(), "the file is empty"),
        (b"<html>Not found</html>".to_vec(), "not a valid zip, jar or tar archive"),
        (valid[..1_500].to_vec(), "file: the archive ends early"),
        (wrong_checksum, "checksum"),
        (zip("bin/run")[..60].to_vec(), "not a valid zip"),
        (tar(&[(Symlink, "a", 0, "a"), (Regular, "a/b", 0o644, "")]), "a/b: not a directory"),
        (tar(&[(Fifo, "pipe", 0o644, "")]), "pipe: entries of type Fifo"),
        (tar(&[(Regular, "./stdout", 0o644, "")]), "the name stdout is reserved"),
        (tar(&[(GNULongName, "name", 0, &"x".repeat(5 << 20))]), "a header is too long"),
    ] {
        let error = unpack(&mut setting().2, &archive, "").unwrap_err();
        assert!(error.to_string().contains(cause), "{cause}: {error}");
    }
}

#[test]
fn unpacking_stops_at_the_limit_and_when_it_is_cancelled() {
    let large = gzip(&tar(&[(Regular, "large", 0o644, &"x".repeat(1 << 20))]));
    let many = tar(&[(Regular, "empty", 0o644, ""); 200]);
    for archive in [&large, &many] {
        let (_dir, root, mut destination) = setting();
        let error = unpack(&mut destination, archive, "").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::QuotaExceeded);
        assert!(fs::metadata(root.join("large")).map_or(0, |file| file.len()) <= 64 << 10);
    }
    let (_dir, root, destination) = setting();
    let mut destination = destination.cancelled_by(Arc::new(AtomicBool::new(true)));
    assert!(unpack(&mut destination, &many, "").is_err());
    assert_eq!(fs::read_dir(root).unwrap().count(), 0);
}

#[test]
fn a_zstd_window_may_have_128_mib() {
    let plain = tar(&[(Regular, "file", 0o644, "text")]);
    for (window_log, is_accepted) in [(27, true), (28, false)] {
        let frame_header = [0x28, 0xb5, 0x2f, 0xfd, 0, (window_log - 10) << 3];
        let last_raw_block = (plain.len() << 3 | 1).to_le_bytes();
        let archive = [&frame_header, &last_raw_block[..3], &plain].concat();
        match unpack(&mut setting().2, &archive, "") {
            Ok(()) => assert!(is_accepted),
            Err(error) => assert!(!is_accepted && error.to_string().contains("window"), "{error}"),
        }
    }
}

#[test]
fn files_keep_their_times_except_the_placeholder_of_reproducible_archives() {
    for (seconds, is_kept) in [(1_000, true), (tar::DETERMINISTIC_TIMESTAMP, false)] {
        let (mut builder, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
        header.set_mode(0o644);
        header.set_size(0);
        header.set_mtime(seconds);
        builder.append_data(&mut header, "file", io::empty()).unwrap();
        let (_dir, root, mut destination) = setting();
        unpack(&mut destination, &builder.into_inner().unwrap(), "").unwrap();
        assert_eq!(fs::metadata(root.join("file")).unwrap().mtime() == seconds as i64, is_kept);
    }
}
