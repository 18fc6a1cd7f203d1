//! The entry point: requests as text, and answers as JSON.

use serde_json::{Value, json};

use crate::catalogue::Catalogue;
use crate::command::split;
use crate::course::Course;
use crate::error::{Error, ErrorKind};
use crate::help::help;
use crate::session::{MAX_WORK, Session};
use crate::spec::Spec;

pub const MAX_REQUEST_BYTES: usize = 4 << 20;
const MAX_WORDS: usize = 200;
const MAX_WORD_BYTES: usize = 200;

/// A table of systems, of which one may be open.
pub struct Lab {
    specs: Vec<Spec>,
    course: Course,
    catalogue: Catalogue,
    pub(crate) session: Option<Session>,
}

impl Lab {
    /// A lab in which no system is open.
    pub fn new(specs: Vec<Spec>) -> Self {
        Self::with_course(specs, Course::default())
    }

    /// A lab that also has the scenarios and exercises of `course`.
    pub fn with_course(specs: Vec<Spec>, course: Course) -> Self {
        Self { specs, course, catalogue: Catalogue::default(), session: None }
    }

    /// Lets `open` accept the names in `catalogue`, and adds its facts to the answer to `systems`.
    pub fn with_catalogue(self, catalogue: Catalogue) -> Self {
        Self { catalogue, ..self }
    }

    pub fn exercises(&self) -> Vec<String> {
        let listed = self.specs.iter().filter(|spec| spec.origin.is_none());
        let all = listed.flat_map(|spec| self.course.all_of(spec));
        all.filter(|scenario| scenario.exercise.is_some()).map(|exercise| exercise.name).collect()
    }

    /// Like [`execute`](Self::execute), with the error as JSON too.
    pub fn answer(&mut self, request: &str) -> Value {
        let failed =
            |Error { kind, message }| json!({ "error": { "kind": kind, "message": message } });
        self.execute(request).unwrap_or_else(failed)
    }

    /// Runs commands, separated by line breaks or semicolons, and returns the state after them.
    /// The request `systems` returns the catalogue instead, and `help [COMMAND]` a text.
    /// Errors: the error of the first command that fails. The state is then as before the request.
    pub fn execute(&mut self, request: &str) -> Result<Value, Error> {
        if request.trim() == "systems" {
            let listed = self.specs.iter().filter(|spec| spec.origin.is_none());
            let described = listed.map(|spec| {
                let mut system = spec.to_json(&self.course);
                system["classic"] = (self.catalogue.describe)(spec.name);
                system
            });
            return Ok(json!({ "systems": described.collect::<Value>() }));
        }
        if request.len() > MAX_REQUEST_BYTES {
            return Err(format!("a request has at most {MAX_REQUEST_BYTES} bytes").into());
        }
        let words: Vec<&str> = request.split_whitespace().take(3).collect();
        if let ["help"] | ["help", _] = words[..] {
            let spec = self.session.as_ref().map(Session::spec);
            return Ok(json!({ "help": help(spec, words.get(1).copied())? }));
        }
        self.session.iter_mut().for_each(|session| session.work_left = MAX_WORK);
        let before = self.session.as_ref().map(|session| (session.link(), session.version()));
        let mut has_opened = false;
        if let Err(error) = self.run(request, &mut has_opened) {
            let (link, version) = before.unzip();
            if has_opened || self.session.as_ref().map(Session::version) != version {
                self.session = None;
                self.run(&link.unwrap_or_default(), &mut has_opened)?;
            }
            return Err(error);
        }
        Ok(self.open_session()?.state())
    }

    fn run(&mut self, request: &str, has_opened: &mut bool) -> Result<(), Error> {
        let mut commands = split(request).peekable();
        while let Some((name, words)) = commands.next() {
            // The last command of a link marks what it changes; `step` does so for its last step.
            if commands.peek().is_none() && *has_opened && name != "step" {
                self.session.iter_mut().for_each(Session::refresh_views);
            }
            let mut lengths = words.iter().map(|word| word.len()).chain([name.len()]);
            if words.len() > MAX_WORDS || lengths.any(|length| length > MAX_WORD_BYTES) {
                let limits = format!("{MAX_WORDS} words of {MAX_WORD_BYTES} bytes");
                return Err(format!("a command has at most {limits}").into());
            }
            if name == "open" {
                self.session = Some(self.open(&words)?);
                *has_opened = true;
            } else if name == "help" || name == "systems" {
                return Err("type `help`, `help COMMAND` or `systems` without anything else".into());
            } else {
                let session = self.open_session()?;
                session.run(&session.parse(name, &words)?)?;
            }
        }
        Ok(())
    }

    fn open(&self, words: &[&str]) -> Result<Session, Error> {
        // Building a system costs about as much as this number of steps.
        const OPENING_WORK: usize = MAX_WORK / 20;
        let (name, words) = words.split_first().ok_or("open takes a system, as in open raft")?;
        let origin = words.iter().find_map(|word| word.strip_prefix("from="));
        let candidates = || self.specs.iter().filter(|spec| spec.origin == origin);
        let names: Vec<&str> = candidates().map(|spec| spec.name).collect();
        let catalogue = match origin {
            None => self.catalogue,
            Some(origin) if names.is_empty() => {
                return Err(format!("this lab cannot open runs of {origin}").into());
            }
            // Another tool has printed this link, with its own exact name of the system.
            Some(_) => Catalogue::default(),
        };
        let name = (catalogue.resolve)(name, &names)?;
        let spec = candidates().find(|spec| spec.name == name).expect("the name is a candidate's");

        let work_left = self.session.as_ref().map_or(MAX_WORK, |session| session.work_left);
        let work_left =
            work_left.checked_sub(OPENING_WORK).ok_or("a request opens too many systems")?;
        let words: Vec<&str> =
            words.iter().copied().filter(|word| !word.starts_with("from=")).collect();
        Session::open(*spec, &self.course, &words, work_left)
    }

    fn open_session(&mut self) -> Result<&mut Session, Error> {
        let message = "no system is open; begin with a command such as open raft".into();
        self.session.as_mut().ok_or(Error { kind: ErrorKind::Closed, message })
    }
}
