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
        never = copy_input(&mut writer, has_input) => match never {},
    };
    // The thread that reads the input cannot be stopped, and `Exit` has no room for a program's code.
    std::process::exit(end.map_err(|why| Failure::new(Exit::NotDone, why))?.into())
}

async fn copy_input(
    writer: &mut Framed<impl AsyncWrite + Unpin>,
    has_input: bool,
) -> std::convert::Infallible {
    let (chunks, mut read) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES];
        while has_input
            && let Ok(count @ 1..) = io::stdin().read(&mut buffer)
            && chunks.blocking_send(buffer[..count].to_vec()).is_ok()
        {}
    });

    // The receiving half reports a broken connection.
    while let Some(chunk) = read.recv().await
        && send(writer, &ToProgram::Input(chunk)).await.is_ok()
    {}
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
