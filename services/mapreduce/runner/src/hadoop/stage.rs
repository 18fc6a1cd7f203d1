//! Turns the entries of `-files` and `-archives` into local files and folders.
//!
//! Remote files are downloaded, archives are unpacked, and scripts are copied to make them
//! executable. All of that goes into a temporary folder, which is removed with the specification.

use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use synod_archive::Destination;

use super::command::words;
use crate::{Code, Spec, store};

/// Starts the name of the temporary folder of a shipped file.
const FOLDER_PREFIX: &str = "synod-shipped-";

/// Whether a shipped file disappears with the specification.
pub(super) fn is_temporary(path: &Path) -> bool {
    let folder = path.parent().and_then(Path::file_name);
    folder.is_some_and(|name| name.as_encoded_bytes().starts_with(FOLDER_PREFIX.as_bytes()))
}

impl Spec {
    /// Adds an entry `PATH` or `PATH#NAME` to the files that programs find in their working folder.
    /// The path may be in synod's file system. An archive (zip, jar, or tar with any supported
    /// compression) becomes a folder with its contents.
    ///
    /// # Errors
    /// If the file cannot be read or unpacked.
    pub fn ship(&mut self, entry: &str, is_archive: bool) -> io::Result<()> {
        let (path, name) = entry.rsplit_once('#').unwrap_or((entry, ""));
        let path = Path::new(path);
        let own_name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let name = if name.is_empty() { own_name } else { name };
        let is_program = self.use_shipped_program(path, name);
        let is_local = store::split_remote(path).is_none();
        if is_local && !is_archive && !lacks_permission(path, is_program)? {
            self.shipped_files.push(entry.into());
            return Ok(());
        }
        let folder = tempfile::Builder::new().prefix(FOLDER_PREFIX).tempdir()?;
        let (file, unpacked) = (folder.path().join("file"), folder.path().join("unpacked"));
        if !is_local || !is_archive {
            store::copy(path, &file, false)?;
            make_executable(&file)?;
        }
        if is_archive {
            let archive = File::open(if is_local { path } else { file.as_path() })?;
            fs::create_dir(&unpacked)?;
            Destination::new(&unpacked, u64::MAX).unpack(archive, Path::new(""))?;
            make_executable(&unpacked)?;
        }
        let staged = if is_archive { unpacked } else { file };
        self.shipped_files.push(format!("{}#{name}", staged.display()));
        self.temporary_folders.push(Arc::new(folder));
        Ok(())
    }

    /// Changes the commands that start with the path of a shipped file to start with its name in
    /// the working folder. Returns whether the file is the program of a command.
    fn use_shipped_program(&mut self, path: &Path, name: &str) -> bool {
        let Code::Programs { map, combine, reduce } = &mut self.code else { return false };
        let real_path = fs::canonicalize(path).ok();
        let mut is_program = false;
        for command in [Some(map), combine.as_mut(), reduce.as_mut()].into_iter().flatten() {
            let first = words(command).first().copied().unwrap_or_default();
            let is_path = first.contains('/')
                && real_path.is_some()
                && fs::canonicalize(first).ok() == real_path;
            is_program |= is_path || first.trim_start_matches("./") == name;
            if is_path {
                *command = command.replacen(first, &format!("./{name}"), 1);
            }
        }
        is_program
    }
}

/// Whether a local file is a program or a script, and is not executable.
fn lacks_permission(path: &Path, is_program: bool) -> io::Result<bool> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.permissions().mode() & 0o111 != 0 {
        return Ok(false);
    }
    let mut head = Vec::new();
    File::open(path)?.take(2).read_to_end(&mut head)?;
    Ok(is_program || head == b"#!")
}

/// Makes a file, or everything below a folder, executable, as Hadoop does on its workers.
fn make_executable(path: &Path) -> io::Result<()> {
    let metadata = fs::symlink_metadata(path)?;
    if !metadata.is_symlink() {
        fs::set_permissions(path, Permissions::from_mode(0o755))?;
    }
    if metadata.is_dir() {
        let entries = fs::read_dir(path)?.map(|entry| entry.map(|entry| entry.path()));
        entries
            .collect::<io::Result<Vec<PathBuf>>>()?
            .iter()
            .try_for_each(|entry| make_executable(entry))?;
    }
    Ok(())
}
