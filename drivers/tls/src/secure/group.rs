//! TLS between the members of a group that share a secret, and have no certificate files.
//!
//! Every member derives the same Ed25519 authority from a secret, and issues itself a node's
//! certificate. The secret is never sent, and each connection has a fresh key exchange.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
    date_time_ymd,
};
use synod_error::{ErrorMessage, message};

use super::{Source, Tls, Usage};
use crate::{Files, Mode, NODE, Pem, Policy};

/// Interval at which the secrets are checked for changes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The PKCS #8 encoding of an Ed25519 key, up to its 32 bytes of seed (RFC 8410, section 7).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

impl Tls {
    /// The settings of a node whose peers prove that they have one of `secrets`. The node itself
    /// uses the first. The function is called every second, and a connection ends when its secret
    /// is no longer among the results.
    ///
    /// # Errors
    /// If there is no secret, or no thread can be started.
    pub fn group(secrets: impl Fn() -> Vec<[u8; 32]> + Send + Sync + 'static) -> io::Result<Self> {
        // The paths are never opened. They only name the source in messages.
        let name = PathBuf::from("the group key");
        let files = Files { own: Some((name.clone(), name.clone())), ..Files::trusting(name) };
        let source: Option<Source> = Some(Box::new(move || Pem::of_group(&secrets())));
        let tls =
            Self::open_with(files, source, Usage::Node, Some(Mode::Require), Policy::default())?;

        let shared = Arc::downgrade(&tls.0);
        thread::Builder::new().name("synod-key".into()).spawn(move || {
            while let Some(tls) = shared.upgrade().map(Self) {
                // Derived certificates are always valid, so there is no failure to report.
                tls.refresh();
                drop(tls);
                thread::sleep(REFRESH_INTERVAL);
            }
        })?;
        Ok(tls)
    }
}

impl Pem {
    /// The certificates of a member of a [group](Tls::group). Each secret is the seed of an Ed25519
    /// key. Its signatures are deterministic, so the same secrets give the same texts.
    ///
    /// # Errors
    /// If there is no secret.
    pub fn of_group(secrets: &[[u8; 32]]) -> Result<Self, ErrorMessage> {
        let own = secrets.first().ok_or("the group has no secret")?;
        let issue = || {
            let mut authorities = String::new();
            for secret in secrets {
                authorities += &authority().self_signed(&key_pair(secret)?)?.pem();
            }
            let key = key_pair(own)?;
            let certificate = params(NODE).signed_by(&key, &Issuer::new(authority(), &key))?;
            Ok(Self { authorities, chain: certificate.pem(), key: key.serialize_pem() })
        };
        issue().map_err(|error: rcgen::Error| message!("cannot create a certificate: {error}"))
    }
}

fn key_pair(seed: &[u8; 32]) -> Result<KeyPair, rcgen::Error> {
    KeyPair::try_from([PKCS8_PREFIX, seed].concat())
}

fn authority() -> CertificateParams {
    let mut params = params("synod group");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params
}

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    // A member must not be locked out by its clock.
    params.not_before = date_time_ymd(1970, 1, 1);
    params.not_after = date_time_ymd(4000, 1, 1);
    params
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::{Connector, Stream};

    fn member(numbers: &[u8]) -> Tls {
        let secrets: Vec<_> = numbers.iter().map(|number| [*number; 32]).collect();
        Tls::group(move || secrets.clone()).unwrap()
    }

    /// The client's and the server's end, if each accepts the other as a node.
    async fn connect(client: Tls, server: &Tls) -> Option<(Stream, Stream)> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let accept =
            async { crate::accept(Some(server), listener.accept().await.unwrap().0).await };
        let connector = Connector::new(client);
        let (dialled, accepted) = tokio::join!(connector.connect(&address), accept);
        let accepted = accepted.ok().filter(|stream| stream.certificate().unwrap().is_node());
        dialled.ok().zip(accepted)
    }

    #[tokio::test]
    async fn each_side_must_accept_the_secret_of_the_other() {
        assert!(connect(member(&[1]), &member(&[1, 2])).await.is_some());
        assert!(connect(member(&[2, 1]), &member(&[1, 2])).await.is_some());
        assert!(connect(member(&[1]), &member(&[2, 1])).await.is_none());
        assert!(connect(member(&[2, 1]), &member(&[1])).await.is_none());
    }

    #[tokio::test]
    async fn a_connection_ends_when_its_secret_is_removed() {
        let secrets = Arc::new(Mutex::new(vec![[1; 32]]));
        let current = secrets.clone();
        let server = Tls::group(move || current.lock().unwrap().clone()).unwrap();
        assert!(server.refresh().is_none(), "the same secrets give the same certificates");
        let (mut dialled, mut accepted) = connect(member(&[1]), &server).await.unwrap();

        for (valid, stays) in [(vec![[2; 32], [1; 32]], true), (vec![[2; 32]], false)] {
            *secrets.lock().unwrap() = valid;
            server.refresh();
            dialled.write_all(b"x").await.unwrap();
            dialled.flush().await.unwrap();
            assert_eq!(accepted.read_u8().await.is_ok(), stays);
        }
    }
}
