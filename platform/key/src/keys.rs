//! The keys in a key file: their text form, their rotation, and what is derived from them.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hkdf;
use synod_error::{ErrorMessage, bail};

const KEY_BYTES: usize = 32;

const HEADING: &str =
    "# The key of a synod group. Keep it secret. `synod key rotate` changes it.\n";

/// The use of a key. Traffic is sent with the active key, and accepted with every key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Role {
    /// The key for sending.
    Active,
    /// The key that becomes active in the next step of a rotation.
    Next,
    /// The key that was active before, until the last step of a rotation.
    Previous,
}

impl Role {
    fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Next => "next",
            Self::Previous => "previous",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A group key. It has no `Debug`, so that it cannot reach a log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Key([u8; KEY_BYTES]);

impl Key {
    fn random() -> Self {
        let mut bytes = [0; KEY_BYTES];
        synod_io::random::fill(&mut bytes);
        Self(bytes)
    }

    /// A secret that is independent of those for other purposes and contexts.
    pub(crate) fn derive(&self, purpose: &str, context: &[u8]) -> [u8; KEY_BYTES] {
        let salt = hkdf::Salt::new(hkdf::HKDF_SHA256, b"synod group key 1");
        // The zero byte separates the two parts, since no purpose contains one.
        let info = [purpose.as_bytes(), &[0], context];
        let mut secret = [0; KEY_BYTES];
        salt.extract(&self.0)
            .expand(&info, hkdf::HKDF_SHA256)
            .and_then(|output| output.fill(&mut secret))
            .expect("one hash value is a valid length");
        secret
    }
}

/// The contents of a key file.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Keys {
    pub(crate) active: Key,
    /// The next or the previous key, during a rotation.
    other: Option<(Role, Key)>,
}

impl Keys {
    pub(crate) fn random() -> Self {
        Self { active: Key::random(), other: None }
    }

    /// All keys, the active one first.
    pub(crate) fn all(&self) -> impl Iterator<Item = (Role, Key)> {
        std::iter::once((Role::Active, self.active)).chain(self.other)
    }

    /// The next step of a rotation. Each step can exchange traffic with the step before it.
    pub(crate) fn rotated(&self) -> Self {
        match self.other {
            None => Self { active: self.active, other: Some((Role::Next, Key::random())) },
            Some((Role::Next, next)) => {
                Self { active: next, other: Some((Role::Previous, self.active)) }
            }
            Some((Role::Previous | Role::Active, _)) => Self { active: self.active, other: None },
        }
    }

    pub(crate) fn to_text(&self) -> String {
        let lines = self.all().map(|(role, key)| format!("{role} {}\n", STANDARD.encode(key.0)));
        std::iter::once(HEADING.to_owned()).chain(lines).collect()
    }

    /// Parses a key file. The error never quotes the file, because a damaged key is still a secret.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, ErrorMessage> {
        let text = str::from_utf8(bytes).map_err(|_| "it is not UTF-8 text")?;
        let mut active = None;
        let mut other = None;
        for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').split('\n')) {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (role, key) = parse_line(line).map_err(|fault| format!("line {number} {fault}"))?;
            let is_repeated = match role {
                Role::Active => active.replace(key).is_some(),
                Role::Next | Role::Previous => other.replace((role, key)).is_some(),
            };
            if is_repeated {
                bail!(
                    "line {number} is one key too many: one is active, and one more may be next or previous"
                );
            }
        }
        Ok(Self { active: active.ok_or("it has no active key")?, other })
    }
}

fn parse_line(line: &str) -> Result<(Role, Key), &'static str> {
    // A bare key is what `openssl rand -base64 32` and secret managers produce.
    let (name, key) = line.split_once(char::is_whitespace).unwrap_or((Role::Active.name(), line));
    let role = [Role::Active, Role::Next, Role::Previous]
        .into_iter()
        .find(|role| role.name().eq_ignore_ascii_case(name))
        .ok_or("does not begin with `active`, `next` or `previous`")?;
    let bytes = STANDARD.decode(key.trim()).ok().and_then(|bytes| bytes.try_into().ok());
    Ok((role, Key(bytes.ok_or("is not a key of 32 bytes in base64")?)))
}
