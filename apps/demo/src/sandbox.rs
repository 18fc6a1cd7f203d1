//! The temporary folder of a demo, and the processes that run in it.
//!
//! The processes get none of the user's settings, so they cannot find a running cluster. Dropping
//! the sandbox stops them and removes the folder. A watchdog does the same if this process is killed.

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, BufRead, BufReader, PipeWriter, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use synod_cluster::layout::{CLUSTER_FILE, last_line};
use synod_io::process::{KillOnDrop, Signal, describe_exit, signal_group};
use tempfile::TempDir;

use crate::event::Event;

/// Each line of its input lists the process groups that run. The input ends when this process dies.
const WATCHDOG: &str = r#"while read -r line; do groups=$line; done
kill -s CONT -- $groups; kill -s INT -- $groups; sleep 3; kill -s KILL -- $groups; rm -rf -- "$1""#;

/// Time that the processes get to stop their own children, before they are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// Size at which the log of a kept process is emptied. An idle node logs some KiB each second.
const MAX_KEPT_LOG_BYTES: u64 = 8 << 20;

pub(crate) const CLUSTER_DIR: &str = "cluster";

pub(crate) struct Sandbox {
    program: PathBuf,
    processes: RefCell<Vec<Process>>,
    /// The frozen process groups that servers have started.
    frozen_groups: RefCell<Vec<u32>>,
    /// The lines that have been read from all processes.
    events: RefCell<Vec<Event>>,
    dir: TempDir,
    // The order matters: a watchdog whose input ends first would start its work.
    _watchdog: KillOnDrop,
    watchdog_input: PipeWriter,
}

impl Sandbox {
    pub(crate) fn create(program: &Path) -> io::Result<Self> {
        // Shells treat an empty TMPDIR like none.
        let parent = Some(std::env::temp_dir()).filter(|dir| !dir.as_os_str().is_empty());
        let parent = std::path::absolute(parent.unwrap_or_else(|| "/tmp".into()))?;
        let dir = tempfile::Builder::new().prefix("synod-demo-").tempdir_in(parent)?;

        let (reader, watchdog_input) = io::pipe()?;
        let mut watchdog = Command::new("/bin/sh");
        watchdog.args(["-c", WATCHDOG, "synod-demo"]).arg(dir.path()).process_group(0);
        watchdog.stdin(reader).stdout(Stdio::null()).stderr(Stdio::null());

        Ok(Self {
            program: program.to_owned(),
            processes: RefCell::default(),
            frozen_groups: RefCell::default(),
            events: RefCell::default(),
            dir,
            _watchdog: KillOnDrop(watchdog.spawn()?),
            watchdog_input,
        })
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Starts the program with these words. Each process gets new files for its output.
    pub(crate) fn start(&self, node: Option<u64>, words: &[&str]) -> io::Result<Process> {
        let number = self.processes.borrow().len();
        let files = ["out", "err"].map(|kind| self.dir().join(format!("process{number}.{kind}")));

        let mut command = Command::new(&self.program);
        command.args(words).current_dir(self.dir()).env_clear();
        command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        for name in ["HOME", "TMPDIR", "XDG_RUNTIME_DIR"] {
            command.env(name, self.dir());
        }
        command.env("SYNOD_CLUSTER", self.dir().join(CLUSTER_DIR).join(CLUSTER_FILE));
        if node.is_some() {
            command.env("SYNOD_LOG", "debug").env("SYNOD_LOG_FORMAT", "json");
        }
        let (stdin, input) = io::pipe()?;
        let open = |file| File::options().append(true).create(true).open(file);
        command.stdin(stdin).stdout(open(&files[0])?).stderr(open(&files[1])?);
        let child = synod_cluster::Process::spawn_group(&mut command)?;
        if node.is_none() {
            child.expect_exit();
        }

        let name = words.iter().take(2).copied().collect::<Vec<_>>().join(" ");
        let streams = Streams { input: Some(input), node, files, read_bytes: [0; 2] };
        let process = Process { child, name, streams: Rc::new(RefCell::new(streams)) };
        self.processes.borrow_mut().push(process.clone());
        self.update_watchdog();
        Ok(process)
    }

    /// The id of a group that has ended may be reused, so the watchdog must forget it.
    pub(crate) fn update_watchdog(&self) {
        let own = self.running().into_iter().map(|child| child.pid());
        let groups = own.chain(self.frozen_groups.borrow().clone()).map(|pid| format!("-{pid} "));
        let line = String::from_iter(groups) + "\n";
        // Without the watchdog, only the cleanup after SIGKILL is lost.
        (&self.watchdog_input).write_all(line.as_bytes()).ok();
    }

    /// Sends SIGSTOP to the children of a server that lead process groups of their own. Needs Linux.
    #[cfg(feature = "services")]
    pub(crate) fn freeze_children(&self, server: &Process) -> io::Result<()> {
        let parent_line = format!("\nPPid:\t{}\n", server.child.pid());
        let children = std::fs::read_dir("/proc")?.flatten().filter_map(|entry| {
            let pid: u32 = entry.file_name().to_str()?.parse().ok()?;
            let status = std::fs::read_to_string(entry.path().join("status")).ok()?;
            status.contains(&parent_line).then_some(pid)
        });
        self.frozen_groups.borrow_mut().extend(children);

        // A frozen process could not clean up, so the watchdog must know it first.
        self.update_watchdog();
        self.frozen_groups.borrow().iter().try_for_each(|pid| signal_group(*pid, Signal::STOP))
    }

    /// Lets the children of all servers continue.
    pub(crate) fn resume_children(&self) {
        for pid in self.frozen_groups.take() {
            // A group that has ended needs no signal.
            signal_group(pid, Signal::CONT).ok();
        }
        self.update_watchdog();
    }

    fn running(&self) -> Vec<synod_cluster::Process> {
        let processes = self.processes.borrow();
        let children = processes.iter().map(|process| process.child.clone());
        children.filter(|child| child.status().is_none()).collect()
    }

    /// Bounds the space that kept processes take. No events can be read afterwards.
    pub(crate) fn empty_long_logs(&self) {
        for process in self.processes.borrow().iter() {
            for file in &process.streams.borrow().files {
                if file.metadata().is_ok_and(|file| file.len() > MAX_KEPT_LOG_BYTES) {
                    // The next call tries again.
                    File::create(file).ok();
                }
            }
        }
    }

    /// Describes a server that has exited although the story did not ask for that.
    pub(crate) fn unexpected_exit(&self) -> Option<String> {
        self.processes.borrow().iter().find_map(|process| {
            let how = describe_exit(process.child.unexpected_exit()?);
            let line = last_line(&process.streams.borrow().files[1]).unwrap_or_default();
            let why = Event::parse(0, &line).text;
            Some(format!("`synod {}` ended with {how}: {why}", process.name))
        })
    }

    /// All complete lines that the servers have written, in the order in which they were read.
    pub(crate) fn events(&self) -> std::cell::Ref<'_, Vec<Event>> {
        for process in self.processes.borrow().iter() {
            process.streams.borrow_mut().read_new_lines(&mut self.events.borrow_mut());
        }
        self.events.borrow()
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        self.resume_children();
        // After SIGINT, a server stops its children, which may be in groups of their own.
        for child in self.running() {
            child.signal(Signal::CONT);
            child.signal(Signal::INT);
        }
        let begin = Instant::now();
        while !self.running().is_empty() && begin.elapsed() < STOP_TIMEOUT {
            sleep(Duration::from_millis(20));
        }
        self.running().iter().for_each(synod_cluster::Process::kill);
    }
}

/// A process of the sandbox, with the others in its group. Clones refer to the same process.
#[derive(Clone)]
pub(crate) struct Process {
    pub(crate) child: synod_cluster::Process,
    /// The first words of its command line.
    name: String,
    streams: Rc<RefCell<Streams>>,
}

struct Streams {
    input: Option<PipeWriter>,
    /// The id of a server. Other processes are commands, whose lines are no events.
    node: Option<u64>,
    /// Standard output and standard error.
    files: [PathBuf; 2],
    read_bytes: [i64; 2],
}

impl Process {
    /// Sends SIGKILL, and waits for the end.
    pub(crate) fn kill(&self) {
        self.child.kill();
    }

    /// Sends SIGSTOP. The sockets stay open, and still collect messages.
    pub(crate) fn freeze(&self) {
        self.child.signal(Signal::STOP);
    }

    pub(crate) fn resume(&self) {
        self.child.signal(Signal::CONT);
    }

    /// Writes a line to the standard input of the process.
    pub(crate) fn type_line(&self, line: &str) -> io::Result<()> {
        let mut streams = self.streams.borrow_mut();
        let input = streams.input.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        input.write_all(format!("{line}\n").as_bytes())
    }

    pub(crate) fn close_input(&self) {
        self.streams.borrow_mut().input = None;
    }

    /// Standard output and standard error, as far as they are written.
    pub(crate) fn printed(&self) -> [String; 2] {
        let read = |file| std::fs::read(file).unwrap_or_default();
        self.streams
            .borrow()
            .files
            .each_ref()
            .map(|file| String::from_utf8_lossy(&read(file)).into())
    }
}

impl Streams {
    fn read_new_lines(&mut self, events: &mut Vec<Event>) {
        let Some(node) = self.node else { return };
        for (file, read_bytes) in self.files.iter().zip(&mut self.read_bytes) {
            let Ok(mut file) = File::open(file).map(BufReader::new) else { continue };
            file.seek_relative(*read_bytes).ok();

            // A line without its end is still being written.
            let mut line = Vec::new();
            while file.read_until(b'\n', &mut line).is_ok() && line.ends_with(b"\n") {
                events.push(Event::parse(node, &String::from_utf8_lossy(&line)));
                *read_bytes += line.len() as i64;
                line.clear();
            }
        }
    }
}
