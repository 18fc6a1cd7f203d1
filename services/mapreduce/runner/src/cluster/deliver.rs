//! Downloads the result of a job whose output is a local folder or standard output.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::Path;

use synod_mapreduce_core::cluster::JobView;

use super::folder::Folder;
use crate::JobError;
use crate::local::rename_new;
use crate::prepare::folder_beside;
use crate::remote::wait;

const BUFFER_BYTES: usize = 1 << 20;

pub(super) fn deliver(folder: &Folder, view: &JobView) -> Result<(), JobError> {
    let id = view.id;
    let deliver = || {
        let spec = folder.header(view.run)?.plan.spec;
        let result = folder.result()?;
        let mut parts = Vec::new();
        for (name, status) in wait(folder.files.list(&result))? {
            parts.push((result.join(&name).map_err(io::Error::other)?, status.size));
        }
        // The names differ only in their numbers.
        parts.sort_by_key(|(path, _)| path.as_str().len());
        match &spec.output {
            Some(output) => download(folder, &parts, output, view),
            None => match print(folder, &parts, !spec.whole_files) {
                Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
                printed => printed,
            },
        }
    };
    deliver().map_err(JobError::system(format!(
        "fetch the result of job {id} (`synod job resume {id} --run-on cluster` tries again)"
    )))
}

/// The files of a result in their order, each with its size.
type Parts = [(synod_fs_client::Path, u64)];

/// Writes the result into a new folder, which appears atomically.
fn download(folder: &Folder, parts: &Parts, output: &Path, view: &JobView) -> io::Result<()> {
    let draft = folder_beside(output, &format!("cluster-{}", view.id));
    let write = || {
        fs::create_dir_all(&draft)?;
        for (path, _) in parts {
            let mut file = File::create(draft.join(path.name().unwrap_or_default()))?;
            copy(folder.open(path)?, &mut file)?;
        }
        rename_new(&draft, output)
    };
    write().map_err(|error| {
        // The first failure is the one to report.
        fs::remove_dir_all(&draft).ok();
        io::Error::new(error.kind(), format!("{}: {error}", output.display()))
    })
}

/// Prints the result. With `ends_lines`, no line is joined with the first of the next part.
fn print(folder: &Folder, parts: &Parts, ends_lines: bool) -> io::Result<()> {
    let mut out = io::stdout().lock();
    for ((path, _), number) in parts.iter().zip(1..).filter(|((_, bytes), _)| *bytes > 0) {
        let last = copy(folder.open(path)?, &mut out)?;
        if ends_lines && number < parts.len() && last != Some(b'\n') {
            out.write_all(b"\n")?;
        }
    }
    out.flush()
}

/// Copies a file, and returns its last byte.
fn copy(mut from: impl Read, to: &mut impl Write) -> io::Result<Option<u8>> {
    let (mut buffer, mut last) = (vec![0; BUFFER_BYTES], None);
    loop {
        let read = from.read(&mut buffer)?;
        if read == 0 {
            return Ok(last);
        }
        to.write_all(&buffer[..read])?;
        last = Some(buffer[read - 1]);
    }
}
