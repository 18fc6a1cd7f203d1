//! Serves the connections of clients.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use synod_codec::Malformed;
use synod_consensus::{BadChange, Outcome, Refusal};
use synod_net::Arrival;
use synod_runtime::{Handle, Oneshot, Operation};
use synod_tls::Certificate;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;

use super::machine::{Entry, MAX_RESULT_BYTES, Machine};
use super::service::encode;
use super::wire::{
    Connection, Declined, Hello, MAX_REQUEST_BYTES, Reply, Request, Welcome, framed, receive,
};

/// Maximum number of client connections. Further ones are closed, and their clients retry.
const MAX_CONNECTIONS: usize = 4_096;
/// Timeout for receiving the next message of a client, and for sending it a reply.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Checks that bytes are a command of the service.
pub(super) type CheckCommand = fn(&[u8]) -> Result<(), Malformed>;

pub(super) struct Server {
    pub(super) handle: Handle<Machine, Oneshot<Machine>>,
    pub(super) hello: Hello,
    pub(super) welcome: Welcome,
    pub(super) check_command: CheckCommand,
}

impl Server {
    pub(super) async fn run(self: Arc<Self>, mut arrivals: mpsc::Receiver<Arrival>) {
        let limit = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        while let Some(arrival) = arrivals.recv().await {
            // Waiting for a permit would fill the port's queue of handshakes, and lock out peers.
            let Ok(permit) = limit.clone().try_acquire_owned() else { continue };
            let server = self.clone();
            tokio::spawn(async move {
                // The client notices a failed connection, and retries.
                server.serve(arrival).await.ok();
                drop(permit);
            });
        }
    }

    async fn serve(&self, arrival: Arrival) -> io::Result<()> {
        let is_admitted = match &arrival {
            Arrival::Accepted(stream) => !stream.is_secure() || stream.certificate().is_some(),
            Arrival::LacksTls(_) => false,
        };
        let (Arrival::Accepted(stream) | Arrival::LacksTls(stream)) = arrival;
        let certificate = stream.certificate().cloned();
        let mut connection = Connection::new(stream);

        let hello: Hello = timeout(CLIENT_TIMEOUT, receive(&mut connection, 0)).await??;
        let welcome = if !is_admitted {
            Err(Declined::Refused("the node requires TLS with a client certificate".into()))
        } else if hello != self.hello {
            Err(Declined::Refused("the node belongs to a group of another name".into()))
        } else {
            Ok(&self.welcome)
        };
        connection.send(&framed(&welcome)).await?;
        if welcome.is_err() {
            return Ok(());
        }

        loop {
            let request =
                timeout(CLIENT_TIMEOUT, receive(&mut connection, MAX_REQUEST_BYTES)).await??;
            let reply = self.execute(request, certificate.as_ref()).await;
            timeout(CLIENT_TIMEOUT, connection.send(&framed(&reply))).await??;
        }
    }

    /// `caller` is absent only if the node runs without TLS.
    async fn execute(
        &self,
        request: Request,
        caller: Option<&Certificate>,
    ) -> Result<Reply, Declined> {
        let malformed =
            |error| Declined::Refused(format!("not a request of this service: {error}"));
        match request {
            Request::Propose(entry) => {
                // A malformed command in the log would stop every node.
                if let Entry::Write { command, .. } = &entry {
                    (self.check_command)(command).map_err(malformed)?;
                }
                let outcome = self.handle.write(encode(&entry)).await;
                self.result(outcome).map(Reply::Applied)
            }
            Request::Read(query) => {
                let answer = self.result(self.handle.query(query).await)?;
                let panicked = || Declined::Refused("the service panicked on this query".into());
                let answer = answer.ok_or_else(panicked)?.map_err(malformed)?;
                Ok(Reply::Answer((answer.len() <= MAX_RESULT_BYTES).then_some(answer)))
            }
            Request::Change(change) => {
                if caller.is_some_and(|caller| !caller.is_node() && caller.name != "root") {
                    return Err(Declined::Refused(
                        "only root and nodes may change the members".into(),
                    ));
                }
                match self.handle.operate(Operation::Change(vec![change])).await {
                    // An earlier attempt may have made the change.
                    Outcome::Refused(Refusal::BadChange(BadChange::Unchanged)) => {
                        Ok(Reply::Changed)
                    }
                    outcome => self.result(outcome).map(|()| Reply::Changed),
                }
            }
        }
    }

    fn result<T>(&self, outcome: Outcome<T>) -> Result<T, Declined> {
        match outcome {
            Outcome::Done(value) => Ok(value),
            Outcome::Unknown => Err(Declined::Unknown),
            Outcome::Refused(Refusal::NotLeader { leader }) => {
                Err(Declined::NotLeader(leader.and_then(|node| self.handle.client_address(node))))
            }
            // The text of this refusal names a command that works only on the nodes of `synod`.
            Outcome::Refused(Refusal::BadChange(BadChange::Founder(node))) => {
                Err(Declined::Refused(format!(
                    "{node} created its directory without `joins`: remove the member, and start \
                     it with `joins` and an empty directory"
                )))
            }
            Outcome::Refused(refusal @ (Refusal::TooLarge { .. } | Refusal::BadChange(_))) => {
                Err(Declined::Refused(refusal.to_string()))
            }
            Outcome::Refused(refusal) => Err(Declined::Unavailable(refusal.to_string())),
        }
    }
}
