//! Reads the entries of tar and zip archives into a [`Destination`].

use std::cell::Cell;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read, Seek};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use tar::{DETERMINISTIC_TIMESTAMP, EntryType};

use crate::compression::{invalid_data, read_up_to};
use crate::{Destination, Format};

/// Maximum bytes between the contents of two entries of a tar archive, and after the last. The
/// library holds long names and extended headers in memory.
const MAX_HEADER_BYTES: u64 = 4 << 20;
/// Largest window of the zstd decoder, as in the `zstd` command. The window fills in memory before
/// the destination's limit sees a byte.
const ZSTD_WINDOW_BYTES: u64 = 128 << 20;
/// Linux's `PATH_MAX`.
const MAX_LINK_BYTES: u64 = 4_096;

impl Destination {
    /// Unpacks a zip archive, or a tar archive with any [`Format`], into the subfolder `folder`,
    /// which may be empty. The content determines the kind.
    /// Errors: as [`write`](Self::write), or if the archive is damaged or holds a device or a pipe. Entries
    /// before the error remain.
    pub fn unpack(&mut self, mut archive: File, folder: &Path) -> io::Result<()> {
        archive.rewind()?;
        let head = read_up_to(&archive, 4)?;
        let format = Format::of_file(&mut archive)?;
        archive.rewind()?;
        let archive = BufReader::new(archive);
        match head.as_slice() {
            [] => Err(damaged("the file is empty")),
            b"PK\x03\x04" | b"PK\x05\x06" => self.unpack_zip(archive, folder),
            _ => self.unpack_tar(format.decompress_within(archive, ZSTD_WINDOW_BYTES), folder),
        }
    }

    fn unpack_zip(&mut self, archive: impl Read + Seek, folder: &Path) -> io::Result<()> {
        let mut archive = zip::ZipArchive::new(archive).map_err(damaged)?;
        for index in 0..archive.len() {
            let mut entry = archive.by_index(index).map_err(damaged)?;
            let path = below(folder, Path::new(entry.name()));
            let mode = entry.unix_mode().filter(|mode| mode & 0o777 != 0);
            let done = if entry.is_dir() {
                self.make_folder(&path, mode.unwrap_or(0o755))
            } else if entry.is_symlink() {
                read_up_to(&mut entry, MAX_LINK_BYTES)
                    .and_then(|target| self.symlink(&path, Path::new(OsStr::from_bytes(&target))))
            } else {
                self.write(&path, mode.unwrap_or(0o644), &mut entry).map(drop)
            };
            done.map_err(|error| about(&path, &error))?;
        }
        Ok(())
    }

    fn unpack_tar(&mut self, stream: impl Read, folder: &Path) -> io::Result<()> {
        let allowance = Cell::new(MAX_HEADER_BYTES);
        let mut archive = tar::Archive::new(Metered { stream, allowance: &allowance });
        for entry in archive.entries()? {
            let mut entry = entry.map_err(damaged)?;
            let path = below(folder, &entry.path()?);
            allowance.set(u64::MAX);
            self.unpack_tar_entry(&mut entry, &path, folder)
                .map_err(|error| about(&path, &error))?;
            allowance.set(MAX_HEADER_BYTES);
        }
        // The checksum of the compression follows the padding.
        io::copy(&mut archive.into_inner(), &mut io::sink()).map(drop).map_err(damaged)
    }

    fn unpack_tar_entry(
        &mut self,
        entry: &mut tar::Entry<'_, impl Read>,
        path: &Path,
        folder: &Path,
    ) -> io::Result<()> {
        let (kind, mode) = (entry.header().entry_type(), entry.header().mode());
        let target = entry.link_name()?.unwrap_or_default().into_owned();
        match kind {
            EntryType::Directory => self.make_folder(path, mode?),
            // Old archives mark a folder by its name only.
            EntryType::Regular if entry.path_bytes().ends_with(b"/") => {
                self.make_folder(path, mode?)
            }
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                let file = self.write(path, mode?, &mut *entry)?;
                if file.metadata()?.len() != entry.size() {
                    return Err(io::Error::new(ErrorKind::UnexpectedEof, "the archive ends early"));
                }
                // With the placeholder of reproducible archives, a changed file would look unchanged
                // to web servers and caches.
                let seconds = entry.header().mtime().ok();
                let seconds = seconds.filter(|time| *time != DETERMINISTIC_TIMESTAMP);
                let time =
                    seconds.and_then(|time| UNIX_EPOCH.checked_add(Duration::from_secs(time)));
                time.map_or(Ok(()), |time| file.set_modified(time))
            }
            EntryType::Symlink => self.symlink(path, &target),
            EntryType::Link => self.hard_link(path, &below(folder, &target)),
            // `git archive` stores the commit id in such an entry.
            EntryType::XGlobalHeader => Ok(()),
            other => Err(invalid_data(format!("entries of type {other:?} are not supported"))),
        }
    }
}

/// Joins the paths. As in tar and unzip, an absolute `entry` starts at the folder.
fn below(folder: &Path, entry: &Path) -> PathBuf {
    folder.join(entry.strip_prefix("/").unwrap_or(entry))
}

fn damaged(why: impl std::fmt::Display) -> io::Error {
    // The libraries quote the bytes that they cannot parse.
    let why = why.to_string().replace(char::is_control, " ");
    invalid_data(format!("not a valid zip, jar or tar archive: {why:.200}"))
}

fn about(path: &Path, error: &io::Error) -> io::Error {
    let path = path.to_string_lossy();
    io::Error::new(error.kind(), format!("{path:.200}: {error}"))
}

/// A reader that fails once it has used up its allowance of bytes.
struct Metered<'a, R> {
    stream: R,
    allowance: &'a Cell<u64>,
}

impl<R: Read> Read for Metered<'_, R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(out)?;
        let rest = self.allowance.get().checked_sub(count as u64);
        self.allowance.set(rest.ok_or_else(|| invalid_data("a header is too long"))?);
        Ok(count)
    }
}
