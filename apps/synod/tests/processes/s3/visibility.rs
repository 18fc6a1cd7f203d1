//! Random calls to a real node. After each, an object must be readable without a login exactly if a
//! call has asked for that: on the object or on its prefix. A bucket's ACL allows only listing.

use std::collections::BTreeMap;

use synod_engine::Random;
use synod_error::{ErrorMessage, bail, message};

use super::access::{form, policy};
use super::{S3, elements, start};

const BUCKETS: [&str; 2] = ["one", "two"];
const KEYS: [&str; 3] = ["a", "pub/b", "public"];
const PREFIXES: [&str; 3] = ["", "pub/", "pub"];
const ACLS: [Acl; 5] = [None, None, Some("private"), Some("private"), Some("public-read")];
const STEPS: usize = 150;

type Acl = Option<&'static str>;

/// The access that the calls so far have asked for in one bucket.
#[derive(Default)]
struct Asked {
    is_public: bool,
    prefix: Option<&'static str>,
    objects: BTreeMap<&'static str, Acl>,
}

/// A side effect that the test adds behind the checker's back.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Bug {
    CreateSetsAcl,
    CopyPublishes,
}

struct Run {
    s3: S3,
    random: Random,
    bug: Option<Bug>,
    buckets: BTreeMap<&'static str, Asked>,
    /// The calls so far, for the message of a failure.
    history: Vec<String>,
}

impl Run {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.below(choices.len() as u64) as usize]
    }

    async fn send(&mut self, request: &str, acl: Acl, more: &[(&str, &str)]) -> super::Response {
        let mut headers = more.to_vec();
        headers.extend(acl.map(|acl| ("x-amz-acl", acl)));
        let response = self.s3.send(request, &headers).await;
        self.history.push(format!("{request:.200} {headers:?}: {}", response.status));
        assert!(matches!(response.status, 200 | 204 | 404 | 409), "{request}: {response:?}");
        response
    }

    /// Makes one random call, and returns the bucket that it went to.
    async fn step(&mut self) -> &'static str {
        let bucket = self.pick(&BUCKETS);
        let acl = self.pick(&ACLS);
        if !self.buckets.contains_key(bucket) || self.random.below(3) == 0 {
            self.change_bucket(bucket, acl).await;
        } else {
            let key = self.pick(&KEYS);
            self.change_object(bucket, key, acl).await;
        }
        bucket
    }

    async fn change_bucket(&mut self, bucket: &'static str, acl: Acl) {
        let is_public = acl == Some("public-read");
        let Some(mut asked) = self.buckets.remove(bucket) else {
            self.send(&format!("PUT /{bucket}"), acl, &[]).await;
            self.buckets.insert(bucket, Asked { is_public, ..Asked::default() });
            return;
        };
        match self.random.below(12) {
            0..3 => {
                let query =
                    if self.bug == Some(Bug::CreateSetsAcl) && is_public { "?acl=" } else { "" };
                self.send(&format!("PUT /{bucket}{query}"), acl, &[]).await;
            }
            3..6 => {
                asked.is_public = !asked.is_public;
                let acl = if asked.is_public { "public-read" } else { "private" };
                self.send(&format!("PUT /{bucket}?acl="), Some(acl), &[]).await;
            }
            6..8 => {
                let prefix = self.pick(&PREFIXES);
                let policy = policy("s3:GetObject", &format!("{bucket}/{prefix}*"));
                self.send(&format!("PUT /{bucket}?policy= {policy}"), None, &[]).await;
                asked.prefix = Some(prefix);
            }
            8..11 => {
                self.send(&format!("DELETE /{bucket}?policy="), None, &[]).await;
                asked.prefix = None;
            }
            _ => {
                for key in asked.objects.keys() {
                    self.send(&format!("DELETE /{bucket}/{key}"), None, &[]).await;
                }
                self.send(&format!("DELETE /{bucket}"), None, &[]).await;
                return;
            }
        }
        self.buckets.insert(bucket, asked);
    }

    async fn change_object(&mut self, bucket: &'static str, key: &'static str, acl: Acl) {
        let target = format!("/{bucket}/{key}");
        let old = self.buckets[bucket].objects.get(key).copied();
        // An object that was made private stays so until a call gives it another ACL.
        let kept = |old: Option<Acl>| old.flatten().filter(|acl| *acl == "private");
        let mut new = Some(acl.or(kept(old)));
        match self.random.below(12) {
            0 => drop(self.send(&format!("PUT {target} x"), acl, &[]).await),
            1 => {
                let mut fields = vec![("key", key)];
                fields.extend(acl.map(|acl| ("acl", acl)));
                self.history.push(format!("form to {bucket}: {fields:?}"));
                assert_eq!(form(&self.s3, bucket, &fields).await.status, 204);
            }
            2 => self.upload(&target, acl, &[]).await,
            3..7 => {
                // Half of the copies only change the metadata.
                let mut sources = vec![(bucket, key)];
                for (from, asked) in &self.buckets {
                    sources.extend(asked.objects.keys().map(|name| (*from, *name)));
                }
                let other = self.pick(&sources);
                let (from, name) =
                    if old.is_some() { self.pick(&[(bucket, key), other]) } else { other };
                let source = self.buckets[from].objects.get(name).copied();
                new = source.map(|_| acl.or(kept(source)).or(kept(old))).or(old);

                let publishes = self.bug == Some(Bug::CopyPublishes) && kept(source).is_some();
                let headers = [
                    ("x-amz-copy-source", &*format!("/{from}/{name}")),
                    ("x-amz-metadata-directive", "REPLACE"),
                ];
                let acl = acl.or(publishes.then_some("public-read"));
                if source.is_some() && self.random.below(2) == 0 {
                    self.upload(&target, acl, &headers[..1]).await;
                } else {
                    self.send(&format!("PUT {target}"), acl, &headers).await;
                }
            }
            7 => {
                let acl = acl.or(Some("private"));
                self.send(&format!("PUT {target}?acl="), acl, &[]).await;
                new = old.map(|_| acl);
            }
            8 => {
                let tags =
                    "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>";
                self.send(&format!("PUT {target}?tagging= {tags}"), acl, &[]).await;
                new = old;
            }
            // `s3cmd modify` writes back the reported ACL, which must not keep the policy's access.
            9 | 10 if old.is_some() => {
                let reported = self.s3.done(&format!("GET {target}?acl=")).await.body;
                self.send(&format!("PUT {target}?acl= {reported}"), None, &[]).await;
                new = old.map(|own| own.or(Some("private")));
            }
            _ => {
                self.send(&format!("DELETE {target}"), None, &[]).await;
                new = None;
            }
        }
        let objects = &mut self.buckets.get_mut(bucket).unwrap().objects;
        objects.remove(key);
        objects.extend(new.map(|acl| (key, acl)));
    }

    /// Stores an object in one part, which is a copy if there is a header with a `source`.
    async fn upload(&mut self, target: &str, acl: Acl, source: &[(&str, &str)]) {
        let begun = self.send(&format!("POST {target}?uploads="), acl, &[]).await;
        let id = elements(&begun.body, "UploadId")[0];
        let body = if source.is_empty() { "x" } else { "" };
        let request = format!("PUT {target}?partNumber=1&uploadId={id} {body}");
        let part = self.send(&request, None, source).await;
        let etag = elements(&part.body, "ETag").pop().unwrap_or(part.header("etag"));
        let parts = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
        let request = format!(
            "POST {target}?uploadId={id} <CompleteMultipartUpload>{parts}</CompleteMultipartUpload>"
        );
        self.send(&request, None, &[]).await;
    }

    /// Compares the answers to anonymous requests, and the reported ACLs, with the calls so far.
    async fn check(&self, bucket: &str) -> Result<(), ErrorMessage> {
        let Some(asked) = self.buckets.get(bucket) else { return Ok(()) };
        let mut expected = vec![(format!("/{bucket}"), asked.is_public)];
        expected.extend(asked.objects.iter().map(|(key, acl)| {
            let by_acl = *acl == Some("public-read");
            let by_policy = asked.prefix.is_some_and(|prefix| key.starts_with(prefix));
            (format!("/{bucket}/{key}"), by_acl || by_policy)
        }));

        let anyone = S3 { keys: None, ..self.s3.clone() };
        for (target, is_asked) in expected {
            let status = anyone.send(&format!("GET {target}"), &[]).await.status;
            let is_reported =
                self.s3.done(&format!("GET {target}?acl=")).await.body.contains("AllUsers");
            if (status, is_reported) != (if is_asked { 200 } else { 403 }, is_asked) {
                bail!(
                    "{target}: asked to be public: {is_asked}, anonymous read: {status}, reported as public: {is_reported}"
                );
            }
        }
        Ok(())
    }
}

/// Runs one seed, and removes its buckets. The error is the violation, after the calls that led to it.
async fn run(s3: &S3, seed: u64, bug: Option<Bug>) -> Result<(), ErrorMessage> {
    let mut run = Run {
        s3: s3.clone(),
        random: Random::new(seed),
        bug,
        buckets: BTreeMap::new(),
        history: Vec::new(),
    };
    let mut verdict = Ok(());
    for _ in 0..STEPS {
        let bucket = run.step().await;
        verdict = run.check(bucket).await;
        if verdict.is_err() {
            break;
        }
    }
    for (bucket, asked) in &run.buckets {
        for key in asked.objects.keys() {
            s3.done(&format!("DELETE /{bucket}/{key}")).await;
        }
        s3.done(&format!("DELETE /{bucket}")).await;
    }
    verdict.map_err(|why| message!("seed {seed}:\n{}\n{why}", run.history.join("\n")))
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn only_a_call_that_asks_for_it_makes_an_object_public() {
    let (_cluster, s3) = start(1, "").await;
    // One seed does not reach every case, so only the long run injects the bugs.
    let (seeds, mut uncaught) = match std::env::var_os("SYNOD_TEST_ALL_SEEDS") {
        Some(_) => (30, vec![Bug::CreateSetsAcl, Bug::CopyPublishes]),
        None => (1, Vec::new()),
    };
    for seed in 0..seeds {
        run(&s3, seed, None).await.unwrap_or_else(|why| panic!("{why}"));
        for bug in std::mem::take(&mut uncaught) {
            match run(&s3, seed, Some(bug)).await {
                Ok(()) => uncaught.push(bug),
                Err(why) => {
                    assert!(
                        why.to_string().contains("public: false, anonymous read: 200"),
                        "{why}"
                    );
                }
            }
        }
    }
    assert_eq!(uncaught, []);
}
