//! Access keys, and the permissions of their users. These are the file system's: an object has the
//! path of its bucket followed by its key. [`Grants`] decides on the requests of all others.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use async_trait::async_trait;
use hyper::header::AUTHORIZATION;
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{S3Auth, SecretKey};
use s3s::path::S3Path;
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};
use synod_fs_client::objects::Key;
use synod_fs_client::objects::public::{Action, Grants};
use synod_fs_client::{Path, sharing};
use synod_http::callers::Login;
use synod_http::{Caller, Origin, Security, Unidentified};
use synod_rights::{Kind, Names, Proof};

use crate::api::{Gateway, OPERATIONS};
use crate::meter::Meter;
use crate::screen;

/// The operations whose handlers ask [`Grants`] themselves, because they read the bucket anyway.
const PUBLIC_READS: &[&str] = &[
    "GetObject",
    "HeadObject",
    "HeadBucket",
    "GetBucketLocation",
    "ListObjects",
    "ListObjectsV2",
    "ListMultipartUploads",
];

/// The action under which a bucket can open an operation that otherwise needs the right to write.
fn public_write(operation: &str) -> Option<Action> {
    match operation {
        "PutObject"
        | "PostObject"
        | "CopyObject"
        | "CreateMultipartUpload"
        | "UploadPart"
        | "UploadPartCopy"
        | "CompleteMultipartUpload" => Some(Action::Put),
        "DeleteObject" | "DeleteObjects" => Some(Action::Delete),
        "AbortMultipartUpload" => Some(Action::Abort),
        "ListParts" => Some(Action::ListParts),
        _ => None,
    }
}

/// The operations that a URL with signature version 2 may ask for. That version does not cover all
/// parameters, and so not every choice of an operation.
const IN_OLD_URLS: &[&str] = &[
    "GetObject",
    "HeadObject",
    "HeadBucket",
    "GetBucketLocation",
    "ListObjects",
    "ListObjectsV2",
    "PutObject",
    "PostObject",
    "DeleteObject",
    "CreateMultipartUpload",
    "UploadPart",
    "CompleteMultipartUpload",
    "AbortMultipartUpload",
];

/// The facts about a request that the HTTP server knows.
pub(crate) struct Arrival {
    pub(crate) origin: Origin,
    pub(crate) meter: Meter,
    /// Empty unless the request is a form.
    pub(crate) form: crate::forms::Fields,
    pub(crate) exchange: crate::exchange::Exchange,
    pub(crate) is_identified: AtomicBool,
    /// Whether the library has parsed the request, and has called its handler.
    pub(crate) is_parsed: AtomicBool,
}

#[derive(Clone)]
pub(crate) enum Requester {
    Anonymous,
    Guest(Box<Guest>),
    /// The holder of the key in the node's file, who may do everything to all buckets.
    Configured,
    User(Caller),
}

/// A requester without the right to write, in a bucket that grants the request's action to anyone
/// for at least some keys.
#[derive(Clone)]
pub(crate) struct Guest {
    own: Requester,
    bucket: Path,
    grants: Grants,
    action: Action,
}

/// The name in a permission that covers a key, or all keys with a prefix.
fn name_of(bucket: &Path, rest: &str) -> String {
    format!("{}/{rest}", bucket.as_str().trim_end_matches('/'))
}

impl Requester {
    /// The owner of the files that the requester makes.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::User(caller) => caller.name().unwrap_or_default().into(),
            Self::Configured => "synod".into(),
            Self::Anonymous => "anonymous".into(),
            Self::Guest(guest) => guest.own.name(),
        }
    }

    /// Whether the requester has a right to all keys with this prefix.
    pub(crate) fn has(&self, kind: Kind, bucket: &Path, prefix: &str) -> bool {
        match self {
            Self::Anonymous => false,
            Self::Guest(guest) => guest.own.has(kind, bucket, prefix),
            Self::Configured => true,
            Self::User(caller) => {
                caller.has(kind.on("fs", Names::One(name_of(bucket, prefix).as_bytes())))
            }
        }
    }

    /// Like `has`, with the current rights. A denial leaves a line in the audit log.
    pub(crate) fn may(&mut self, kind: Kind, bucket: &Path, prefix: &str) -> S3Result {
        let caller = match self {
            Self::User(caller) => caller,
            Self::Guest(guest) => return guest.own.may(kind, bucket, prefix),
            other => {
                return other.has(kind, bucket, prefix).then_some(()).ok_or_else(needs_signature);
            }
        };
        caller.refresh();
        let allowed = caller.may(kind.on("fs", Names::One(name_of(bucket, prefix).as_bytes())));
        allowed.map_err(|denial| s3_error!(AccessDenied, "{denial}"))
    }

    /// Like `may`, for one object. A guest may write if the bucket grants its action on this key.
    pub(crate) fn may_use(&mut self, kind: Kind, key: &Key) -> S3Result {
        if let (Self::Guest(guest), Kind::Write) = (&self, kind)
            && guest.is_granted(guest.action, key)
        {
            return Ok(());
        }
        self.may(kind, &key.bucket, &format!("{}/", key.name))
    }

    /// Checks the right to change an object's ACL, which can show the object to others.
    pub(crate) fn may_publish(&mut self, key: &Key) -> S3Result {
        if matches!(self, Self::Guest(guest) if guest.is_granted(Action::Publish, key)) {
            return Ok(());
        }
        let name = format!("{}/", key.name);
        [Kind::Write, Kind::Read]
            .into_iter()
            .try_for_each(|kind| self.may(kind, &key.bucket, &name))
    }

    /// Checks the right to change a bucket's settings, which can show its objects to others.
    pub(crate) fn may_configure(&mut self, bucket: &Path) -> S3Result {
        [Kind::Write, Kind::Read].into_iter().try_for_each(|kind| self.may(kind, bucket, ""))
    }

    /// Whether the requester has any right in a bucket, and so may know of it.
    pub(crate) fn knows(&self, bucket: &Path) -> bool {
        let caller = match self {
            Self::Anonymous => return false,
            Self::Guest(guest) => return guest.bucket == *bucket,
            Self::Configured => return true,
            Self::User(caller) => caller,
        };
        let name = name_of(bucket, "");
        caller.permissions().iter().any(|right| {
            ["fs", "*"].contains(&right.service.as_str())
                && right.kind != Kind::Watch
                && (name.starts_with(&right.prefix) || right.prefix.starts_with(&name))
        })
    }
}

impl Guest {
    fn is_granted(&self, action: Action, key: &Key) -> bool {
        self.bucket == key.bucket && self.grants.decide(action, &key.name, None).is_some()
    }
}

impl Gateway {
    /// The rights that a bucket grants to anyone. A missing bucket grants nothing, and so looks private.
    pub(crate) async fn grants(&self, bucket: &Path) -> S3Result<Grants> {
        let attributes = match self.bucket_attributes(bucket).await {
            Err(error) if *error.code() == S3ErrorCode::NoSuchBucket => Default::default(),
            attributes => attributes?,
        };
        Ok(Grants::of(bucket, &attributes))
    }

    /// Checks the current right to write an object. It may have ended during a long upload.
    pub(crate) async fn may_still_write(&self, requester: &mut Requester, key: &Key) -> S3Result {
        if let Requester::Guest(guest) = requester {
            guest.grants = self.grants(&guest.bucket).await?;
        }
        requester.may_use(Kind::Write, key)
    }
}

fn needs_signature() -> S3Error {
    s3_error!(AccessDenied, "Access Denied: this needs the signature of an access key")
}

fn unknown_key() -> S3Error {
    s3_error!(InvalidAccessKeyId, "the access key is unknown, revoked or expired")
}

#[derive(Clone)]
pub(crate) struct Keys {
    pub(crate) gateway: Gateway,
    pub(crate) security: Arc<Security>,
}

impl Keys {
    fn is_configured(&self, id: &str) -> bool {
        self.gateway.settings.access_key.as_deref() == Some(id)
    }

    /// Adds to a requester's own rights the `action`, if the bucket grants it to anyone.
    async fn as_guest(&self, own: Requester, action: Action, path: &S3Path) -> S3Result<Requester> {
        let bucket = self.gateway.bucket(path.get_bucket_name().unwrap_or_default())?;
        // Most writers have a right, and must not pay for a query. The key of a form is not known yet.
        let name = path.get_object_key().map(|key| format!("{key}/")).unwrap_or_default();
        if own.has(Kind::Write, &bucket, &name) {
            return Ok(own);
        }

        let grants = self.gateway.grants(&bucket).await?;
        match own {
            own if grants.patterns().values().any(|actions| actions.contains(&action)) => {
                Ok(Requester::Guest(Guest { own, bucket, grants, action }.into()))
            }
            Requester::Anonymous => Err(needs_signature()),
            own => Ok(own),
        }
    }

    /// The name of the user who has this key, the key's secret, and the proof that it stands for.
    fn find(&self, id: &str) -> S3Result<(String, String, Proof)> {
        let rights = self.security.gate().ok_or_else(unknown_key)?.rights();
        let rights = rights.borrow();
        let rights = rights
            .as_ref()
            .ok_or_else(|| s3_error!(ServiceUnavailable, "{}", Unidentified::NotYet))?;
        if let Some(user) = id.strip_prefix(sharing::KEY_PREFIX) {
            let own_key = rights.standing(user, &Proof::Certificate).ok_or_else(unknown_key)?.key;
            let configured = self.gateway.settings.secret_key.as_deref();
            let secret = sharing::secret(user, own_key, rights.password(user), configured);
            // Like a certificate, this key is valid for as long as its user exists.
            return Ok((user.into(), secret.ok_or_else(unknown_key)?, Proof::Certificate));
        }
        let (user, key) = rights.access_key(id).ok_or_else(unknown_key)?;
        Ok((user.into(), key.secret(), Proof::Token(key.digest())))
    }
}

#[async_trait]
impl S3Auth for Keys {
    async fn get_secret_key(&self, id: &str) -> S3Result<SecretKey> {
        match self.gateway.settings.secret_key.as_deref().filter(|_| self.is_configured(id)) {
            Some(secret) => Ok(secret.into()),
            None => Ok(self.find(id)?.1.into()),
        }
    }
}

#[async_trait]
impl S3Access for Keys {
    /// Runs after the signature is verified, and before the body is read.
    async fn check(&self, context: &mut S3AccessContext<'_>) -> S3Result {
        let arrival = context.extensions_mut().get::<Arc<Arrival>>().cloned();
        let arrival = arrival.expect("the server has added this to the request");
        // Without TLS and a key, even a public bucket is only for the callers that the node admits.
        if context.credentials().is_none() && !arrival.origin.is_secure() {
            let admitted = self.security.plain_access().admit(|| arrival.origin.source());
            admitted.map_err(|stranger| {
                s3_error!(
                    AccessDenied,
                    "Access Denied: no access key was used, and {}",
                    stranger.reason()
                )
            })?;
        }

        let operation = context.s3_op().name();
        let write = public_write(operation);
        let mut requester = match context.credentials().map(|credentials| &credentials.access_key) {
            None if PUBLIC_READS.contains(&operation) || write.is_some() => Requester::Anonymous,
            None => return Err(needs_signature()),
            Some(id) if self.is_configured(id) => Requester::Configured,
            Some(id) if id.starts_with(sharing::KEY_PREFIX) && operation != "GetObject" => {
                return Err(s3_error!(
                    AccessDenied,
                    "a link from the console is only for downloads"
                ));
            }
            Some(id) => {
                let (user, _, proof) = self.find(id)?;
                let caller = self.security.logged_in(&arrival.origin, &user, proof);
                Requester::User(caller.ok_or_else(unknown_key)?)
            }
        };
        match requester {
            Requester::Anonymous => arrival.origin.report(Login::Exempt("public".into())),
            Requester::Configured => {
                arrival.origin.report(Login::Exempt("key pair of [s3]".into()));
            }
            _ => {}
        }
        arrival.is_identified.store(!matches!(requester, Requester::Anonymous), Relaxed);
        if let Some(action) = write {
            requester = self.as_guest(requester, action, context.s3_path()).await?;
        }

        if operation != "PostObject"
            && !OPERATIONS.iter().any(|input| input.strip_suffix("Input") == Some(operation))
        {
            return Err(screen::refuse_operation(operation));
        }
        let is_old_url = screen::parameters(context.uri().query().unwrap_or_default())
            .any(|(name, _)| name == "Signature");
        if is_old_url && !IN_OLD_URLS.contains(&operation) {
            return Err(screen::unsupported(&format!("{operation} with signature version 2")));
        }
        // Only a signature in the header has the library remove the framing of such a body.
        let payload = context.headers().get("x-amz-content-sha256");
        if !context.headers().contains_key(AUTHORIZATION)
            && payload.is_some_and(|kind| kind.as_bytes().starts_with(b"STREAMING"))
        {
            return Err(screen::unsupported("aws-chunked without a signature in the header"));
        }
        // The library would drop the range, and the whole object would be copied.
        if operation == "CopyObject" && context.headers().contains_key("x-amz-copy-source-range") {
            return Err(s3_error!(InvalidArgument, "x-amz-copy-source-range is only for a part"));
        }
        context.extensions_mut().insert(requester);
        Ok(())
    }
}
