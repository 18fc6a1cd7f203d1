//! Reads files and standard input, with size limits.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use rustix::fs::{OFlags, fcntl_getfl, fstat, stat};

use crate::exit::{Failure, Result};
use crate::note;

/// Maximum size of a text that a command reads whole, such as a configuration, scenario or
/// transaction.
pub const MAX_TEXT_BYTES: usize = 16 << 20;

/// Reads a file as UTF-8 text; `-` is standard input.
pub fn read_text(path: &Path) -> Result<String> {
    String::from_utf8(read_bytes(path)?).map_err(|error| unreadable(path, &error))
}

/// Reads a file as bytes; `-` is standard input.
pub fn read_bytes(path: &Path) -> Result<Vec<u8>> {
    read_file_or_stdin(path).map_err(|error| unreadable(path, &error))
}

/// Like [`read_bytes`], for a caller that writes its own message.
pub fn read_file_or_stdin(path: &Path) -> io::Result<Vec<u8>> {
    match path == Path::new("-") {
        true => stdin(MAX_TEXT_BYTES),
        false => File::open(path).and_then(|file| read_bounded(file, MAX_TEXT_BYTES)),
    }
}

fn unreadable(path: &Path, why: &dyn std::fmt::Display) -> Failure {
    Failure::usage(format!("cannot read {}: {why}; nothing was changed", path.display()))
}

/// Reads all of standard input.
/// Fails if standard input is closed, cannot be read, or has more than `max_bytes`. Reading stops at that
/// limit.
pub fn stdin(max_bytes: usize) -> io::Result<Vec<u8>> {
    if is_closed()? {
        let what = "standard input is closed; use `</dev/null` for empty input";
        return Err(io::Error::new(io::ErrorKind::NotConnected, what));
    }
    read_bounded(io::stdin().lock(), max_bytes)
}

/// Warns that a value such as `@notes.txt` is taken as text, if that file exists. Consul and curl
/// would read the file.
pub fn warn_of_file_reference(value: &[u8]) {
    let name = str::from_utf8(value).ok().and_then(|value| value.strip_prefix('@'));
    if let Some(name) = name.filter(|name| Path::new(name).is_file()) {
        note!("the value is the text @{name}; `- < {name}` in its place reads the file");
    }
}

/// Reads `from` to its end. Fails beyond `max_bytes`.
fn read_bounded(from: impl Read, max_bytes: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    from.take(max_bytes as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > max_bytes {
        let what = format!("more than {max_bytes} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, what));
    }
    Ok(bytes)
}

/// Whether this process was started without a standard input (`<&-`). Rust then opens `/dev/null`
/// for reading and writing, whereas `</dev/null` opens it read-only.
fn is_closed() -> io::Result<bool> {
    let stdin = io::stdin();
    let is_null = fstat(&stdin)?.st_rdev == stat("/dev/null")?.st_rdev;
    Ok(is_null && fcntl_getfl(&stdin)? & OFlags::RWMODE == OFlags::RDWR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_stop_at_the_size_limit() {
        assert_eq!(read_bounded(&b"12345"[..], 5).unwrap(), b"12345");
        let endless = read_bounded(io::repeat(0), 1 << 20).unwrap_err();
        assert_eq!(endless.kind(), io::ErrorKind::FileTooLarge);
        let refused = read_text(Path::new("/dev/zero")).unwrap_err();
        assert!(refused.what.contains("more than 16777216 bytes; nothing was changed"));
    }
}
