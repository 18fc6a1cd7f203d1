//! The question to an agent, and its answer, on a new TCP connection.
//!
//! | message | bytes |
//! |---|---|
//! | question | the task's port (2), the fixed port or zero (2), a nonce (16) |
//! | answer | a salt (16), and HMAC-SHA256 of the question and the salt (32) |
//!
//! The agent signs with the key of the claim that is true, or with a random key if none is. Without
//! that key, all answers look random, and none can be forged. The port therefore needs neither a
//! login nor a certificate, which an agent that is no node may lack.

use std::io;
use std::net::SocketAddr;

use ring::hmac::{self, HMAC_SHA256};
use synod_codec::to_vec;
use synod_io::random;
use synod_tasks_core::routes::{Key, PortBinding, Target};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::TIMEOUT;

type Question = [u8; 20];
type Answer = [u8; 48];
const SALT_BYTES: usize = 16;

fn derive(secret: &str, claim: &PortBinding) -> [u8; 32] {
    let bytes = to_vec(claim);
    let tag = hmac::sign(&hmac::Key::new(HMAC_SHA256, secret.as_bytes()), &bytes);
    tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

fn key_of(target: &Target) -> [u8; 32] {
    match &target.key {
        Key::Agent(secret) => derive(secret, &target.claim),
        Key::Claim(key) => *key,
    }
}

/// The target for a user, who may ask about its claim and about no other.
pub fn narrow_key(target: Target) -> Target {
    Target { key: Key::Claim(key_of(&target)), ..target }
}

/// Answers the question on a connection. `claim` gives the true claim about a port and a fixed port.
pub async fn answer(
    mut stream: TcpStream,
    secret: &str,
    claim: impl FnOnce(u16, Option<u16>) -> Option<PortBinding>,
) -> io::Result<()> {
    let mut question = Question::default();
    timeout(TIMEOUT, stream.read_exact(&mut question)).await??;
    let port = u16::from_be_bytes([question[0], question[1]]);
    let fixed_port = u16::from_be_bytes([question[2], question[3]]);

    let mut key = [0; 32];
    match claim(port, (fixed_port != 0).then_some(fixed_port)) {
        Some(claim) => key = derive(secret, &claim),
        None => random::fill(&mut key),
    }

    // Without the salt, a repeated question would show whether the port has changed its app.
    let mut salt = [0; SALT_BYTES];
    random::fill(&mut salt);
    let tag = hmac::sign(&hmac::Key::new(HMAC_SHA256, &key), &[&question[..], &salt].concat());
    stream.write_all(&[&salt, tag.as_ref()].concat()).await
}

/// Whether the agent confirms the target's claim.
pub(super) async fn ask(agent: SocketAddr, target: &Target) -> io::Result<bool> {
    let mut question = Question::default();
    question[..2].copy_from_slice(&target.claim.port.to_be_bytes());
    question[2..4].copy_from_slice(&target.claim.fixed_port.unwrap_or(0).to_be_bytes());
    random::fill(&mut question[4..]);

    let mut answer: Answer = [0; _];
    let exchange = async {
        let mut stream = TcpStream::connect(agent).await?;
        stream.write_all(&question).await?;
        stream.read_exact(&mut answer).await
    };
    timeout(TIMEOUT, exchange).await??;

    let (salt, tag) = answer.split_at(SALT_BYTES);
    let key = hmac::Key::new(HMAC_SHA256, &key_of(target));
    Ok(hmac::verify(&key, &[&question[..], salt].concat(), tag).is_ok())
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn a_narrowed_key_has_the_name_that_released_commands_read() {
        let target = narrow_key(Target::unconfirmed("".into(), 80));
        assert!(serde_json::to_value(target).unwrap()["key"]["Claim"].is_array());
    }

    #[tokio::test]
    async fn only_the_key_of_the_true_claim_reads_an_answer() {
        let target = |app: &str, secret: &str| {
            let mut target = Target::unconfirmed("".into(), 80);
            target.claim.app = app.into();
            Target { key: Key::Agent(secret.into()), ..target }
        };
        let shop = target("shop", "secret");
        let key_of_another_app = narrow_key(target("blog", "secret")).key;

        let agent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (asked, expected) in [
            (shop.clone(), true),
            (narrow_key(shop.clone()), true),
            (target("blog", "secret"), false),
            (target("shop", "guess"), false),
            (Target { key: key_of_another_app, ..shop.clone() }, false),
        ] {
            let answering = async {
                answer(agent.accept().await?.0, "secret", |_, _| Some(shop.claim.clone())).await
            };
            let asking = ask(agent.local_addr().unwrap(), &asked);
            assert_eq!(tokio::try_join!(asking, answering).unwrap().0, expected, "{asked:?}");
        }
    }
}
