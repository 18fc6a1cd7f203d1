//! The call by which a member proves the address of a machine, before the cluster publishes it.
//!
//! The machine listens at the ports that it is about to use. The member connects to each, and sends a
//! random challenge. The machine signs that with the key that it asks the cluster to record. Another
//! machine at the address cannot answer, and neither can a caller who only knows the public key.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use futures_util::future::join_all;
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, UnparsedPublicKey,
};
use synod_rights::Digest;
use synod_tls::issuing::Key;
use synod_tls::{Connector, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout, timeout_at};

use crate::secrets::random;

/// Time for the calls to all ports. TCP repeats a lost handshake twice within it.
const TIMEOUT: Duration = Duration::from_secs(6);
/// Maximum number of connections that a machine answers at once. Further ones wait.
const MAX_CONNECTIONS: usize = 64;
const SIGNATURE_BYTES: usize = 64;
/// The size of the curve's point, with which a public key ends.
const POINT_BYTES: usize = 65;

/// The address at which a call has failed, and the cause.
#[derive(Debug)]
pub enum Unproved {
    /// No connection could be made.
    Unreachable(String, io::Error),
    /// The connection did not lead to the owner of the key.
    OtherMachine(String),
}

impl std::fmt::Display for Unproved {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unreachable(address, error) => write!(f, "{address} does not answer: {error}"),
            Self::OtherMachine(address) => {
                write!(f, "{address} leads to another machine or program")
            }
        }
    }
}

/// The signed bytes. They name the address, so that an answer cannot be passed on to prove another one.
fn message(address: &str, port: u16, challenge: &Digest) -> Vec<u8> {
    [format!("synod callback to {} ", at_port(address, port)).as_bytes(), challenge].concat()
}

fn at_port(address: &str, port: u16) -> String {
    format!("{}:{port}", address.rsplit_once(':').map_or(address, |(host, _)| host))
}

/// Checks that these ports, at the host of `address`, lead to the owner of `public_key`.
pub async fn call(address: &str, ports: &[u16], public_key: &str) -> Result<(), Unproved> {
    let key = hex::decode(public_key).unwrap_or_default();
    let point = &key[key.len().saturating_sub(POINT_BYTES)..];
    let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point);
    let deadline = Instant::now() + TIMEOUT;

    // The first failure ends the calls, so a token is of little use for scanning a host.
    for &port in ports {
        let called = at_port(address, port);
        let connected = timeout_at(deadline, Connector::default().connect(&called)).await;
        let stream = match connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(stream) => stream,
            Err(error) => return Err(Unproved::Unreachable(called, error)),
        };

        let challenge = random();
        let Ok(Ok(signature)) = timeout_at(deadline, ask(stream, &challenge)).await else {
            return Err(Unproved::OtherMachine(called));
        };
        if key.verify(&message(address, port, &challenge), &signature).is_err() {
            return Err(Unproved::OtherMachine(called));
        }
    }
    Ok(())
}

async fn ask(mut stream: Stream, challenge: &Digest) -> io::Result<[u8; SIGNATURE_BYTES]> {
    stream.write_all(challenge).await?;
    let mut signature = [0; SIGNATURE_BYTES];
    stream.read_exact(&mut signature).await?;
    Ok(signature)
}

/// Answers calls to `address` until `work` is done.
pub async fn answer_during<T>(
    listeners: &[TcpListener],
    address: &str,
    key: &Key,
    work: impl Future<Output = T>,
) -> io::Result<T> {
    let signer = Arc::new(signer(key)?);
    let limit = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let serve = async |listener: &TcpListener| {
        loop {
            // A load balancer, or a node that looks for a dead member, must not delay the real call.
            let (stream, _) = synod_net::accept(listener).await;
            let permit = limit.clone().acquire_owned().await;
            let answering = answer(stream, address.to_owned(), signer.clone());
            tokio::spawn(async move {
                // The caller reports a failure.
                timeout(TIMEOUT, answering).await.ok();
                drop(permit);
            });
        }
    };
    let serving = async {
        join_all(listeners.iter().map(serve)).await;
        std::future::pending().await
    };
    tokio::select! {
        done = work => Ok(done),
        never = serving => never,
    }
}

fn signer(key: &Key) -> io::Result<EcdsaKeyPair> {
    let text: String = key.pem().lines().filter(|line| !line.starts_with('-')).collect();
    let pkcs8 =
        BASE64_STANDARD.decode(text).map_err(|error| io::Error::other(error.to_string()))?;
    EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &pkcs8, &SystemRandom::new())
        .map_err(|error| io::Error::other(format!("the machine's key cannot sign: {error}")))
}

async fn answer(
    mut stream: TcpStream,
    address: String,
    signer: Arc<EcdsaKeyPair>,
) -> io::Result<()> {
    let mut challenge = Digest::default();
    stream.read_exact(&mut challenge).await?;
    let message = message(&address, stream.local_addr()?.port(), &challenge);
    let signature = signer.sign(&SystemRandom::new(), &message);
    let signature = signature.map_err(|error| io::Error::other(error.to_string()))?;
    stream.write_all(signature.as_ref()).await?;

    // The side that closes first keeps the port in TIME_WAIT, and this port is about to be reused.
    stream.read_u8().await.map(drop)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    #[tokio::test]
    async fn only_the_owner_of_the_key_at_every_port_of_that_address_passes() {
        let (own, other) = (Key::generate().unwrap(), Key::generate().unwrap());
        let listeners = [TcpListener::bind("127.0.0.1:0").await.unwrap()];
        let open = listeners[0].local_addr().unwrap().port();
        let refusing = TcpSocket::new_v4().unwrap();
        refusing.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let closed = refusing.local_addr().unwrap().port();

        let outcome = async |answered: &str, key: &Key, ports: &[u16]| {
            let public_key = own.public();
            let calling = call("127.0.0.1:1", ports, &public_key);
            answer_during(&listeners, answered, key, calling).await.unwrap()
        };
        outcome("127.0.0.1:1", &own, &[open]).await.unwrap();

        let blocked = outcome("127.0.0.1:1", &own, &[open, closed]).await;
        assert!(matches!(blocked, Err(Unproved::Unreachable(..))), "{blocked:?}");
        for (answered, key) in [("127.0.0.1:1", &other), ("db2:1", &own)] {
            let foreign = outcome(answered, key, &[open]).await;
            assert!(matches!(foreign, Err(Unproved::OtherMachine(_))), "{foreign:?}");
        }
    }
}
