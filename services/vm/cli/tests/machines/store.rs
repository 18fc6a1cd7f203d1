//! A client of `store.wasm`, a guest that changes files on request.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;

use crate::sandbox::Sandbox;

/// The arguments that run the guest with the folder "data" as its root.
pub(crate) const STORE: &str = "--dir data::/ --tcplisten 127.0.0.1:0 store.wasm";

/// A sandbox with the guest and its empty folder.
pub(crate) fn sandbox() -> Sandbox {
    let sandbox = Sandbox::new();
    fs::create_dir(sandbox.path("data")).unwrap();
    fs::write(sandbox.path("store.wasm"), include_bytes!("store.wasm")).unwrap();
    sandbox
}

pub(crate) struct Store(BufReader<TcpStream>);

impl Store {
    pub(crate) fn connect(machine: &Value) -> Self {
        Self::on(TcpStream::connect(machine["listeners"][0].as_str().unwrap()).unwrap())
    }

    pub(crate) fn on(socket: TcpStream) -> Self {
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        Self(BufReader::new(socket))
    }

    pub(crate) fn send(&mut self, command: &str) {
        self.0.get_mut().write_all(format!("{command}\n").as_bytes()).unwrap();
    }

    /// Closes the connection for writing, so that the guest turns to its next client.
    pub(crate) fn finish(&self) {
        self.0.get_ref().shutdown(std::net::Shutdown::Write).unwrap();
    }

    /// The guest's count of commands, and the result of the last one.
    pub(crate) fn receive(&mut self) -> String {
        let mut answer = String::new();
        self.0.read_line(&mut answer).unwrap();
        assert!(answer.ends_with('\n') && !answer.contains("errno"), "{answer:?}");
        answer.trim().to_owned()
    }

    /// Runs commands that are separated by commas, and returns the last answer.
    pub(crate) fn ask(&mut self, commands: &str) -> String {
        let mut answer = String::new();
        for command in commands.split(", ") {
            self.send(command);
            answer = self.receive();
        }
        answer
    }
}
