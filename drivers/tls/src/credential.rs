//! A password or a token, as HTTP writes it (RFC 7617, RFC 6750). Protocols that have no headers send the same
//! text before their first message.

use std::{fmt, io};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio::io::{AsyncRead, AsyncReadExt};

/// A client's alternative to a certificate.
#[derive(Clone, PartialEq, Eq)]
pub enum Credential {
    /// A user, and the password.
    Password(String, String),
    Token(String),
}

impl Credential {
    /// The prefix of a credential on a connection. Read as a frame length, it exceeds every limit.
    pub const MARK: [u8; 4] = *b"AUTH";

    pub fn password(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self::Password(user.into(), password.into())
    }

    /// A password from a file or a variable, without the byte order mark and line end that editors add.
    pub fn trimmed(password: &str) -> &str {
        password.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n'])
    }

    /// The value of the header `Authorization`.
    pub fn to_header(&self) -> String {
        match self {
            Self::Password(user, password) => {
                format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
            }
            Self::Token(token) => format!("Bearer {}", token.escape_default()),
        }
    }

    pub fn from_header(value: &[u8]) -> Option<Self> {
        let (scheme, rest) = str::from_utf8(value).ok()?.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Self::Token(rest.trim().into()));
        }
        let both =
            STANDARD.decode(rest.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        let (user, password) = str::from_utf8(&both).ok()?.split_once(':')?;
        Some(Self::password(user, password))
    }

    /// Appends the [mark](Self::MARK), a length of 16 bits, and the value of the header.
    pub fn write(&self, out: &mut Vec<u8>) {
        let header = self.to_header();
        // A longer header is no valid credential, so truncating it is harmless.
        let length = u16::try_from(header.len()).unwrap_or(u16::MAX);
        out.extend_from_slice(&Self::MARK);
        out.extend_from_slice(&length.to_le_bytes());
        out.extend_from_slice(&header.as_bytes()[..length.into()]);
    }

    /// Reads what follows the mark: the value of the header.
    pub async fn read_header(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
        let mut header = vec![0; stream.read_u16_le().await?.into()];
        stream.read_exact(&mut header).await?;
        Ok(header)
    }
}

/// Secrets stay out of logs.
impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Password(user, _) => write!(f, "the password of {user:?}"),
            Self::Token(_) => f.write_str("a token"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_those_of_the_rfcs() {
        let aladdin = Credential::password("Aladdin", "open sesame");
        assert_eq!(aladdin.to_header(), "Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==");
        for credential in [aladdin, Credential::password("a", "b:ä"), Credential::Token("t".into())]
        {
            assert_eq!(
                Credential::from_header(credential.to_header().as_bytes()),
                Some(credential)
            );
        }
        for bad in ["", "Basic", "Basic !", "Basic YQ==", "Digest YTpi"] {
            assert_eq!(Credential::from_header(bad.as_bytes()), None, "{bad}");
        }
        assert!(!Credential::Token("a\r\nb: c".into()).to_header().contains('\n'));
    }
}
