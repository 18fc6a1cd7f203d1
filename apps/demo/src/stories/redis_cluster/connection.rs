//! A blocking connection to one node of the cache. Unlike `synod cache`, it never turns to another.

use std::io;
use std::time::Duration;

use synod_cli::exit::Result;
use synod_redis_client::{Connection, reply};
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::demo::cannot;

const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct Redis {
    connection: Connection,
    runtime: Runtime,
}

impl Redis {
    pub(super) fn connect(address: &str) -> Result<Self> {
        let runtime = synod_io::task::runtime().map_err(cannot("start a client"))?;
        let connection = runtime.block_on(Connection::open(&Default::default(), address));
        Ok(Self { connection: connection.map_err(cannot("reach the cache"))?, runtime })
    }

    /// Runs a command. Returns a stored string as it is, and any other reply after its type's mark:
    /// `+OK`, `:1`, `-MOVED …`.
    pub(super) fn call(&mut self, line: &str) -> Result<String> {
        let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
        let call = async { timeout(TIMEOUT, self.connection.call(&words)).await? };
        let answer: io::Result<_> = self.runtime.block_on(call);
        let answer = answer.map_err(cannot("get an answer from the cache"))?;
        Ok(String::from_utf8_lossy(reply::bulk(&answer).unwrap_or(&answer)).trim().to_owned())
    }
}
