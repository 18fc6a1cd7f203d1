//! Every line is read once, however files are cut, compressed and encoded.

use std::ffi::OsStr;
use std::fs;
use std::io::{Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::sync::atomic::AtomicU64;

use ruzstd::encoding::{CompressionLevel, compress_to_vec};
use synod_error::ErrorMessage;
use tempfile::TempDir;

use super::*;
use crate::hadoop::{Configuration, Invocation};

/// The output of `printf 'b\na\n' | xz`.
const XZ: &[u8] = b"\xfd7zXZ\0\0\x04\xe6\xd6\xb4\x46\x02\0\x21\x01\x16\0\0\0\x74\x2f\xe5\xa3\x01\0\x03b\na\n\0\
    \x37\x7f\x28\x36\xf9\xb4\xc5\x77\0\x01\x1c\x04\x6f\x2c\x9c\xc1\x1f\xb6\xf3\x7d\x01\0\0\0\0\x04YZ";
const SKIPPABLE_FRAME: &[u8] = b"\x50\x2a\x4d\x18\x03\0\0\0abc";

fn gzip(text: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text).unwrap();
    encoder.finish().unwrap()
}

fn bzip2(text: &[u8]) -> Vec<u8> {
    let mut encoder = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
    encoder.write_all(text).unwrap();
    encoder.finish().unwrap()
}

fn lz4(text: &[u8]) -> Vec<u8> {
    let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
    encoder.write_all(text).unwrap();
    encoder.finish().unwrap()
}

fn zstd(text: &[u8]) -> Vec<u8> {
    compress_to_vec(text, CompressionLevel::Fastest)
}

fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(to_bytes).collect()
}

/// A folder, and a job that reads the file `in` there.
struct Input {
    dir: TempDir,
    spec: Spec,
}

impl Input {
    fn new(content: &[u8]) -> Self {
        let spec = Spec::new(Code::Functions, vec!["in".into()], None);
        let input = Self { dir: tempfile::tempdir().unwrap(), spec };
        input.write("in", content);
        input
    }

    fn write(&self, name: impl AsRef<Path>, content: &[u8]) {
        let path = self.dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    fn find(&self) -> Result<Vec<InputFile>, ErrorMessage> {
        find(&self.spec, self.dir.path()).map_err(ErrorMessage::new)
    }

    /// The bytes of each split.
    fn read_files(&self, files: &[InputFile]) -> Result<Vec<Vec<u8>>, ErrorMessage> {
        let read_split = |split: &Split| {
            let (read, mut text) = (AtomicU64::new(0), Vec::new());
            let mut reader = Reader::new(files, split, Mode::of(&self.spec), &read);
            reader.read_to_end(&mut text).map(|_| text).map_err(ErrorMessage::new)
        };
        cut(files, &self.spec).iter().map(read_split).collect()
    }

    fn read(&self) -> Result<Vec<u8>, ErrorMessage> {
        self.read_files(&self.find()?).map(|splits| splits.concat())
    }
}

#[test]
fn every_line_is_read_once_whatever_the_split_size() {
    let expected = "one\n\nthree\na longer line than any split\nfive\nsix without an end\n";
    let unix = expected.trim_end();
    let windows = format!("\u{feff}{}", unix.replace('\n', "\r\n"));
    let contents = [
        unix.into(),
        utf16(&windows, u16::to_le_bytes),
        utf16(&windows, u16::to_be_bytes),
        gzip(&utf16(&windows, u16::to_le_bytes)),
        windows.into_bytes(),
    ];
    for (content, number) in contents.iter().zip(0..) {
        let mut input = Input::new(content);
        let files = input.find().unwrap();
        for split_bytes in 1..80 {
            input.spec.split_bytes = split_bytes;
            let splits = input.read_files(&files).unwrap();
            assert_eq!(splits.concat(), expected.as_bytes(), "file {number}, split {split_bytes}");
            assert!(splits.iter().all(|split| split.is_empty() || split.ends_with(b"\n")));
        }
    }
}

#[test]
fn line_ends_and_surrogate_pairs_survive_the_borders_of_chunks() {
    for padding in 0..8 {
        let text = "x".repeat(padding) + &"a😀\r\n".repeat(40_000);
        let expected = text.replace("\r\n", "\n").into_bytes();
        assert!(Input::new(text.as_bytes()).read().unwrap() == expected);
        let marked = utf16(&format!("\u{feff}{text}"), u16::to_le_bytes);
        assert!(Input::new(&marked).read().unwrap() == expected);
    }
}

#[test]
fn unusual_text_is_not_changed_or_refused() {
    let texts: [&[u8]; 6] = [
        b"10 %\r100 %\ndone\n",
        b"M\xfcnchen\n",
        b"BZh1 is no archive\n",
        b"PAR1,ORC\n",
        b"before the crash\n\0\0\0\0\0\0\0\0after\n",
        b"1\x01a\x02b\x01\x1b[0m\xe9\n",
    ];
    for text in texts {
        assert_eq!(Input::new(text).read().unwrap(), text);
    }
}

#[test]
fn compressed_files_are_read_to_their_last_stream() {
    let text = b"b\na\n";
    let files = [
        (Format::Gzip, gzip(text).repeat(2)),
        (Format::Bzip2, bzip2(text).repeat(2)),
        (Format::Xz, XZ.repeat(2)),
        (Format::Lz4, lz4(text).repeat(2)),
        (Format::Lz4, [SKIPPABLE_FRAME, &lz4(text), &lz4(b"")].concat().repeat(2)),
        (Format::Zstd, zstd(text).repeat(2)),
        (Format::Zstd, [SKIPPABLE_FRAME, &zstd(text)].concat().repeat(2)),
    ];
    for (format, content) in files {
        let input = Input::new(&content);
        assert_eq!(input.find().unwrap()[0].format, format);
        assert_eq!(input.read().unwrap(), b"b\na\nb\na\n", "{format:?}");
    }
}

#[test]
fn a_truncated_file_is_an_error_that_names_it() {
    let text = b"b\na\n";
    for whole in [gzip(text), bzip2(text), XZ.to_vec(), lz4(text), zstd(text)] {
        for length in 10..whole.len() {
            let error = Input::new(&whole[..length]).read().unwrap_err().to_string();
            assert!(error.contains("/in ("), "{error}");
        }
    }
    let error = Input::new(b"\xff\xfea\0b").read().unwrap_err().to_string();
    assert!(error.contains("UTF-16"), "{error}");
}

#[test]
fn binary_data_and_cr_line_ends_are_refused_unless_files_are_read_whole() {
    let tar = [&[b'x'; 257][..], b"ustar\x0000"].concat();
    let noise: Vec<_> =
        (0..5_000_u64).map(|at| synod_codec::hash(&at.to_le_bytes()) as u8).collect();
    let files: [(&[u8], &str); 9] = [
        (b"PK\x03\x04\x14\0", "binary data"),
        (b"PAR1\x15\0\x15", "binary data"),
        (b"\xff\xfe\0\0a\0\0\0", "binary data"),
        (b"a\0\0\0\n\0\0\0", "binary data"),
        (&utf16("no mark\n", u16::to_le_bytes), "binary data"),
        (&gzip(&tar), "binary data"),
        (&gzip(XZ), "binary data"),
        (&noise, "binary data"),
        (b"one\rtwo\r", "CR alone"),
    ];
    for (content, name) in files {
        let mut input = Input::new(content);
        let error = input.find().unwrap_err().to_string();
        assert!(error.contains(name) && error.contains("/in"), "{error}");
        input.spec.whole_files = true;
        assert!(input.read().is_ok());
    }
    let mut input = Input::new(&gzip(b"\xef\xbb\xbfa\r\nb"));
    input.spec.whole_files = true;
    assert_eq!(input.read().unwrap(), b"\xef\xbb\xbfa\r\nb");
}

#[test]
fn splits_keep_the_order_of_files_and_programs_get_one_file_each() {
    let mut input = Input::new(b"1");
    input.write("second", b"2");
    input.write("large", b"3333\n4444\n");
    input.spec.inputs = ["in", "second", "large"].map(String::from).into();
    input.spec.split_bytes = 5;
    let files = input.find().unwrap();
    assert_eq!(input.read_files(&files).unwrap(), [&b"1\n2\n"[..], b"3333\n", b"4444\n"]);
    input.spec.code = Code::Programs { map: "cat".into(), combine: None, reduce: None };
    assert_eq!(input.read_files(&files).unwrap(), [&b"1\n"[..], b"2\n", b"3333\n", b"4444\n"]);
}

#[test]
fn folders_and_wildcards_leave_out_marks_and_hidden_files() {
    let mut input = Input::new(b"");
    for name in ["d/a", "d/_SUCCESS", "d/.a.crc", "d/_temporary/a", "d/sub/a"] {
        input.write(name, name.as_bytes());
    }
    // The file system of macOS takes only names in UTF-8.
    let latin: &[u8] = if cfg!(target_os = "linux") { b"d/z\xfc" } else { b"d/z" };
    input.write(OsStr::from_bytes(latin), b"latin");
    let cases = [
        ("d", "d/a\nd/sub/a\nlatin\n"),
        ("d/*", "d/a\nd/sub/a\nlatin\n"),
        ("d/**", "d/a\nd/sub/a\nlatin\n"),
        ("d/*/a", "d/sub/a\n"),
        ("**/a", "d/a\nd/sub/a\n"),
        ("d/_S*", "d/_SUCCESS\n"),
        ("d/.a.crc", "d/.a.crc\n"),
    ];
    for (name, expected) in cases {
        input.spec.inputs = vec![name.into()];
        assert_eq!(String::from_utf8(input.read().unwrap()).unwrap(), expected, "{name}");
    }
}

#[test]
fn only_hadoop_leaves_out_every_name_with_an_underscore() {
    let mut input = Input::new(b"");
    for name in ["d/_SUCCESS", "d/_a", "d/_posts/b", "d/c"] {
        input.write(name, name.as_bytes());
    }
    input.spec.code = Code::Programs { map: "cat".into(), combine: None, reduce: None };
    let all = "d/_a\nd/_posts/b\nd/c\n";
    for (invocation, expected) in
        [(None, all), (Some(Invocation::JobRun), all), (Some(Invocation::Hadoop), "d/c\n")]
    {
        if let Some(invocation) = invocation {
            Configuration::default().apply(&mut input.spec, invocation).unwrap();
        }
        for name in ["d", "d/*", "d/**"] {
            input.spec.inputs = vec![name.into()];
            assert_eq!(String::from_utf8(input.read().unwrap()).unwrap(), expected, "{name}");
        }
    }
}

#[test]
fn a_name_that_matches_no_file_is_reported() {
    let mut input = Input::new(b"");
    for (name, missing) in [("absent", "absent"), ("*.gz", "*.gz"), ("in,absent", "absent")] {
        input.spec.inputs = vec![name.into()];
        assert!(
            input.find().unwrap_err().to_string().contains(&format!("{missing} does not exist"))
        );
    }
}

#[test]
fn lists_braces_file_uris_and_empty_folders_are_inputs() {
    let mut input = Input::new(b"");
    for name in ["a", "b", "c,d", "empty/_SUCCESS"] {
        input.write(name, name.as_bytes());
    }
    let uri = format!("file://{}/a", input.dir.path().display());
    for (name, expected) in [
        ("b,a", "b\na\n"),
        ("c,d", "c,d\n"),
        ("{b,{a,x}}", "a\nb\n"),
        ("[^a],{a,x}", "b\na\n"),
        (uri.as_str(), "a\n"),
        ("empty", ""),
    ] {
        input.spec.inputs = vec![name.into()];
        assert_eq!(String::from_utf8(input.read().unwrap()).unwrap(), expected, "{name}");
    }
    assert_eq!(pattern::split_list("synod://m:1,n:2/a,b"), ["synod://m:1,n:2/a", "b"]);
}

#[test]
fn padded_gzip_and_zstd_with_the_largest_window_are_read() {
    let padded = [gzip(b"a\n"), gzip(b"b\n"), vec![0; 600]].concat();
    assert_eq!(Input::new(&padded).read().unwrap(), b"a\nb\n");
    assert!(Input::new(&[&padded[..], b"more than padding"].concat()).read().is_err());
    // A frame with a window of 2 GiB and one raw block.
    assert_eq!(Input::new(b"\x28\xb5\x2f\xfd\0\xa8\x11\0\0a\n").read().unwrap(), b"a\n");
}

#[test]
fn a_file_may_grow_while_a_job_runs_but_not_change() {
    let input = Input::new(b"one\ntwo\n");
    let files = input.find().unwrap();
    input.write("in", b"one\ntwo\nthree\n");
    assert_eq!(input.read_files(&files).unwrap(), [b"one\ntwo\n"]);
    for content in ["one\n", "one\nsix\n", "zero\none\ntwo\n"] {
        input.write("in", content.as_bytes());
        let error = input.read_files(&files).unwrap_err().to_string();
        assert!(error.contains("/in: the file has changed"), "{error}");
    }
}

#[test]
fn a_file_in_the_plan_of_an_older_release_is_understood() {
    let file: InputFile =
        serde_json::from_str(r#"{"path":"/a","format":"Plain","bytes":3}"#).unwrap();
    assert!(file.is_splittable() && file.stamp.is_none() && file.path == Path::new("/a"));
}
