//! The interface of a story: its steps, statements, processes, waits and checks.

use std::cell::{Cell, RefCell};
use std::fmt::{Debug, Display};
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anstyle::{AnsiColor, Style};
use comfy_table::{Table, presets};
use serde_json::Value;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::is_stop_requested;
use synod_cli::program::program;
use synod_cli::{note, outln};
use synod_cluster::ports;
use synod_trace::Moment;

use crate::event::Event;
use crate::sandbox::{Process, Sandbox};

/// Maximum time of one wait. Most take a few seconds, but the machine may be busy.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Bounds of the interval between the probes of a wait. A probe may start a process.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time to read a step in a terminal, before the next one begins.
const READING_TIME: Duration = Duration::from_secs(2);
/// Width of the output, in characters.
const WIDTH: usize = 100;
const INDENT: &str = "   ";

pub(crate) struct Demo {
    name: &'static str,
    sandbox: Sandbox,
    waits_for_enter: bool,
    steps: Cell<u32>,
    /// Commands for `--keep` to print.
    suggestions: RefCell<Vec<String>>,
    /// Proxies that the processes need for as long as they run. They are dropped after the sandbox.
    retained: RefCell<Vec<Box<dyn std::any::Any>>>,
}

#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) code: Option<i32>,
    /// Standard output, without the space around it.
    pub(crate) text: String,
    pub(crate) errors: String,
}

impl Output {
    pub(crate) fn json_lines(&self) -> Vec<Value> {
        self.text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    pub(crate) fn is_exit(&self, exit: Exit) -> bool {
        self.code == Some(exit as i32)
    }
}

/// The narration.
impl Demo {
    pub(crate) fn new(name: &'static str, program: &Path, waits_for_enter: bool) -> Result<Self> {
        let sandbox = Sandbox::create(program).map_err(|error| {
            let what = format!(
                "cannot make a temporary folder: {error}; to use another place, set TMPDIR"
            );
            Failure::new(Exit::Data, what)
        })?;
        let (suggestions, retained) = Default::default();
        Ok(Self { name, sandbox, waits_for_enter, steps: Cell::new(0), suggestions, retained })
    }

    /// Begins a step, whose title names the demo's action. Any time may pass before a step, so
    /// actions that race with a timeout belong into one step.
    pub(crate) fn step(&self, title: impl Display) -> Result<()> {
        let number = self.steps.get() + 1;
        self.steps.set(number);
        if number > 1 && self.waits_for_enter {
            self.wait_for_enter()?;
        } else if number > 1 && io::stdout().is_terminal() {
            self.pause(READING_TIME)?;
        }

        outln!("");
        print_wrapped(&format!("{number}. "), Style::new().bold(), &title.to_string());
        Ok(())
    }

    fn wait_for_enter(&self) -> Result<()> {
        note!("{INDENT}(Enter continues)");
        // A thread reads, so that Ctrl-C still ends the demo. The end of the input counts as Enter.
        let reader = thread::spawn(|| io::stdin().read_line(&mut String::new()));
        while !reader.is_finished() {
            self.pause(MAX_POLL_INTERVAL / 4)?;
        }
        Ok(())
    }

    /// States an observation, or the rule that explains one.
    pub(crate) fn narrate(&self, text: impl Display) {
        print_wrapped(INDENT, Style::new(), &text.to_string());
    }

    pub(crate) fn table<const N: usize>(
        &self,
        headings: [&str; N],
        rows: impl IntoIterator<Item = [String; N]>,
    ) {
        let mut table = Table::new();
        table.load_style(presets::NOTHING).set_header(headings).add_rows(rows);
        table.lines().for_each(|line| outln!("{INDENT} {}", line.trim_end()));
    }

    /// States a claim about the outcome, and fails the demo unless it holds.
    pub(crate) fn check(&self, holds: bool, claim: impl Display) -> Result<()> {
        if !holds {
            return Err(Failure::new(Exit::Violation, format!("this is not true: {claim}")));
        }
        print_wrapped(INDENT, AnsiColor::Green.on_default(), &format!("Checked: {claim}."));
        Ok(())
    }

    /// As [`check`](Self::check), for a claim about one value. A failure shows that value.
    pub(crate) fn check_eq<T: PartialEq<U> + Debug, U>(
        &self,
        observed: &T,
        expected: &U,
        claim: impl Display,
    ) -> Result<()> {
        self.check(observed == expected, claim).map_err(|failure| {
            Failure::new(failure.exit, format!("{}; observed: {observed:?}", failure.what))
        })
    }

    /// As [`check`](Self::check), for a claim that becomes true after a while.
    pub(crate) fn check_soon(
        &self,
        mut holds: impl FnMut() -> Result<bool>,
        claim: impl Display,
    ) -> Result<()> {
        match self.wait_for("a claim to hold", || Ok(holds()?.then_some(()))) {
            Err(failure) if failure.exit != Exit::Stalled => Err(failure),
            outcome => self.check(outcome.is_ok(), claim),
        }
    }

    /// Ends the demo without a verdict, unless the situation is the one that the story has arranged.
    /// The protocol is not at fault if a timeout has won a race with the story.
    pub(crate) fn require(&self, holds: bool, otherwise: &str) -> Result<()> {
        let what = format!("{otherwise}; the machine may be too busy, so try again");
        if holds { Ok(()) } else { Err(Failure::new(Exit::Undecided, what)) }
    }

    /// Adds a command for `--keep` to print. It must work in any folder.
    pub(crate) fn suggest(&self, words: impl Display) {
        self.suggest_line(format!("{} {words}", program()));
    }

    /// As [`suggest`](Self::suggest), for a line that does not start with the program's name.
    pub(crate) fn suggest_line(&self, line: String) {
        let mut suggestions = self.suggestions.borrow_mut();
        if !suggestions.contains(&line) {
            suggestions.push(line);
        }
    }

    pub(crate) fn empty_long_logs(&self) {
        self.sandbox.empty_long_logs();
    }

    pub(crate) fn suggestions(&self) -> Vec<String> {
        self.suggestions.take()
    }
}

/// The processes. Their command lines are split at spaces, and their paths start in the demo's folder.
impl Demo {
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.sandbox.dir().join(name)
    }

    /// Writes a file, and makes the folders above it.
    pub(crate) fn write(&self, name: impl AsRef<Path>, contents: impl AsRef<[u8]>) -> Result<()> {
        let file = self.sandbox.dir().join(name);
        let folder = file.parent().expect("the file is in the demo's folder");
        std::fs::create_dir_all(folder).map_err(cannot("make a folder"))?;
        std::fs::write(&file, contents).map_err(cannot("write a file"))
    }

    /// Free addresses on this machine, for TCP or UDP.
    pub(crate) fn addresses(&self, count: usize) -> Result<Vec<String>> {
        Ok(ports::free(count)?.iter().map(|port| format!("127.0.0.1:{port}")).collect())
    }

    /// Keeps a proxy until the demo's processes have ended.
    pub(crate) fn retain(&self, proxy: impl std::any::Any) {
        self.retained.borrow_mut().push(Box::new(proxy));
    }

    /// Starts a server. Its lines become the [events](Self::events) of `node`, and its exit fails
    /// the demo unless the story has killed it.
    pub(crate) fn serve(&self, node: u64, line: &str) -> Result<Process> {
        self.spawn(Some(node), &Vec::from_iter(line.split_whitespace()))
    }

    /// Starts the story's own `child` function in a process, as a server.
    pub(crate) fn serve_child(&self, node: u64, arguments: &str) -> Result<Process> {
        self.serve(node, &format!("demo {} --child {arguments}", self.name))
    }

    /// Starts a server if `node` is given, and otherwise a command. The words may contain spaces.
    pub(crate) fn spawn(&self, node: Option<u64>, words: &[&str]) -> Result<Process> {
        self.sandbox.start(node, words).map_err(cannot("start a process"))
    }

    /// Runs `action` while the child processes of a server are frozen.
    #[cfg(feature = "services")]
    pub(crate) fn while_children_are_frozen(
        &self,
        server: &Process,
        action: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        self.sandbox.freeze_children(server).map_err(cannot("freeze a process"))?;
        let outcome = action();
        self.sandbox.resume_children();
        outcome
    }

    /// Starts a command, whose output [`finish`](Self::finish) returns.
    pub(crate) fn start(&self, line: &str) -> Result<Process> {
        self.spawn(None, &Vec::from_iter(line.split_whitespace()))
    }

    /// Closes the input of a command, and waits for its end.
    pub(crate) fn finish(&self, command: &Process) -> Result<Output> {
        command.close_input();
        let status =
            self.poll("a command to end", MIN_POLL_INTERVAL, || Ok(command.child.status()))?;
        self.sandbox.update_watchdog();
        let [text, errors] = command.printed().map(|text| text.trim().to_owned());
        Ok(Output { code: status.code(), text, errors })
    }

    /// Runs a command that may fail.
    pub(crate) fn try_run(&self, line: &str) -> Result<Output> {
        self.finish(&self.start(line)?)
    }

    /// Runs a command that must succeed.
    pub(crate) fn run(&self, line: &str) -> Result<Output> {
        let output = self.try_run(line)?;
        if !output.is_exit(Exit::Done) {
            let why = [&*output.errors, &*output.text].into_iter().find(|text| !text.is_empty());
            let why = why.unwrap_or_default().trim_start_matches("error: ");
            return Err(Failure::new(Exit::NotDone, format!("`synod {line}` failed: {why}")));
        }
        Ok(output)
    }
}

/// The observations.
impl Demo {
    /// The lines of all servers from `since` on, in the order of time.
    pub(crate) fn events(&self, since: Moment) -> Vec<Event> {
        let all = self.sandbox.events();
        let mut events = Vec::from_iter(all.iter().filter(|event| event.at >= since).cloned());
        events.sort_by_key(|event| event.at);
        events
    }

    /// The present, for [`events`](Self::events).
    pub(crate) fn now(&self) -> Moment {
        // Lines without a time of their own get that of their reading, which must be earlier.
        drop(self.sandbox.events());
        Moment::now()
    }

    /// Waits for the first event from `since` on for which `select` has a value.
    pub(crate) fn wait_for_event<T>(
        &self,
        what: &str,
        since: Moment,
        select: impl Fn(&Event) -> Option<T>,
    ) -> Result<T> {
        self.wait_for(what, || Ok(self.events(since).iter().find_map(&select)))
    }

    /// Repeats `probe` until it has a value. `what` completes "waited in vain for".
    pub(crate) fn wait_for<T>(
        &self,
        what: &str,
        probe: impl FnMut() -> Result<Option<T>>,
    ) -> Result<T> {
        self.poll(what, MAX_POLL_INTERVAL, probe)
    }

    fn poll<T>(
        &self,
        what: &str,
        interval: Duration,
        mut probe: impl FnMut() -> Result<Option<T>>,
    ) -> Result<T> {
        let mut waited = Duration::ZERO;
        while waited < WAIT_TIMEOUT {
            let begin = Instant::now();
            if let Some(value) = probe()? {
                return Ok(value);
            }
            self.pause(interval)?;
            // After Ctrl-Z, much time has passed in which the proxies did not run.
            waited += begin.elapsed().min(WAIT_TIMEOUT / 4);
        }
        let seconds = WAIT_TIMEOUT.as_secs();
        Err(Failure::new(Exit::Stalled, format!("waited {seconds} s in vain for {what}")))
    }

    /// Lets time pass. Fails on Ctrl-C, and if a server has ended by itself.
    pub(crate) fn pause(&self, time: Duration) -> Result<()> {
        let end = Instant::now() + time;
        loop {
            if is_stop_requested() {
                return Err(Failure::new(Exit::NotDone, "interrupted"));
            }
            if let Some(what) = self.sandbox.unexpected_exit() {
                return Err(Failure::new(Exit::Fatal, what));
            }
            match end.checked_duration_since(Instant::now()) {
                Some(left) => thread::sleep(left.min(MAX_POLL_INTERVAL)),
                None => return Ok(()),
            }
        }
    }
}

/// Converts an error of the operating system. `action` completes "cannot".
pub(crate) fn cannot<E: Display>(action: &str) -> impl Fn(E) -> Failure {
    move |error| Failure::new(Exit::Fatal, format!("cannot {action}: {error}"))
}

/// A list for a sentence: `1, 2 and 3`.
pub(crate) fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    let items = Vec::from_iter(items.into_iter().map(|item| item.to_string()));
    match items.split_last() {
        None => "none".to_owned(),
        Some((last, [])) => last.clone(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
    }
}

/// Ids for a sentence: `node 1`, or `nodes 1 and 2`.
pub(crate) fn nodes(ids: impl IntoIterator<Item = u64>) -> String {
    let ids = Vec::from_iter(ids);
    match ids.len() {
        0 => "no node".to_owned(),
        1 => format!("node {}", ids[0]),
        _ => format!("nodes {}", list(ids)),
    }
}

/// The time between two moments, for a sentence: `1.4 s`.
pub(crate) fn seconds(from: Moment, to: Moment) -> String {
    format!("{:.1} s", to.since(from).as_secs_f64())
}

/// Prints `text` after `prefix`, in lines that fit the screen and start below each other.
pub(crate) fn print_wrapped(prefix: &str, style: Style, text: &str) {
    let mut line = prefix.to_owned();
    for (index, word) in text.split_whitespace().enumerate() {
        if index > 0 && line.len() + 1 + word.len() > WIDTH {
            outln!("{style}{line}{style:#}");
            line = " ".repeat(prefix.len());
        } else if index > 0 {
            line.push(' ');
        }
        line += word;
    }
    outln!("{style}{line}{style:#}");
}
