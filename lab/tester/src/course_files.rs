//! Writes the course's files, which the program embeds.
//!
//! `files/` links to the folder `course/` of the repository. The links to Markdown and to the Cargo
//! project end in `.txt`. Otherwise they would count as a second page or as sources of this crate,
//! and `cargo package` would leave out a folder with a manifest.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::invocation::{lab, portable};
use crate::skeleton::{self, Language};
use crate::tester::shell_word;
use crate::{Error, Outcome, Verdict};

/// The command as the embedded files spell it.
const LAB: &str = "synod lab ";

/// A file's path in the course, and its contents.
macro_rules! file {
    ($path:literal, $link:literal) => {
        ($path, include_str!(concat!(env!("OUT_DIR"), "/files/", $link)))
    };
}

const LIBRARY: &[(&str, &str)] = &[
    file!("README.md", "README.txt"),
    file!("synod_lab.py", "synod_lab.py"),
    file!("synod_lab.go", "synod_lab.go"),
    file!("rust/Cargo.toml", "rust/Cargo.toml.txt"),
    file!("rust/Cargo.lock", "rust/Cargo.lock.txt"),
    file!("rust/src/lib.rs", "rust/lib.rs.txt"),
    file!("rust/src/id.rs", "rust/id.rs.txt"),
    file!("rust/src/lab.rs", "rust/lab.rs.txt"),
    file!("rust/src/node.rs", "rust/node.rs.txt"),
    file!("rust/src/raft.rs", "rust/raft.rs.txt"),
    ("rust/rustfmt.toml", "use_small_heuristics = \"Max\"\n"),
    ("rust/.gitignore", "/target/\nlab-run.json\n"),
];

/// These files change the solutions and give parts of them away, so they come only with them.
const MISTAKES: &[(&str, &str)] = &[
    file!("mistakes.py", "mistakes.py"),
    file!("mistakes_raft.py", "mistakes_raft.py"),
    file!("mistakes_mapreduce.py", "mistakes_mapreduce.py"),
    file!("mistakes_snapshots.py", "mistakes_snapshots.py"),
    file!("mistakes_paxos.py", "mistakes_paxos.py"),
];

/// The solutions of an exercise, with the marks from which their skeletons are made.
struct Sources {
    name: &'static str,
    python: &'static str,
    rust: &'static str,
}

macro_rules! exercise {
    ($name:literal) => {
        Sources {
            name: $name,
            python: include_str!(concat!(env!("OUT_DIR"), "/files/", $name, ".py")),
            rust: include_str!(concat!(env!("OUT_DIR"), "/files/", $name, ".rs.txt")),
        }
    };
}

const EXERCISES: &[Sources] = &[
    exercise!("ex01_echo"),
    exercise!("ex02_unique_ids"),
    exercise!("ex03_broadcast"),
    exercise!("ex04_gossip"),
    exercise!("ex05_counter"),
    exercise!("ex06_log"),
    exercise!("ex07_election"),
    exercise!("ex08_replication"),
    exercise!("ex09_persistence"),
    exercise!("ex10_retries"),
    exercise!("ex11_mapreduce"),
    exercise!("ex12_snapshots"),
    exercise!("ex13_paxos"),
];

/// The arguments of `synod lab course`.
#[derive(Args, Debug)]
pub struct CourseArgs {
    /// The folder to write. No file in it is overwritten
    dir: PathBuf,
    /// Write the solutions in place of the skeletons
    #[arg(long)]
    solutions: bool,
}

/// An exercise in one language.
pub(crate) struct ExerciseFile {
    /// The path in the course's folder.
    pub(crate) path: String,
    pub(crate) skeleton: String,
    pub(crate) solution: String,
}

impl ExerciseFile {
    fn new(path: String, marked: &str, language: &Language) -> Self {
        let skeleton = skeleton::skeleton(marked, language);
        Self { path, skeleton, solution: skeleton::solution(marked, language) }
    }

    /// Whether the course in this folder has the file, and it differs from the skeleton.
    fn is_edited(&self, course: &Path) -> bool {
        let Ok(text) = fs::read_to_string(course.join(&self.path)) else { return false };
        // The lab's command has the name of the program that wrote the file.
        let is_same = |(line, given): (&str, &str)| line == given || given.contains(LAB);
        text.lines().count() != self.skeleton.lines().count()
            || !text.lines().zip(self.skeleton.lines()).all(is_same)
    }
}

/// The files of an exercise, which is counted from 1: first Python's, then Rust's.
pub(crate) fn exercise_files(number: usize) -> [ExerciseFile; 2] {
    let Sources { name, python, rust } = EXERCISES[number - 1];
    [
        ExerciseFile::new(format!("{name}.py"), python, &skeleton::PYTHON),
        ExerciseFile::new(format!("rust/src/bin/{name}.rs"), rust, &skeleton::RUST),
    ]
}

/// The student's solution of an exercise, relative to `folder`.
pub(crate) fn find_solution(folder: &Path, number: usize) -> Result<PathBuf, Error> {
    let [python, rust] = exercise_files(number);
    // An untouched skeleton cannot pass, so a student who has edited only the Rust file means that.
    if rust.is_edited(folder) && !python.is_edited(folder) {
        return Ok(rust.path.into());
    }

    // The Rust file is found from each folder on its path.
    let tails = rust.path.match_indices('/').map(|(slash, _)| &rust.path[slash + 1..]);
    let mut paths = [python.path.as_str(), &rust.path].into_iter().chain(tails);
    paths.find(|path| folder.join(path).exists()).map(PathBuf::from).ok_or_else(|| {
        Error::Usage(format!(
            "{} is not in this folder, nor is {}; go to the folder that `{} course DIR` wrote, or pass --bin",
            python.path,
            rust.path,
            lab()
        ))
    })
}

pub(crate) fn write_course(
    args: &CourseArgs,
    print: &mut dyn FnMut(&str),
) -> Result<Outcome, Error> {
    let exercises = (1..=EXERCISES.len())
        .flat_map(exercise_files)
        .map(|file| (file.path, if args.solutions { file.solution } else { file.skeleton }));
    let others = LIBRARY.iter().chain(if args.solutions { MISTAKES } else { &[] }).copied();
    let others = others.map(|(path, text)| (path.to_owned(), text.to_owned()));

    // A teacher hands the files out, so they must not contain a path of this machine.
    let command = format!("{} ", portable());
    let files: Vec<_> = exercises
        .chain(others)
        .map(|(path, text)| (args.dir.join(path), text.replace(LAB, &command)))
        .collect();

    // A student's work is never overwritten, and a refusal leaves no part of the course behind.
    if let Some((path, _)) = files.iter().find(|(path, _)| path.symlink_metadata().is_ok()) {
        let path = path.display();
        return Err(Error::Usage(format!(
            "{path} exists; nothing was written; choose another folder"
        )));
    }
    let mut created = Vec::new();
    if let Err(error) = files.iter().try_for_each(|(path, text)| create(path, text, &mut created)) {
        // Leftover files would make the next attempt fail. The first error is the one to report.
        for path in created {
            fs::remove_file(path).ok();
        }
        return Err(error);
    }

    let (python, rust) = (shell_word(&args.dir), shell_word(&args.dir.join("rust")));
    let first = EXERCISES[0].name;
    print(&format!("Wrote {} exercises to {python}. README.md explains them.", EXERCISES.len()));
    print(&format!("  In Rust 1.85 or later:   go to {rust}, and edit src/bin/{first}.rs"));
    print(&format!("  In Python 3.9 or later:  go to {python}, and edit {first}.py"));
    print(&format!("Then run: {} check 1", lab()));
    if lab() != portable() {
        print(&format!(
            "The files shorten that command to `{}`, which needs the program in PATH.",
            portable()
        ));
    }
    Ok(Outcome { verdict: Verdict::Passed, to_open: None })
}

/// Writes a new file, and lists it in `created` as soon as it exists.
fn create<'a>(path: &'a Path, text: &str, created: &mut Vec<&'a Path>) -> Result<(), Error> {
    let folder = path.parent().expect("a file of the course is in a folder");
    fs::create_dir_all(folder).map_err(|error| Error::file("create", folder, error))?;

    let mode = if text.starts_with("#!/") { 0o755 } else { 0o644 };
    let file = synod_io::file::create_new(path, mode);
    let mut file = file.map_err(|error| Error::file("write", path, error))?;
    created.push(path);
    file.write_all(text.as_bytes()).map_err(|error| Error::file("write", path, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_takes_the_language_of_its_folder_or_of_the_edited_file() {
        let folder = tempfile::tempdir().unwrap();
        let course = folder.path();
        assert!(find_solution(course, 7).is_err());
        write_course(&CourseArgs { dir: course.into(), solutions: false }, &mut |_| {}).unwrap();
        let found = |inside: &str| find_solution(&course.join(inside), 7).unwrap();
        let [python, rust] = exercise_files(7);

        assert_eq!(found(""), Path::new(&python.path));
        assert_eq!(found("rust"), Path::new("src/bin/ex07_election.rs"));
        assert_eq!(found("rust/src/bin"), Path::new("ex07_election.rs"));

        fs::write(course.join(&rust.path), rust.solution).unwrap();
        assert_eq!(found(""), Path::new(&rust.path));
        fs::write(course.join(&python.path), python.solution).unwrap();
        assert_eq!(found(""), Path::new(&python.path));
    }
}
