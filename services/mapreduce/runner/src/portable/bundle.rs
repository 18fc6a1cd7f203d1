//! A planned job with its programs and side files, as one file.
//!
//! ```text
//!   MAGIC │ length of the header (u64) │ header (JSON) │ the contents of each file, in order
//! ```

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::shipment::{self, Entry};
use crate::plan::Plan;
use crate::{Code, Job, JobError, Spec, prepare};

const MAGIC: &[u8; 16] = b"synod job 2    \n";
/// Starts some bundles that earlier releases have stored. The format is the same.
const MAGIC_1: &[u8; 16] = b"synod job 1    \n";
const MAX_HEADER_BYTES: u64 = 256 << 20;

/// A planned job, and the list of the files that its programs need.
///
/// The files are those of [`Spec::shipped_files`], and those that a command names by a relative
/// path, such as `./map` or `map.py` in `python3 map.py`. Workers must be able to open the input.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Bundle {
    pub(crate) plan: Plan,
    entries: Vec<Entry>,
}

impl Bundle {
    /// Checks and plans a job. `folder` is an empty folder for temporary files, which must stay
    /// until the bundle is written.
    /// Fails if the job is invalid, or consists of Rust functions.
    pub fn plan(spec: Spec, folder: &Path) -> Result<Self, JobError> {
        if spec.code == Code::Functions {
            return Err(JobError::usage("a job of Rust functions runs only on this machine"));
        }
        let (_, plan) = prepare::plan(spec, Vec::new(), Vec::new(), || Ok(Job::at(folder.into())))?;
        Self::of(&plan)
    }

    /// The bundle of a job that was planned on this machine.
    pub(crate) fn of(plan: &Plan) -> Result<Self, JobError> {
        let entries = shipment::collect(plan)?;
        let mut plan = plan.clone();
        (plan.cwd, plan.scratch, plan.folder) = <(PathBuf, PathBuf, PathBuf)>::default();
        (plan.work_folder, plan.worker, plan.earlier) = (None, Vec::new(), Vec::new());
        Ok(Self { plan, entries })
    }

    pub fn maps(&self) -> u32 {
        self.plan.splits.len() as u32
    }

    /// The number of reduce tasks. With 0, the outputs of the maps are the result.
    pub fn reduces(&self) -> u32 {
        self.plan.reduces
    }

    /// Writes the bundle with the contents of its files.
    /// Fails if a file cannot be read or has changed its size, or `out` fails.
    pub fn write(&self, out: &mut impl Write) -> io::Result<()> {
        let header = serde_json::to_vec(self)?;
        out.write_all(MAGIC)?;
        out.write_all(&(header.len() as u64).to_le_bytes())?;
        out.write_all(&header)?;
        for entry in &self.entries {
            let Some(bytes) = entry.bytes else { continue };
            let named = |error: io::Error| {
                io::Error::new(error.kind(), format!("{}: {error}", entry.source.display()))
            };
            let file = File::open(&entry.source).map_err(named)?;
            if io::copy(&mut file.take(bytes), out)? < bytes {
                return Err(named(io::Error::other("the file has changed")));
            }
        }
        out.flush()
    }

    /// Reads a bundle up to the contents of its files.
    pub(crate) fn read_header(from: &mut impl Read) -> io::Result<Self> {
        let (mut magic, mut length) = ([0; MAGIC.len()], [0; 8]);
        from.read_exact(&mut magic)?;
        from.read_exact(&mut length)?;
        let length = u64::from_le_bytes(length);
        if ![MAGIC, MAGIC_1].contains(&&magic) || length > MAX_HEADER_BYTES {
            return Err(io::Error::new(ErrorKind::InvalidData, "this is not a job's bundle"));
        }
        let mut header = Vec::new();
        from.take(length).read_to_end(&mut header)?;
        Ok(serde_json::from_slice(&header)?)
    }

    /// Takes the files that came from below `cwd` from there again, and all others from
    /// `extracted`, where [`extract`](Self::extract) has put them.
    pub(crate) fn refresh(&mut self, extracted: &Path, cwd: &Path) -> io::Result<()> {
        for entry in &mut self.entries {
            let current = cwd.join(&entry.name);
            let is_ours = fs::canonicalize(&current).is_ok_and(|path| path == entry.origin);
            let source = if is_ours { current } else { extracted.join(&entry.name) };
            let origin = entry.origin.clone();
            *entry = Entry { origin, ..shipment::examine(entry.name.clone(), &source)? };
        }
        Ok(())
    }

    /// Reads the contents that follow the header into `folder`.
    pub(crate) fn extract(&self, from: &mut impl Read, folder: &Path) -> io::Result<()> {
        fs::create_dir_all(folder)?;
        for entry in &self.entries {
            if !shipment::is_inside(&entry.name) {
                let what = format!("the bundle has a file outside its folder: {:?}", entry.name);
                return Err(io::Error::new(ErrorKind::InvalidData, what));
            }
            let path = folder.join(&entry.name);
            let Some(bytes) = entry.bytes else {
                fs::create_dir_all(path)?;
                continue;
            };
            fs::create_dir_all(path.parent().unwrap_or(folder))?;
            let mode = if entry.is_executable { 0o700 } else { 0o600 };
            let mut file = File::options().write(true).create_new(true).mode(mode).open(path)?;
            if io::copy(&mut from.take(bytes), &mut file)? < bytes {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }
}
