//! Every line is read once, however files are cut and compressed.

use std::fs;
use std::io::{Read, Write};
use std::path::Path;
use std::sync::atomic::AtomicU64;

use flate2::Compression;
use flate2::write::GzEncoder;
use ruzstd::encoding::{CompressionLevel, compress_to_vec};

use super::*;

fn read_all(files: &[InputFile], splits: &[Split]) -> Vec<String> {
    let mut texts = Vec::new();
    for split in splits {
        let read = AtomicU64::new(0);
        let mut text = String::new();
        Reader::new(files, split, &read).read_to_string(&mut text).unwrap();
        texts.push(text);
    }
    texts
}

fn find_one(path: &Path) -> Vec<InputFile> {
    find(&[path.to_str().unwrap().to_owned()]).unwrap()
}

#[test]
fn a_line_belongs_to_the_split_in_which_it_begins() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("text");
    let text = "one\n\nthree\na longer line than any split\nfive\nsix without an end";
    fs::write(&path, text).unwrap();
    let files = find_one(&path);
    for split_bytes in 1..80 {
        let splits = cut(&files, split_bytes, false);
        let texts = read_all(&files, &splits);
        assert_eq!(texts.concat(), text, "splits of {split_bytes}");
        let whole_lines = texts.iter().all(|text| text.is_empty() || text.ends_with(['\n', 'd']));
        assert!(whole_lines, "splits of {split_bytes}: {texts:?}");
    }
}

#[test]
fn compressed_files_are_known_by_their_content_and_read_to_the_last_member() {
    let dir = tempfile::tempdir().unwrap();
    let gzip = |text: &str| {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(text.as_bytes()).unwrap();
        encoder.finish().unwrap()
    };
    let zstd = |text: &str| compress_to_vec(text.as_bytes(), CompressionLevel::Fastest);
    let skipped = [&[0x50, 0x2a, 0x4d, 0x18, 3, 0, 0, 0][..], b"abc"].concat();
    fs::write(dir.path().join("a"), [gzip("a1\n"), gzip("a2\n")].concat()).unwrap();
    fs::write(dir.path().join("b"), [zstd("b1\n"), skipped, zstd("b2")].concat()).unwrap();
    fs::write(dir.path().join("c.gz"), "c1\n").unwrap();
    fs::write(dir.path().join(".hidden"), "h\n").unwrap();
    fs::write(dir.path().join("_SUCCESS"), "").unwrap();
    let files = find_one(dir.path());
    let formats: Vec<_> = files.iter().map(|file| file.format).collect();
    assert_eq!(formats, [Format::Gzip, Format::Zstd, Format::Plain]);
    let splits = cut(&files, 1 << 20, false);
    assert_eq!(read_all(&files, &splits), ["a1\na2\nb1\nb2\nc1\n"], "small files share a task");
    assert_eq!(cut(&files, 1 << 20, true).len(), 3);
}

#[test]
fn what_means_no_file_is_named() {
    let dir = tempfile::tempdir().unwrap();
    for (name, what) in
        [("absent", "does not exist"), ("*.gz", "does not exist"), ("", "has no files")]
    {
        let name = dir.path().join(name).display().to_string();
        let error = find(&[name]).unwrap_err().to_string();
        assert!(error.contains(what), "{error}");
    }
}

#[test]
fn a_damaged_file_is_named_with_what_is_wrong() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("bad.gz");
    fs::write(&path, [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0, 7, 7, 7]).unwrap();
    let files = find_one(&path);
    let read = AtomicU64::new(0);
    let split = &cut(&files, 100, false)[0];
    let error = Reader::new(&files, split, &read).read_to_end(&mut Vec::new()).unwrap_err();
    assert!(error.to_string().contains("bad.gz"), "{error}");
}
