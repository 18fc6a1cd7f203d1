//! Makes a link that expires: a URL with S3's signature version 4, for the download of one object.

use serde::Deserialize;
use serde_json::{Value, json};
use synod_fs_client::sharing;
use synod_fs_client::signature::{
    ALGORITHM, CanonicalRequest, Signer, UNSIGNED_PAYLOAD, canonical_query, escape_path,
};
use synod_fs_namespace::Path;
use synod_fs_namespace::objects::{Key, ObjectAnswer, ObjectQuery};
use synod_http::{Caller, Security};
use synod_io::clock;
use synod_rights::{NODE, Proof};

use super::buckets::split;
use super::{Console, Failure};

/// The longest validity that S3 allows: a week.
const MAX_VALID_S: u64 = 604_800;

#[derive(Deserialize)]
pub(super) struct Link {
    pub(super) path: Path,
    /// The header `Host` with which the download will reach the S3 port.
    host: String,
    valid_s: u64,
}

impl Console {
    /// Returns the link's path and query, and the time of its end. The caller may read the file.
    pub(super) async fn link(
        &self,
        caller: &Caller,
        security: &Security,
        link: &Link,
    ) -> Result<Value, Failure> {
        if !(1..=MAX_VALID_S).contains(&link.valid_s) {
            return Err(Failure::invalid("a link is valid for 1 second to 7 days"));
        }
        if link.host.is_empty() || !link.host.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Failure::invalid("the host of a link is a name and an optional port"));
        }
        let no_object = || Failure::invalid(format!("{} is no object in a bucket", link.path));
        let (bucket, name) = split(&self.s3.root, &link.path).ok_or_else(no_object)?;

        // The key of an escaped name, or of one in a snapshot, would lead to another file.
        let key =
            Key { bucket: self.s3.root.join(bucket).map_err(|_| no_object())?, name: name.into() };
        let found = self.client.query_objects(ObjectQuery::Get(key, false)).await?;
        let ObjectAnswer::Get(_, Some(object)) = found else { return Err(no_object()) };
        if object.opened.stat.status.id != self.client.status(&link.path).await?.id {
            return Err(no_object());
        }

        let (id, secret) = self.signing_key(caller, security).ok_or_else(|| {
            Failure::invalid("a link needs a user with a password, or a secret_key under [s3]")
        })?;
        let (user, address) = (caller.name(), caller.address());
        let (file, valid_s) = (link.path.as_str(), link.valid_s);
        tracing::warn!(target: "audit", user, %address, "requested: a link to {file:?} for {valid_s} s");

        let now = clock::now();
        let path = escape_path(&format!("/{bucket}/{name}"));
        let query = sign(link, &path, &Signer::new(&id, now), &secret);
        Ok(
            json!({ "target": format!("{path}?{query}"), "expires_ms": (now.as_secs() + link.valid_s) * 1_000 }),
        )
    }

    /// A key with no more rights than the caller. The S3 port checks them again at each download.
    fn signing_key(&self, caller: &Caller, security: &Security) -> Option<(String, String)> {
        let Some(user) = caller.name().filter(|name| *name != NODE) else {
            // Nodes, and the callers of a cluster without logins, may read every file.
            return self.s3.access_key.clone().zip(self.s3.secret_key.clone());
        };
        let rights = security.gate()?.rights();
        let rights = rights.borrow();
        let rights = rights.as_ref()?;
        let own_key = rights.standing(user, &Proof::Certificate)?.key;
        let configured = self.s3.secret_key.as_deref();
        let secret = sharing::secret(user, own_key, rights.password(user), configured)?;
        Some((format!("{}{user}", sharing::KEY_PREFIX), secret))
    }
}

/// The signed query for this escaped path.
fn sign(link: &Link, path: &str, signer: &Signer, secret: &str) -> String {
    let query = canonical_query([
        ("X-Amz-Algorithm", ALGORITHM),
        ("X-Amz-Credential", &signer.credential()),
        ("X-Amz-Date", &signer.time),
        ("X-Amz-Expires", &link.valid_s.to_string()),
        ("X-Amz-SignedHeaders", "host"),
    ]);
    let headers = &[("host", &*link.host)];
    let request =
        CanonicalRequest { method: "GET", path, query: &query, headers, payload: UNSIGNED_PAYLOAD };
    format!("{query}&X-Amz-Signature={}", signer.sign(&request, secret))
}
