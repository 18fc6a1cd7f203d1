//! Runs a command of the lab in a process of its own, with limits on time, memory and output.

use std::ffi::OsString;
use std::io;
#[cfg(unix)]
use std::os::unix::fs::FileExt;
#[cfg(windows)]
use std::os::windows::fs::FileExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, thread};

use synod_io::process::BlockingGroup;

use crate::{Error, invocation};

/// Limits each process to 2 GiB of memory, and each file to 1 GiB (2 in some shells). Both suffice for
/// Rust's compiler. If a lower limit is in force already, `ulimit` fails and leaves it.
const LIMITED: &str =
    r#"{ ulimit -d 2097152; ulimit -f 2097152; ulimit -c 0; } 2>/dev/null; exec "$@""#;
const MAX_OUTPUT_BYTES: usize = 1 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time for a check to kill its nodes, which have process groups of their own.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
pub(super) enum Ended {
    Exited(i32),
    Killed,
    TimedOut,
}

pub(super) struct Runner<'a> {
    pub(super) interrupted: &'a AtomicBool,
}

impl Runner<'_> {
    /// Runs this program's `lab WORDS` in `folder`. Returns how it ended, and the start of its output.
    pub(super) fn run(
        &self,
        words: impl IntoIterator<Item = OsString>,
        folder: &Path,
        timeout: Duration,
    ) -> Result<(Ended, String), Error> {
        if cfg!(windows) {
            let why = "Windows cannot limit the students' programs; run this command in WSL";
            return Err(Error::Usage(why.into()));
        }
        let ran = self.try_run(words, folder, timeout);
        if self.interrupted.load(Ordering::Relaxed) {
            return Err(Error::Interrupted);
        }
        ran.map_err(|error| Error::Usage(format!("cannot start a check: {error}")))
    }

    fn try_run(
        &self,
        words: impl IntoIterator<Item = OsString>,
        folder: &Path,
        timeout: Duration,
    ) -> io::Result<(Ended, String)> {
        // Unlike a pipe, a file needs no reader, and a process that stays behind cannot keep us waiting.
        let output = tempfile::tempfile()?;
        let program = env::current_exe()?;
        let mut command = Command::new("sh");
        command.args(["-c", LIMITED, "sh"]).arg(&program).args(invocation::subcommand(&program));
        command.args(words).current_dir(folder).stdin(Stdio::null());
        command.stdout(output.try_clone()?).stderr(output.try_clone()?);
        let mut group = BlockingGroup::spawn(&mut command)?;

        let has_exited = wait(&mut group, timeout, self.interrupted)?;
        if !has_exited {
            #[cfg(unix)]
            group.signal(synod_io::process::Signal::TERM);
            wait(&mut group, STOP_TIMEOUT, &AtomicBool::new(false))?;
        }
        let code = group.kill()?.code();
        let ended =
            if has_exited { code.map_or(Ended::Killed, Ended::Exited) } else { Ended::TimedOut };

        let mut start = vec![0; MAX_OUTPUT_BYTES];
        #[cfg(unix)]
        let length = output.read_at(&mut start, 0)?;
        #[cfg(windows)]
        let length = output.seek_read(&mut start, 0)?;
        Ok((ended, String::from_utf8_lossy(&start[..length]).into_owned()))
    }
}

/// Returns whether the group's leader has exited before the timeout, and before `interrupted` was set.
fn wait(
    group: &mut BlockingGroup,
    timeout: Duration,
    interrupted: &AtomicBool,
) -> io::Result<bool> {
    let start = Instant::now();
    while !group.has_exited()? {
        if start.elapsed() >= timeout || interrupted.load(Ordering::Relaxed) {
            return Ok(false);
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(true)
}
