//! Runs the programs of `synod tasks exec` beside a task, with its user, folder, variables and limits.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use synod_net::Framed;
use synod_tasks_client::command::Command;
use synod_tasks_client::exec::{CHUNK_BYTES, FromProgram, ToProgram, receive, send};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::unix::pipe;
use tokio::net::{UnixListener, UnixStream};
use tokio::time::sleep;

use super::Shared;
use super::children::Group;
use super::task::TaskContext;

const MAX_SESSIONS: usize = 32;
/// Time for which output is awaited after the program's exit. A daemon that it started may keep the pipes open.
const LINGER: Duration = Duration::from_millis(200);
/// Interval between the empty frames that detect a caller who has left while the program does not read.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// Opens the socket of an app's task. Only the agent's user can reach its folder.
pub(super) fn listen(shared: &Shared) -> Option<UnixListener> {
    shared.setup.host.as_ref()?;
    let (_folder, path) = crate::exec::socket_path(&shared.home, shared.id).ok()?;
    // A task that its agent has restarted finds the socket of its last start.
    std::fs::remove_file(&path).ok();
    UnixListener::bind(path).ok()
}

/// Serves sessions. Dropping the future kills their programs.
pub(super) async fn serve(
    task: &TaskContext,
    listener: Option<UnixListener>,
) -> std::convert::Infallible {
    let Some(listener) = listener else { return std::future::pending().await };
    let mut sessions = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if sessions.len() < MAX_SESSIONS => match accepted {
                Ok((stream, _)) => sessions.push(session(task, stream)),
                Err(_) => sleep(LINGER).await,
            },
            // An error means that the caller has left.
            Some(_) = sessions.next() => {}
        }
    }
}

async fn session(task: &TaskContext, stream: UnixStream) -> io::Result<()> {
    let (mut reader, mut writer) = Framed::new(stream).split();
    let ToProgram::Start(arguments) = receive(&mut reader).await? else { return Ok(()) };
    let end = match start(task, arguments) {
        Ok((group, stdin, outputs)) => {
            tokio::select! {
                ended = copy_input(&mut reader, stdin) => return ended,
                ended = copy_output(&group, outputs, &mut writer) => ended?,
            }
            let status = group.wait().await;
            Ok(status.code().or(status.signal().map(|signal| 128 + signal)).unwrap_or(1) as u8)
        }
        Err(error) => Err(error.to_string()),
    };
    send(&mut writer, &FromProgram::End(end)).await?;

    // A close with unread input would reset the connections on the way, and lose the last frames.
    loop {
        receive::<ToProgram>(&mut reader).await?;
    }
}

fn start(
    task: &TaskContext,
    arguments: Vec<String>,
) -> io::Result<(Group, pipe::Sender, [pipe::Receiver; 2])> {
    let program =
        arguments.first().cloned().ok_or_else(|| io::Error::other("no program is named"))?;
    let mut process =
        task.process(&Command { program, arguments, environment: Vec::new(), uris: Vec::new() })?;
    let ((stdin, input), (output, stdout), (errors, stderr)) =
        (io::pipe()?, io::pipe()?, io::pipe()?);
    process.stdin(stdin).stdout(stdout).stderr(stderr);

    let group = task.spawn(process, true).map_err(io::Error::other)?;
    let outputs = [
        pipe::Receiver::from_owned_fd(output.into())?,
        pipe::Receiver::from_owned_fd(errors.into())?,
    ];
    Ok((group, pipe::Sender::from_owned_fd(input.into())?, outputs))
}

/// Returns only when the caller has left.
async fn copy_input(
    reader: &mut Framed<impl AsyncRead + Unpin>,
    stdin: pipe::Sender,
) -> io::Result<()> {
    let mut stdin = Some(stdin);
    while let ToProgram::Input(bytes) = receive(reader).await? {
        let Some(pipe) = &mut stdin else { continue };
        // A program may close its input and go on.
        if bytes.is_empty() || pipe.write_all(&bytes).await.is_err() {
            stdin = None;
        }
    }
    Ok(())
}

/// Returns when the program has exited, and its output is sent.
async fn copy_output(
    group: &Group,
    [mut stdout, mut stderr]: [pipe::Receiver; 2],
    writer: &mut Framed<impl AsyncWrite + Unpin>,
) -> io::Result<()> {
    let (mut output, mut errors) = (vec![0; CHUNK_BYTES], vec![0; CHUNK_BYTES]);
    let mut has_exited = false;
    loop {
        // A pipe that has ended gives 0, which disables its branch for this round.
        let frame = tokio::select! {
            Ok(count @ 1..) = stdout.read(&mut output) => FromProgram::Stdout(output[..count].into()),
            Ok(count @ 1..) = stderr.read(&mut errors) => FromProgram::Stderr(errors[..count].into()),
            _ = group.wait(), if !has_exited => {
                has_exited = true;
                continue;
            }
            () = sleep(LINGER), if has_exited => return Ok(()),
            () = sleep(PROBE_INTERVAL) => FromProgram::Stdout(Vec::new()),
        };
        send(writer, &frame).await?;
    }
}
