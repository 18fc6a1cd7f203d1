//! The subcommands of `synod lab` that test a student's program, and show its runs.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;
use synod_lab_tester::{Command, Error, Verdict};

use crate::page::{self, PageArgs};
use crate::{Exit, Failure, Host, Result};

#[derive(Args, Debug)]
pub(crate) struct ViewArgs {
    /// The recorded run, such as lab-run.json
    file: PathBuf,
    #[command(flatten)]
    page: PageArgs,
}

pub(crate) async fn test(command: Command, host: Host) -> Result<Exit> {
    // Each node has its own process group, which Ctrl-C does not reach. The test must kill them.
    let stop = stop_signal().map_err(|error| {
        Failure::new(Exit::Fatal, format!("cannot listen for signals: {error}"))
    })?;
    let mut stop = std::pin::pin!(stop);
    let interrupted = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&interrupted);
    let mut test =
        tokio::task::spawn_blocking(move || command.run(&mut |line| (host.print)(line), &flag));
    let joined = tokio::select! {
        joined = &mut test => joined,
        () = &mut stop => {
            interrupted.store(true, Ordering::Relaxed);
            test.await
        }
    };
    let outcome = joined.map_err(|error| Failure::new(Exit::Crash, error))?.map_err(failure)?;

    if let Some(file) = outcome.to_open.as_ref().filter(|_| !interrupted.load(Ordering::Relaxed)) {
        let page = PageArgs::default();
        tokio::select! {
            served = serve(file, &page, host) => served?,
            () = &mut stop => {}
        }
    }
    Ok(match outcome.verdict {
        Verdict::Passed => Exit::Done,
        Verdict::GoalMissed => Exit::No,
        Verdict::Violation => Exit::Violation,
        Verdict::Stalled => Exit::Stalled,
        Verdict::BrokenProgram => Exit::Crash,
        Verdict::Undecided => Exit::Undecided,
        Verdict::Nondeterministic => Exit::Parted,
    })
}

/// Installs the handlers of Ctrl-C, `kill` and the end of the terminal. The future waits for one of them.
#[cfg(unix)]
fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    use std::io::IsTerminal;

    use tokio::signal::unix::{SignalKind, signal};

    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;

    // A test under `nohup` must survive the terminal.
    let has_terminal = io::stderr().is_terminal();
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv(), if has_terminal => {}
        }
    })
}

/// Installs the handler of Ctrl-C. The future waits for it.
#[cfg(windows)]
fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    let mut interrupt = tokio::signal::windows::ctrl_c()?;
    Ok(async move { interrupt.recv().await.unwrap_or_default() })
}

pub(crate) async fn view(args: &ViewArgs, host: Host) -> Result<Exit> {
    serve(&args.file, &args.page, host).await.map(|()| Exit::Done)
}

async fn serve(file: &Path, page: &PageArgs, host: Host) -> Result<()> {
    let recording = synod_lab_tester::read_recording(file).map_err(failure)?;
    let server = page.bind().await?;
    page.announce(&server.recording_url(), host);
    server.serve_recording((host.systems)(), page::file, recording).await;
    Ok(())
}

fn failure(error: Error) -> Failure {
    let exit = if matches!(error, Error::Interrupted) { Exit::Undecided } else { Exit::Usage };
    Failure::new(exit, error)
}
