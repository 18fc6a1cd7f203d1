//! The server's side of SASL DIGEST-MD5 (RFC 2831), with authentication only.

use std::collections::BTreeMap;

use md5::{Digest, Md5};

/// The realm of every ZooKeeper server.
const REALM: &str = "zk-sasl-md5";
/// Maximum size of the client's response (section 2.1.2).
const MAX_RESPONSE_BYTES: usize = 4_096;

/// A challenge that waits for its response. It is good for one attempt.
pub(crate) struct Challenge {
    nonce: String,
}

/// The hash of these parts, with colons between them.
fn hash(parts: &[&[u8]]) -> Vec<u8> {
    Md5::digest(parts.join(&b':')).to_vec()
}

/// Parses `name=value,name="value"`. `None` if a name occurs twice.
fn directives(mut text: &str) -> Option<BTreeMap<String, String>> {
    let mut all = BTreeMap::new();
    while let Some((name, rest)) = text.split_once('=') {
        let mut value = String::new();
        let mut letters = rest.chars();
        let mut is_quoted = false;
        while let Some(letter) = letters.next().filter(|letter| is_quoted || *letter != ',') {
            match letter {
                '"' => is_quoted = !is_quoted,
                '\\' if is_quoted => value.extend(letters.next()),
                _ if letter.is_ascii_whitespace() && !is_quoted => {}
                _ => value.push(letter),
            }
        }
        if all.insert(name.trim().to_ascii_lowercase(), value).is_some() {
            return None;
        }
        text = letters.as_str();
    }
    Some(all)
}

impl Challenge {
    pub(crate) fn new() -> Self {
        let mut random = [0; 20];
        synod_io::random::fill(&mut random);
        Self { nonce: hex::encode(random) }
    }

    pub(crate) fn text(&self) -> String {
        let nonce = &self.nonce;
        format!(r#"realm="{REALM}",nonce="{nonce}",qop="auth",charset=utf-8,algorithm=md5-sess"#)
    }

    /// Checks the client's response. Returns its user, and the server's proof of knowing the secret.
    pub(crate) fn verify(
        self,
        response: &[u8],
        secrets: &BTreeMap<String, String>,
    ) -> Option<(String, String)> {
        let response =
            str::from_utf8(response).ok().filter(|text| text.len() < MAX_RESPONSE_BYTES)?;
        let fields = directives(response)?;
        let field = |name: &str| fields.get(name).map(String::as_bytes);
        let user = fields.get("username")?;
        let secret = secrets.get(user)?;
        let (nonce, cnonce, count) = (self.nonce.as_bytes(), field("cnonce")?, field("nc")?);
        let uri = field("digest-uri")?;

        // The computation uses this challenge's nonce and `auth`, whatever the client repeats.
        let digest = |login: &[u8], method: &[u8]| {
            let session =
                Vec::from_iter([login, nonce, cnonce].into_iter().chain(field("authzid")));
            let (session, request) =
                (hex::encode(hash(&session)), hex::encode(hash(&[method, uri])));
            hex::encode(hash(&[
                session.as_bytes(),
                nonce,
                count,
                cnonce,
                b"auth",
                request.as_bytes(),
            ]))
        };

        // Section 2.1.2.1 asks for ISO 8859-1 where that is possible. Some clients keep UTF-8.
        let latin = |text: &str| {
            let bytes: Result<Vec<_>, _> = text.chars().map(u8::try_from).collect();
            bytes.unwrap_or_else(|_| text.into())
        };
        let realm = field("realm").unwrap_or_default();
        let logins = [
            hash(&[&latin(user), realm, &latin(secret)]),
            hash(&[user.as_bytes(), realm, secret.as_bytes()]),
        ];
        let claimed = field("response")?;
        let login =
            logins.iter().find(|login| digest(login, b"AUTHENTICATE").as_bytes() == claimed)?;
        Some((user.clone(), format!("rspauth={}", digest(login, b""))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example in section 4 of the RFC.
    const RESPONSE: &str = r#"charset=utf-8,username="chris",realm="elwood.innosoft.com",nonce="OA6MG9tEQGm2hh",nc=00000001,cnonce="OA6MHXh6VqTrRk",digest-uri="imap/elwood.innosoft.com",response=d388dad90d4bbd760a152321f2143af7,qop=auth"#;

    fn verify(nonce: &str, response: &str, secret: &str) -> Option<(String, String)> {
        let secrets = [("chris".into(), secret.into())].into();
        Challenge { nonce: nonce.into() }.verify(response.as_bytes(), &secrets)
    }

    #[test]
    fn the_example_of_the_rfc_passes_only_with_its_secret_and_nonce() {
        let proof = "rspauth=ea40f60335c427b5527b84dbabcdfffd";
        assert_eq!(
            verify("OA6MG9tEQGm2hh", RESPONSE, "secret"),
            Some(("chris".into(), proof.into()))
        );
        assert_eq!(verify("OA6MG9tEQGm2hh", RESPONSE, "guess"), None);
        assert_eq!(verify("another", RESPONSE, "secret"), None);
        assert_eq!(verify("OA6MG9tEQGm2hh", &format!("username=root,{RESPONSE}"), "secret"), None);
    }
}
