//! The format of a sealed datagram.
//!
//! ```text
//!  0      1         12        16
//!  ├──────┼─────────┼─────────┼──────────────┼─────┤
//!  │ kind │ session │ counter │ ciphertext   │ tag │   little endian
//!  └──────┴─────────┴─────────┴──────────────┴─────┘
//!     u8   11 bytes     u32                   16 bytes
//! ```

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};

use crate::keys::Key;

const HEADER_BYTES: usize = 16;
const TAG_BYTES: usize = 16;

/// The bytes that sealing adds to a datagram.
pub const OVERHEAD_BYTES: usize = HEADER_BYTES + TAG_BYTES;

pub(crate) type SessionId = [u8; 11];

/// The random number in a challenge.
pub(crate) type Token = [u8; 16];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// A datagram of the protocol on top.
    Data = 0xf1,
    /// Asks whether a session is live: its id, a token, and the receiver's age in milliseconds (u32).
    Challenge = 0xf3,
    /// Sent in the challenged session: the token, and the first counter to accept (u32).
    Answer = 0xf5,
    /// The sender's wall clock in microseconds (u64).
    Beacon = 0xf7,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Header {
    pub(crate) kind: Kind,
    pub(crate) session: SessionId,
    pub(crate) counter: u32,
}

impl Header {
    /// The header of a datagram that has the form of a sealed one. It is not yet authenticated.
    pub(crate) fn read(datagram: &[u8]) -> Option<Self> {
        let (&first, rest) = datagram.split_first().filter(|_| datagram.len() >= OVERHEAD_BYTES)?;
        let kinds = [Kind::Data, Kind::Challenge, Kind::Answer, Kind::Beacon];
        let kind = kinds.into_iter().find(|kind| *kind as u8 == first)?;
        let (&session, rest) = rest.split_first_chunk()?;
        Some(Self { kind, session, counter: u32::from_le_bytes(*rest.first_chunk()?) })
    }

    /// A key serves one session, so the counter alone makes the nonce unique.
    fn nonce(&self) -> Nonce {
        let mut nonce = [0; 12];
        nonce[..4].copy_from_slice(&self.counter.to_le_bytes());
        Nonce::assume_unique_for_key(nonce)
    }
}

/// The key of one session.
pub(crate) struct Cipher(LessSafeKey);

impl Cipher {
    pub(crate) fn new(key: &Key, protocol: &str, session: &SessionId) -> Self {
        let key = UnboundKey::new(&AES_256_GCM, &key.derive(protocol, session));
        Self(LessSafeKey::new(key.expect("a derived key has 256 bits")))
    }

    /// Appends a sealed datagram to `out`.
    pub(crate) fn seal(&self, header: Header, plain: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        out.reserve(plain.len() + OVERHEAD_BYTES);
        out.push(header.kind as u8);
        out.extend_from_slice(&header.session);
        out.extend_from_slice(&header.counter.to_le_bytes());
        out.extend_from_slice(plain);

        let (head, body) = out[start..].split_at_mut(HEADER_BYTES);
        let tag = self.0.seal_in_place_separate_tag(header.nonce(), Aad::from(&*head), body);
        out.extend_from_slice(tag.expect("a datagram is far below the limit of GCM").as_ref());
    }

    /// Replaces the contents of `plain` with those of `datagram`. Returns whether it is authentic.
    pub(crate) fn open(&self, header: Header, datagram: &[u8], plain: &mut Vec<u8>) -> bool {
        let (head, body) = datagram.split_at(HEADER_BYTES);
        plain.clear();
        plain.extend_from_slice(body);
        let is_authentic = self.0.open_in_place(header.nonce(), Aad::from(head), plain).is_ok();
        plain.truncate(body.len() - TAG_BYTES);
        is_authentic
    }
}
