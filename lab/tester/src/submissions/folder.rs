//! The files of a submission or of the course, in memory.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

const MAX_BYTES: u64 = 256 << 20;
const MAX_FILES: usize = 10_000;
/// Folders that builds and archivers leave behind.
const LEFTOVERS: [&str; 3] = ["target", "__pycache__", "__MACOSX"];

/// The contents of files, by their path below one folder.
pub(super) struct Files(BTreeMap<PathBuf, Vec<u8>>);

/// The entries of a folder by name, without hidden ones and leftovers.
pub(super) fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name();
        if !name.as_encoded_bytes().starts_with(b".") && !LEFTOVERS.iter().any(|own| name == *own) {
            paths.push(entry.path());
        }
    }
    paths.sort();
    Ok(paths)
}

impl Files {
    /// Reads one file, or all files below a folder.
    pub(super) fn read(root: &Path) -> io::Result<Self> {
        let mut files = BTreeMap::new();
        let mut room = MAX_BYTES;
        let mut pending = vec![root.to_owned()];
        while let Some(path) = pending.pop() {
            // A link could lead to another student's work, and a pipe would never end. Both are left out.
            let kind = path.symlink_metadata()?.file_type();
            if kind.is_dir() {
                pending.extend(entries(&path)?);
            } else if kind.is_file() {
                let mut contents = Vec::new();
                room -= File::open(&path)?.take(room).read_to_end(&mut contents)? as u64;
                if room == 0 || files.len() == MAX_FILES {
                    let limit = format!("{} MiB or {MAX_FILES} files", MAX_BYTES >> 20);
                    return Err(io::Error::other(format!("it exceeds {limit}")));
                }
                let base = if path == root { root.parent().unwrap_or(root) } else { root };
                let name = path.strip_prefix(base).expect("the walk stays below its root");
                files.insert(name.to_owned(), for_unix(contents));
            }
        }
        Ok(Self(files))
    }

    pub(super) fn contents(&self, path: &Path) -> Option<&[u8]> {
        self.0.get(path.strip_prefix(".").unwrap_or(path)).map(Vec::as_slice)
    }

    /// Gives the only file another path.
    pub(super) fn renamed(self, path: &Path) -> Self {
        let path = path.strip_prefix(".").unwrap_or(path);
        Self(self.0.into_values().map(|contents| (path.to_owned(), contents)).collect())
    }

    /// Moves the files to their paths in `course`. A single file, of any name, may answer `exercise`.
    pub(super) fn placed(self, course: &Self, exercise: Option<&str>) -> Self {
        if let (Some(exercise), Some(own)) = (exercise, self.0.keys().next())
            && let Some(path) = course.of(exercise).find(|path| path.extension() == own.extension())
        {
            return self.renamed(path);
        }

        // A student may hand in only the Cargo project or its files, or wrap the course in further folders.
        // Each file of an exercise shows which of the student's folders stands for which of the course.
        let mut moves = Vec::new();
        for own in self.0.keys().filter(|own| is_exercise(own)) {
            for home in course.0.keys().filter(|home| home.file_name() == own.file_name()) {
                let pairs = own.iter().rev().zip(home.iter().rev());
                let shared = pairs.take_while(|(own, home)| own == home).count();
                let folders = own.ancestors().zip(home.ancestors()).nth(shared);
                moves.extend(folders.map(|(from, to)| (from, to, own.extension())));
            }
        }
        // Of two copies of a file, the one nearer the top counts. It is inserted last.
        let mut paths: Vec<_> = self.0.keys().collect();
        paths.sort_by_key(|own| Reverse(own.iter().count()));

        let mut files = BTreeMap::new();
        for own in paths {
            let around = moves.iter().filter_map(|&(from, to, extension)| {
                let rank = (from.iter().count(), extension == own.extension());
                Some((rank, to.join(own.strip_prefix(from).ok()?)))
            });
            files.extend(around.max().map(|(_, path)| (path, self.0[own].clone())));
        }
        Self(files)
    }

    /// The exercise's files, one for each language.
    fn of<'a>(&'a self, exercise: &str) -> impl Iterator<Item = &'a Path> {
        let paths = self.0.keys().map(PathBuf::as_path);
        paths.filter(move |path| path.file_stem().is_some_and(|stem| stem == exercise))
    }

    /// The file in which the student has worked on an exercise. Of two languages, the one with more new
    /// lines counts, because a skeleton may differ from ours in a line that names the lab's program.
    pub(super) fn solution<'a>(&self, exercise: &str, skeletons: &'a Self) -> Option<&'a Path> {
        let new_lines = |path: &Path| {
            let skeleton = String::from_utf8_lossy(skeletons.contents(path)?);
            let own = String::from_utf8_lossy(self.contents(path)?);
            let is_new = |line: &&str| !line.contains("lab ") && !skeleton.contains(line);
            Some(own.lines().filter(is_new).count()).filter(|count| *count > 0)
        };
        let edited = skeletons.of(exercise).filter_map(|path| Some((new_lines(path)?, path)));
        edited.max().map(|(_, path)| path)
    }

    /// Writes these files into an empty folder, and those of `base` that they lack.
    pub(super) fn write_over(&self, base: &Self, folder: &Path) -> io::Result<()> {
        let lacking = base.0.iter().filter(|(path, _)| !self.0.contains_key(*path));
        for (path, contents) in lacking.chain(&self.0) {
            let path = folder.join(path);
            fs::create_dir_all(path.parent().unwrap_or(folder))?;
            // Uploads and archives lose the permission to execute.
            synod_io::file::create_new(&path, 0o700)?.write_all(contents)?;
        }
        Ok(())
    }
}

fn is_exercise(path: &Path) -> bool {
    let stem = path.file_stem().unwrap_or_default();
    crate::exercises::EXERCISES.iter().any(|exercise| stem == exercise.name)
}

/// Removes the byte order mark and the line ends of Windows from a script, which would not start with them.
fn for_unix(contents: Vec<u8>) -> Vec<u8> {
    match encoding_rs::UTF_8.decode(&contents) {
        (script, _, false) if script.starts_with("#!") => script.replace("\r\n", "\n").into_bytes(),
        _ => contents,
    }
}
