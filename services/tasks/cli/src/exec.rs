//! `exec`: runs a program beside a task, with this command's input and output.

use std::io::{self, Read, Write};

use synod_cli::exit::{Exit, Failure, Result};
use synod_error::ErrorMessage;
use synod_net::Framed;
use synod_tasks_client::exec::{
    CHUNK_BYTES, FromProgram, PROTOCOL, ToProgram, receive, send, upgraded,
};
use synod_tasks_client::http::Ask;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;

use crate::master::{Master, escape};

/// Exits with the program's code. Its output is passed on unchanged, so that it may be binary.
pub(crate) async fn exec(
    master: &mut Master,
    name: &str,
    command: Vec<String>,
    has_input: bool,
) -> Result<Exit> {
    let broken = |error: io::Error| {
        Failure::new(
            Exit::Unknown,
            format!("the connection to the task has ended before the program: {error}"),
        )
    };
    let response =
        master.open(&format!("exec?task={}", escape(name)), Ask::Upgrade(PROTOCOL)).await?;
    let (mut reader, mut writer) = Framed::new(upgraded(response).await.map_err(broken)?).split();
    send(&mut writer, &ToProgram::Start(command)).await.map_err(broken)?;

    let end = tokio::select! {
        end = copy_output(&mut reader) => end.map_err(broken)?,
        error = copy_input(&mut writer, has_input) => {
            let what = format!("cannot read standard input: {error}; the program is killed");
            return Err(Failure::new(Exit::Unknown, what));
        }
    };
    // The thread that reads the input cannot be stopped, and `Exit` has no room for a program's code.
    std::process::exit(end.map_err(|why| Failure::new(Exit::NotDone, why))?.into())
}

/// Returns only if the input cannot be read.
async fn copy_input(writer: &mut Framed<impl AsyncWrite + Unpin>, has_input: bool) -> io::Error {
    let (chunks, mut read) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES];
        let mut next = || match io::stdin().read(&mut buffer) {
            Ok(0) => None,
            read => Some(read.map(|count| buffer[..count].to_vec())),
        };
        while has_input
            && let Some(chunk) = next()
            && chunks.blocking_send(chunk).is_ok()
        {}
    });

    while let Some(chunk) = read.recv().await {
        let sent = match chunk {
            Ok(chunk) => send(writer, &ToProgram::Input(chunk)).await,
            // The program must not take a part of its input for the whole.
            Err(error) => return error,
        };
        // The receiving half reports a broken connection.
        if sent.is_err() {
            break;
        }
    }
    send(writer, &ToProgram::Input(Vec::new())).await.ok();
    std::future::pending().await
}

async fn copy_output(
    reader: &mut Framed<impl AsyncRead + Unpin>,
) -> io::Result<std::result::Result<u8, ErrorMessage>> {
    loop {
        match receive(reader).await? {
            FromProgram::Stdout(bytes) => {
                io::stdout().write_all(&bytes).and_then(|()| io::stdout().flush())?;
            }
            FromProgram::Stderr(bytes) => io::stderr().write_all(&bytes)?,
            FromProgram::End(end) => return Ok(end.map_err(ErrorMessage::from)),
        }
    }
}
