//! Builds the history of a round: the clients' requests, and the lifetimes of the tasks' processes.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use synod_engine::Random;
use synod_kit::torture::{Descendant, choose};

use super::checker::{History, Run, Scale};

/// Records requests, and samples which tasks are alive.
pub(super) struct Observer {
    /// The file to which each task appends a line with its id and pid.
    starts: PathBuf,
    /// Number of bytes of `starts` that were processed.
    offset: u64,
    /// The processes that were alive at the last sample, each with the index of its run.
    alive: Vec<(usize, Descendant)>,
    /// A logical clock, which advances with each recorded event and each sample.
    clock: u64,
    pub(super) history: History,
}

impl Observer {
    pub(super) fn new(starts: PathBuf) -> Self {
        Self { starts, offset: 0, alive: Vec::new(), clock: 0, history: History::default() }
    }

    pub(super) fn path(&self) -> &Path {
        &self.starts
    }

    /// Records that a request is about to be sent, and returns its index.
    pub(super) fn invoke(&mut self, app: String, instances: u64) -> usize {
        let invoked = self.tick();
        self.history.scales.push(Scale { app, instances, invoked, acknowledged: None });
        self.history.scales.len() - 1
    }

    pub(super) fn acknowledge(&mut self, index: usize) {
        self.history.scales[index].acknowledged = Some(self.tick());
    }

    /// Takes a sample. All starts are read before any process is probed, so the tasks that are
    /// alive in one sample have really run at the same time.
    pub(super) fn observe(&mut self) -> io::Result<()> {
        let now = self.tick();
        for line in self.read_new_lines()?.lines() {
            let parsed = line.split_once(' ').and_then(|(id, pid)| Some((id, pid.parse().ok()?)));
            let (id, pid) = parsed.ok_or_else(|| io::Error::other(format!("bad line {line:?}")))?;
            let mut run = Run::new(id, now);
            match Descendant::find(pid) {
                Some(process) => self.alive.push((self.history.runs.len(), process)),
                None => run.ended = Some(now),
            }
            self.history.runs.push(run);
        }
        self.alive.retain(|(index, process)| {
            let run = &mut self.history.runs[*index];
            match process.is_alive() {
                true => run.last_alive = Some(now),
                false => run.ended = Some(now),
            }
            run.ended.is_none()
        });
        Ok(())
    }

    /// Kills a random task, and returns its id.
    pub(super) fn kill_any(&mut self, random: &mut Random) -> Option<String> {
        let (index, process) = choose(&self.alive, random)?;
        let run = &mut self.history.runs[*index];
        process.kill();
        run.was_killed = true;
        Some(run.id.clone())
    }

    fn read_new_lines(&mut self) -> io::Result<String> {
        let mut file = match File::open(&self.starts) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(String::new()),
            file => file?,
        };
        file.seek(SeekFrom::Start(self.offset))?;
        let mut text = String::new();
        file.read_to_string(&mut text)?;
        text.truncate(text.rfind('\n').map_or(0, |end| end + 1));
        self.offset += text.len() as u64;
        Ok(text)
    }

    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::super::checker::check;
    use super::*;

    #[test]
    fn a_process_that_dies_without_a_request_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let mut observer = Observer::new(dir.path().join("starts"));
        let request = observer.invoke("web".into(), 1);
        observer.acknowledge(request);
        let mut child = std::process::Command::new("sleep").arg("987").spawn().unwrap();
        std::fs::write(observer.path(), format!("web.0.1 {}\nweb.1", child.id())).unwrap();
        observer.observe().unwrap();
        assert_eq!((observer.history.runs.len(), check(&observer.history)), (1, Ok(())));
        child.kill().and_then(|()| child.wait()).unwrap();
        observer.observe().unwrap();
        assert!(check(&observer.history).unwrap_err().to_string().contains("web.0.1 ended"));
    }
}
