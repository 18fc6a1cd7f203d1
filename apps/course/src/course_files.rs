//! Writes the course's files, which the program embeds.
//!
//! `files/` links to the folder `course/` of the repository. Each exercise there is a solution.
//! Its skeleton is the same file without the lines between `# solution: HINT` and `# end`.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use clap::Args;

use crate::{Error, Outcome, Verdict};

/// The name and the contents of a file.
type File = (&'static str, &'static str);

macro_rules! file {
    ($name:literal) => {
        ($name, include_str!(concat!("../files/", $name)))
    };
}

/// The link ends in `.txt`, so that it does not count as a second page of the manual.
const README: File = ("README.md", include_str!("../files/README.txt"));
const SHARED_FILES: [File; 3] = [README, file!("synod_lab.py"), file!("synod_lab.go")];

const SOLUTIONS: &[File] = &[
    file!("ex01_echo.py"),
    file!("ex02_unique_ids.py"),
    file!("ex03_broadcast.py"),
    file!("ex04_gossip.py"),
    file!("ex05_counter.py"),
    file!("ex06_log.py"),
    file!("ex07_election.py"),
    file!("ex08_replication.py"),
    file!("ex09_persistence.py"),
    file!("ex10_retries.py"),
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

pub(crate) fn write_course(
    args: &CourseArgs,
    print: &mut dyn FnMut(&str),
) -> Result<Outcome, Error> {
    let exercises =
        SOLUTIONS.iter().map(|(name, text)| (*name, strip(text, args.solutions), 0o755));
    let shared = SHARED_FILES.iter().map(|(name, text)| (*name, (*text).to_owned(), 0o644));
    let files: Vec<_> = exercises.chain(shared).collect();

    // A student's work is never overwritten, and a refusal leaves no part of the course behind.
    let mut paths = files.iter().map(|(name, ..)| args.dir.join(name));
    if let Some(path) = paths.find(|path| path.symlink_metadata().is_ok()) {
        let path = path.display();
        return Err(Error::Usage(format!(
            "{path} exists; nothing was written; choose another folder"
        )));
    }
    fs::create_dir_all(&args.dir).map_err(|error| Error::file("create", &args.dir, error))?;
    let mut created = Vec::new();
    for (name, text, mode) in files {
        let path = args.dir.join(name);
        let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&path);
        created.extend(file.is_ok().then(|| path.clone()));
        if let Err(error) = file.and_then(|mut file| file.write_all(text.as_bytes())) {
            // Leftover files would make the next attempt fail. The first error is the one to report.
            for path in created {
                fs::remove_file(path).ok();
            }
            return Err(Error::file("write", &path, error));
        }
    }

    let dir = args.dir.display();
    print(&format!("Wrote {} exercises to {dir}. They need Python 3.9 or later.", SOLUTIONS.len()));
    print(&format!("Go to that folder, edit {}, and run: synod lab check 1", SOLUTIONS[0].0));
    Ok(Outcome { verdict: Verdict::Passed, to_open: None })
}

/// Removes the marks from a solution. A skeleton gets a hint and an error in place of each marked part.
fn strip(solution: &str, keeps_solution: bool) -> String {
    let mut text = String::new();
    let mut is_marked = false;
    for line in solution.lines() {
        if let Some((indent, hint)) = line.split_once("# solution: ") {
            is_marked = true;
            if !keeps_solution {
                text +=
                    &format!("{indent}# Your code: {hint}\n{indent}raise NotImplementedError\n");
            }
        } else if line.trim() == "# end" {
            is_marked = false;
        } else if keeps_solution || !is_marked {
            text += line;
            text.push('\n');
        }
    }
    text
}
