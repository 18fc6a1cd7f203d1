//! Finds and examines the input files of a job.

use std::fs;
use std::io::{self, Read, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;

use super::pattern::{Hidden, Subfolders};
use super::stamp::Stamp;
use super::{Format, InputFile, Mode, Piece, Reader, open, pattern, read_up_to, text, zlib};
use crate::command::runs_as_in_hadoop;
use crate::hadoop::splits::line_starts;
use crate::remote::Remote;
use crate::{JobError, Spec, store};

/// Number of compressed or UTF-16 files whose content is examined before the job starts. Decoding
/// the start of every file would take too long; each task examines its own files.
const PROBED_FILES: usize = 16;

/// The input files in the order of their names in `spec`. Relative names start at `cwd`.
/// Errors: a name matches nothing, or a file is unreadable or has an unsupported format.
pub(crate) fn find(spec: &Spec, cwd: &Path) -> Result<Vec<InputFile>, JobError> {
    let names = spec.inputs.iter().map(Path::new);
    let names = names.chain(spec.input_paths.iter().map(PathBuf::as_path));
    let subfolders =
        spec.streaming.as_ref().map_or(Subfolders::Read, |streaming| streaming.subfolders());
    let hidden = if runs_as_in_hadoop(spec) { Hidden::AsInHadoop } else { Hidden::Markers };
    let mut paths = Vec::new();
    for name in names {
        paths.extend(resolve(name, cwd, subfolders, hidden)?);
    }
    if spec.inputs.is_empty() && spec.input_paths.is_empty() {
        return Err(JobError::usage("the job has no input; pass --input FILE|FOLDER|PATTERN"));
    }
    let mode = Mode::of(spec);
    let files = paths.iter().map(|path| examine(path, spec).map_err(JobError::unreadable(path)));
    let mut files = files.collect::<Result<Vec<_>, _>>()?;
    for file in &mut files {
        let starts = line_starts(spec, file, || open(&file.path));
        file.split_starts = starts.map_err(JobError::unreadable(&file.path))?;
    }
    let encoded = files.iter().zip(0..).filter(|(file, _)| !file.is_splittable());
    for (file, number) in encoded.take(PROBED_FILES) {
        let (split, read) =
            ([Piece { file: number, offset: 0, bytes: file.bytes }], AtomicU64::new(0));
        let probed = Reader::new(&files, &split, mode, &read).read(&mut [0]);
        probed.map_err(|error| JobError::usage(format!("cannot read {error}")))?;
    }
    Ok(files)
}

/// The files that one name stands for. A folder may be empty, as the output of an earlier job can be.
fn resolve(
    name: &Path,
    cwd: &Path,
    subfolders: Subfolders,
    hidden: Hidden,
) -> Result<Vec<PathBuf>, JobError> {
    let names = match name.to_str() {
        Some(list)
            if !list.contains(',') || !matches!(store::find(&whole(name, cwd)), Ok(Some(_))) =>
        {
            pattern::split_list(list)
                .into_iter()
                .map(store::without_file_scheme)
                .map(Path::new)
                .collect()
        }
        _ => vec![name],
    };
    let mut files = Vec::new();
    for name in names {
        if name.as_os_str().is_empty() {
            return Err(JobError::usage("the name of an input is empty"));
        }
        let paths = pattern::matches(cwd, name, hidden).map_err(JobError::unreadable(name))?;
        if paths.is_empty() {
            return Err(missing(name));
        }
        paths
            .iter()
            .try_for_each(|path| pattern::gather_input(path, subfolders, hidden, &mut files))?;
    }
    Ok(files)
}

fn missing(name: &Path) -> JobError {
    let may_mean_remote = name.is_absolute() || name.to_string_lossy().contains("://");
    let hint = match may_mean_remote && Remote::named(name).is_none() {
        true => " on this machine (paths in the cluster's file system start with synod://)",
        false => "",
    };
    JobError::usage(format!("the input {} does not exist{hint}", name.display()))
}

fn whole(name: &Path, cwd: &Path) -> PathBuf {
    if Remote::named(name).is_some() { name.into() } else { cwd.join(name) }
}

fn examine(path: &Path, spec: &Spec) -> io::Result<InputFile> {
    let path = if Remote::named(path).is_some() { path.into() } else { regular_file(path)? };
    let mut file = open(&path)?;
    let bytes = file.seek(SeekFrom::End(0))?;
    let stamp = Some(Stamp::of(&path, &mut file, bytes)?);
    let format = Format::of_file(&mut file)?;
    file.seek(SeekFrom::Start(0))?;
    // `--whole-files` passes zlib on as it is stored.
    let is_zlib = !spec.whole_files && zlib::is_zlib(&path, &read_up_to(&mut file, 2)?);
    let mut needs_conversion = is_zlib;
    if format == Format::Plain && !is_zlib && Mode::of(spec) != Mode::WholeFiles {
        file.seek(SeekFrom::Start(0))?;
        let head = read_up_to(&mut file, text::HEAD_BYTES)?;
        needs_conversion = text::marked_utf16(&head).is_some();
        if !needs_conversion {
            text::check(&head, Mode::of(spec))?;
        }
    }
    let status = Remote::named(&path).map(|remote| remote.status()).transpose()?;
    let chunk_bytes = status.and_then(|status| Some(status.layout?.chunk_bytes.into()));
    let split_starts = Vec::new();
    Ok(InputFile {
        path,
        format,
        bytes,
        split_starts,
        needs_conversion,
        is_zlib,
        stamp,
        chunk_bytes,
    })
}

/// The path by which workers open a local file.
fn regular_file(path: &Path) -> io::Result<PathBuf> {
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other(
            "it is not a regular file, and a task may have to read its input twice; write it to a \
             file first",
        ));
    }
    // `/dev/shm` holds ordinary files.
    let is_device = path.starts_with("/dev") && !path.starts_with("/dev/shm");
    match (path.parent(), path.file_name()) {
        // A link keeps its own name, because mappers identify their inputs by name. Links such as
        // `/dev/stdin` are resolved, because they mean another file in a worker.
        (Some(folder), Some(name)) if !is_device && !path.starts_with("/proc") => {
            Ok(fs::canonicalize(folder)?.join(name))
        }
        _ => fs::canonicalize(path),
    }
}
