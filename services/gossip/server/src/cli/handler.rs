//! Runs the user's program for each change in the group, one at a time.
//!
//! Names and facts come from other machines. They reach the program only in its environment and on
//! its standard input, and no shell is involved.

use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use crate::Watch;
use synod_cli::exit::{Failure, Result};
use synod_io::process::{Child, describe_exit, is_executable};
use synod_sandbox::descendants::KillOnDrop;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use crate::cli::events::{Event, Events};

pub(crate) struct Handler {
    pub(crate) program: PathBuf,
    pub(crate) timeout: Duration,
    /// The member's control port and key file, so that the program can run `synod gossip`.
    pub(crate) port: u16,
    pub(crate) key_file: Option<PathBuf>,
}

pub(crate) fn check(program: &Path) -> Result<()> {
    if is_executable(program.as_os_str()) {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "the handler {program:?} was not found or is not executable; it is one program, such as \
         ./handler.sh, without arguments; nothing was started"
    )))
}

impl Handler {
    /// Runs until the member ends.
    pub(crate) async fn follow(self, mut watch: Watch) {
        let mut events = Events::default();
        loop {
            let Some(event) = events.pop() else {
                let Ok(member) = watch.next().await else { return };
                events.push(member);
                continue;
            };
            // The watch skips changes if it falls behind, so it is read while the program runs.
            let mut running = std::pin::pin!(self.run(&event));
            let result = loop {
                tokio::select! {
                    result = &mut running => break result,
                    Ok(member) = watch.next() => events.push(member),
                }
            };
            if let Err(error) = result {
                let (name, kind) = (&event.member.name, event.kind.name());
                tracing::warn!("the handler failed for {name} ({kind}): {error}");
            }
        }
    }

    async fn run(&self, event: &Event) -> io::Result<()> {
        let mut command = Command::new(&self.program);
        command
            .env("SYNOD_GOSSIP_EVENT", event.kind.name())
            .env("SYNOD_GOSSIP_NAME", &event.member.name)
            .env("SYNOD_GOSSIP_ADDRESS", event.member.address.to_string())
            .env("SYNOD_GOSSIP_PORT", self.port.to_string())
            .envs(self.key_file.iter().map(|path| ("SYNOD_GOSSIP_KEY_FILE", path)))
            .stdin(Stdio::piped())
            // Standard output belongs to the list of changes, which programs parse.
            .stdout(io::stderr().as_fd().try_clone_to_owned()?);
        let mut child = Child::spawn(&mut command)?;
        // A handler that ends in time may leave a daemon running. Any other takes its children along.
        let mut descendants = KillOnDrop::below(child.pid());
        let mut input = child.take_stdin().expect("standard input is a pipe");

        let finished = async {
            // A program need not read its input.
            input.write_all(&event.to_line()).await.ok();
            drop(input);
            child.wait().await
        };
        match tokio::time::timeout(self.timeout, finished).await.inspect(|_| descendants.disarm()) {
            Ok(status) => match status? {
                status if status.success() => Ok(()),
                status => Err(io::Error::other(describe_exit(status))),
            },
            Err(_) => {
                let timeout = self.timeout;
                Err(io::Error::other(format!(
                    "it was killed after {timeout:?} (--handler-timeout)"
                )))
            }
        }
    }
}
