//! Child processes for programs without an async runtime.

use std::io;
use std::ops::{Deref, DerefMut};
#[cfg(unix)]
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus};

#[cfg(unix)]
use super::{Signal, signal_group, unix::to_pid};

/// A child process that is killed and reaped when this value is dropped. Its descendants are not.
#[derive(Debug)]
pub struct KillOnDrop(pub Child);

impl Deref for KillOnDrop {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for KillOnDrop {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

/// A child process and its descendants. Dropping this value kills them and reaps the child.
/// On Windows it kills only the child.
#[derive(Debug)]
pub struct BlockingGroup {
    leader: Child,
    is_reaped: bool,
}

impl BlockingGroup {
    /// Starts `command` as the leader of a new process group.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        #[cfg(unix)]
        command.process_group(0);
        Ok(Self { leader: command.spawn()?, is_reaped: false })
    }

    pub fn pid(&self) -> u32 {
        self.leader.id()
    }

    /// Sends a signal to the group. Does nothing once the leader is reaped, because its pid may
    /// have been reused.
    #[cfg(unix)]
    pub fn signal(&self, signal: Signal) {
        if !self.is_reaped {
            // All processes may have exited already.
            signal_group(self.pid(), signal).ok();
        }
    }

    /// Whether the leader has exited. It stays unreaped, so that its group can still be killed.
    /// Fails if the leader is already reaped.
    pub fn has_exited(&mut self) -> io::Result<bool> {
        #[cfg(unix)]
        {
            use rustix::process::{WaitId, WaitIdOptions, waitid};

            let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
            Ok(waitid(WaitId::Pid(to_pid(self.pid())?), options)?.is_some())
        }
        #[cfg(windows)]
        Ok(self.leader.try_wait()?.is_some())
    }

    /// Kills the group and reaps the leader. A leader that had already exited keeps its own status.
    pub fn kill(&mut self) -> io::Result<ExitStatus> {
        #[cfg(unix)]
        self.signal(Signal::KILL);
        #[cfg(windows)]
        if !self.is_reaped {
            self.leader.kill()?;
        }
        self.is_reaped = true;
        self.leader.wait()
    }
}

impl Drop for BlockingGroup {
    fn drop(&mut self) {
        self.kill().ok();
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn dropping_kills_the_descendants() {
        let (mut output, writer) = io::pipe().unwrap();
        let script = "(sleep 20; echo survived) & echo; wait";
        let group = BlockingGroup::spawn(Command::new("sh").args(["-c", script]).stdout(writer));
        output.read_exact(&mut [0]).unwrap();
        drop(group.unwrap());
        assert_eq!(io::read_to_string(output).unwrap(), "");
    }

    #[test]
    fn a_leader_that_has_exited_keeps_its_status() {
        let (output, writer) = io::pipe().unwrap();
        let group = BlockingGroup::spawn(Command::new("sh").args(["-c", "exit 3"]).stdout(writer));
        io::read_to_string(output).unwrap();
        assert_eq!(group.unwrap().kill().unwrap().code(), Some(3));
    }
}
