//! The files of a teacher: a course, the students' answers, and the static site.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use encoding_rs::UTF_8;
use serde::Serialize;
use synod_lab::{Course, CourseError, Grade, Lab, MAX_REQUEST_BYTES, Spec};

use crate::site;

#[derive(Debug)]
#[non_exhaustive]
pub enum Error {
    Read(PathBuf, io::Error),
    /// A file cannot be written. The site is incomplete.
    Write(PathBuf, io::Error),
    Course(PathBuf, CourseError),
    /// A course has neither a scenario nor an exercise, or a directory has no answers.
    Empty(PathBuf),
    NoExercise(String),
    /// The program was built without the static site.
    NoSite,
    /// The directory of a site holds other files.
    InUse(PathBuf),
}

/// The grades of a class.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Grades {
    /// The exercises that every student had to solve.
    pub exercises: Vec<String>,
    /// The students, ordered by name.
    pub students: Vec<Student>,
}

/// The grades of one student.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Student {
    /// The name of the student's file or directory.
    pub name: String,
    /// The exercises that some link solves.
    pub solved: Vec<String>,
    /// Each other exercise, with the reason.
    pub unsolved: BTreeMap<String, String>,
}

/// Reads a course, and plays all its scenarios and answers.
/// Errors: the file cannot be read, is empty, or has a mistake.
pub fn read_course(path: &Path, systems: &[Spec]) -> Result<Course, Error> {
    let text = fs::read_to_string(path).map_err(|error| Error::Read(path.into(), error))?;
    let mistake = |error| Error::Course(path.into(), error);
    let course = Course::parse(&text, systems).map_err(mistake)?;
    if course.is_empty() {
        return Err(Error::Empty(path.into()));
    }
    course.check(systems).map_err(mistake)?;
    Ok(course)
}

/// Writes the static site to `site`, which must be new, empty, or hold an earlier export. The site
/// gets `course` without its answers. Without a course, that of an earlier export stays.
/// Errors: the program does not include the site, the directory holds other files, or writing fails.
pub fn export(site: &Path, course: Option<&Course>) -> Result<(), Error> {
    site::write(site, site::MODULE, course)
}

/// Grades `answers`: one student's file, or a directory with a file or a directory per student.
///
/// The students had to solve the exercises `wanted`. If there are none, those of `course` count,
/// and otherwise all that any student has answered.
/// Errors: `answers` cannot be read or has no answer, or a wanted exercise does not exist.
pub fn grade(
    answers: &Path,
    systems: &[Spec],
    course: &Course,
    wanted: &[String],
) -> Result<Grades, Error> {
    let mut lab = Lab::with_course(systems.to_vec(), course.clone());
    let known = lab.exercises();
    if let Some(name) = wanted.iter().find(|name| !known.contains(name)) {
        return Err(Error::NoExercise(name.clone()));
    }

    let mut submissions = Vec::new();
    for path in if answers.is_dir() { entries(answers)? } else { vec![answers.into()] } {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let mut grades = Vec::new();
        for file in files(&path)? {
            grades.extend(lab.grade(&read_answers(&file)?));
        }
        submissions.push((name, grades));
    }

    let mut exercises = wanted.to_vec();
    if exercises.is_empty() {
        exercises.extend(course.exercises().map(str::to_owned));
    }
    if exercises.is_empty() {
        // A misspelled name in one student's link must not become a duty of the whole class.
        let named =
            submissions.iter().flat_map(|(_, grades)| grades).flat_map(|grade| &grade.exercise);
        let named: BTreeSet<_> = named.collect();
        exercises.extend(known.into_iter().filter(|name| named.contains(name)));
    }
    if submissions.is_empty() || exercises.is_empty() {
        return Err(Error::Empty(answers.into()));
    }

    let students = submissions.into_iter().map(|(name, grades)| student(name, &grades, &exercises));
    Ok(Grades { students: students.collect(), exercises })
}

fn student(name: String, grades: &[Grade], exercises: &[String]) -> Student {
    let mut student = Student { name, solved: Vec::new(), unsolved: BTreeMap::new() };
    let absence =
        if grades.is_empty() { "no link in plain text" } else { "no link opens this exercise" };
    for exercise in exercises {
        let attempts = || grades.iter().filter(|grade| grade.exercise.as_ref() == Some(exercise));
        if attempts().any(|grade| grade.problem.is_none()) {
            student.solved.push(exercise.clone());
        } else {
            let problem = attempts().next_back().and_then(|grade| grade.problem.clone());
            student.unsolved.insert(exercise.clone(), problem.unwrap_or_else(|| absence.into()));
        }
    }
    student
}

/// The entries of a directory, by name. Hidden ones and symbolic links are left out.
fn entries(directory: &Path) -> Result<Vec<PathBuf>, Error> {
    let failed = |error| Error::Read(directory.into(), error);
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let kind = entry.file_type().map_err(failed)?;
        // A link in an unpacked submission could lead to another student's answers.
        if (kind.is_file() || kind.is_dir())
            && !entry.file_name().to_string_lossy().starts_with('.')
        {
            paths.push(entry.path());
        }
    }
    paths.sort();
    Ok(paths)
}

/// `path` itself, or all files below it.
fn files(path: &Path) -> Result<Vec<PathBuf>, Error> {
    if !path.is_dir() {
        return Ok(vec![path.into()]);
    }
    let below: Result<Vec<_>, _> = entries(path)?.iter().map(|entry| files(entry)).collect();
    Ok(below?.concat())
}

/// The start of a file as text. A student's large or binary file must not stop the grading.
fn read_answers(path: &Path) -> Result<String, Error> {
    let mut bytes = Vec::new();
    let file = fs::File::open(path);
    let read = file.and_then(|file| file.take(MAX_REQUEST_BYTES as u64).read_to_end(&mut bytes));
    read.map_err(|error| Error::Read(path.into(), error))?;
    Ok(UTF_8.decode(&bytes).0.into_owned())
}

impl Grades {
    pub fn all_are_solved(&self) -> bool {
        self.students.iter().all(|student| student.unsolved.is_empty())
    }
}

/// One line for each student, followed by one for each exercise that the student has not solved.
impl fmt::Display for Grades {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Names and problems quote the students' text, which must not control the terminal.
        let printable = |text: &str| text.replace(char::is_control, " ");
        for Student { name, solved, unsolved } in &self.students {
            writeln!(f, "{}: {} of {}", printable(name), solved.len(), self.exercises.len())?;
            for (exercise, problem) in unsolved {
                writeln!(f, "  {exercise}: {}", printable(problem))?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read(path, error) if error.kind() == io::ErrorKind::InvalidData => {
                write!(f, "{} is not in UTF-8; save it with that encoding", path.display())
            }
            Self::Read(path, error) => write!(f, "cannot read {}: {error}", path.display()),
            Self::Write(path, error) => write!(f, "cannot write {}: {error}", path.display()),
            Self::Course(path, error) => {
                write!(f, "{}:{}: {}", path.display(), error.line, error.message)
            }
            Self::Empty(path) => {
                write!(
                    f,
                    "{} has no scenario, exercise or answer that this lab knows; answers to your own exercises need --course",
                    path.display()
                )
            }
            Self::NoExercise(name) => write!(f, "there is no exercise {name:?}"),
            Self::NoSite => f.write_str(
                "this program was built without the lab's static site; nothing was written. In \
                 synod's sources, run `rustup target add wasm32-unknown-unknown` and `cargo xtask \
                 lab-site DIR`, and put your scenarios, without their `answer` lines, into \
                 DIR/course.txt. A build with \
                 SYNOD_LAB_MODULE set to the absolute path of DIR/lab.wasm includes the site",
            ),
            Self::InUse(path) => {
                write!(f, "{} is in use; name a new or empty directory", path.display())
            }
        }
    }
}

impl std::error::Error for Error {}
