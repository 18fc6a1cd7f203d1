//! Each front end writes a file into a bucket. `services/fs/DESIGN.md` has the table of results.

use std::process::Command;

use ring::hmac;
use synod_error::ErrorMessage;
use synod_fs_client::inode::{Kind, Make, Op, Owner, Time};
use synod_fs_client::objects::{ACL, Key, Object, ObjectAnswer, ObjectQuery};
use synod_fs_client::{Client, Options, Path};
use synod_io::clock::now_ms;

use super::{Response, S3, elements, start};
use crate::cluster::{Cluster, run, until};
use crate::fs::mount::{Mount, runs_here};
use crate::fs::webhdfs;

/// The time of modification of every source: two months after 1970.
const OLD_S: i64 = 5_000_000;
const CONTENTS: &str = "word 1\n";

pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) s3: S3,
    client: Client,
}

fn path(text: &str) -> Path {
    text.parse().unwrap()
}

impl Site {
    pub(super) async fn start(settings: &str) -> Self {
        let (cluster, s3) = start(1, settings).await;
        let client = Client::new(&cluster.https, Options::default());
        Self { cluster, s3, client }
    }

    /// Runs a shell's command line as the user `ann`, and returns its exit code and output.
    pub(super) fn shell(&self, line: &str) -> (Option<i32>, String) {
        let synod = self.cluster.command(&[]);
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("synod() {{ \"$0\" \"$@\"; }}; {line}")]);
        shell.arg(synod.get_program()).current_dir(self.cluster.path(""));
        shell.envs(synod.get_envs().filter_map(|(name, value)| Some((name, value?))));
        shell.envs([("USER", "ann"), ("SYNOD_JOBS", "jobs"), ("SYNOD_CLUSTER", "cluster.toml")]);
        let ran = run(&mut shell);
        (ran.code, ran.out + &ran.err)
    }

    pub(super) fn done(&self, line: &str) {
        let (code, output) = self.shell(line);
        assert_eq!(code, Some(0), "{line}: {output}");
    }

    /// Makes an old file of bob's with the mode 600 and this ACL.
    async fn plant(&self, at: &str, acl: &'static str) {
        self.client.make_directory(&path(at).parent()).await.unwrap();
        let mut make = Make::new(&path(at), Kind::File);
        make.update.owner = Some(Owner { name: "bob".into(), id: None });
        make.update.modified = Some(Time { seconds: OLD_S, nanos: 0 });
        (make.update.mode, make.update.contents) = (Some(0o600), Some(CONTENTS.into()));
        let subject = self.client.make(make).await.unwrap().status.id.into();
        let set =
            Op::SetAttribute { subject, name: ACL.into(), value: Some(acl.into()), exists: None };
        self.client.perform(set).await.unwrap();
    }

    pub(super) async fn object(&self, bucket: &str, name: &str) -> Object {
        let key = Key { bucket: path(&format!("/buckets/{bucket}")), name: name.into() };
        match self.client.query_objects(ObjectQuery::Get(key, false)).await {
            Ok(ObjectAnswer::Get(_, Some(object))) => *object,
            other => panic!("{bucket}/{name}: {other:?}"),
        }
    }

    pub(super) async fn is_public(&self, target: &str) -> bool {
        let anyone = S3 { keys: None, ..self.s3.clone() };
        let status = anyone.send(&format!("GET /{target}"), &[]).await.status;
        assert!([200, 403].contains(&status), "{target}: {status}");
        status == 200
    }

    async fn post(&self, bucket: &str, key: &str) -> Response {
        let encode = |bytes: &[u8]| {
            base64::Engine::encode(&base64::engine::general_purpose::STANDARD, bytes)
        };
        let conditions = format!(r#"[{{"bucket":"{bucket}"}},{{"key":"{key}"}}]"#);
        let policy =
            format!(r#"{{"expiration":"9999-01-01T00:00:00Z","conditions":{conditions}}}"#);
        let policy = encode(policy.as_bytes());
        let secret = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, b"test-secret");
        let signature = encode(hmac::sign(&secret, policy.as_bytes()).as_ref());
        let fields = [
            ("key", key),
            ("AWSAccessKeyId", "test"),
            ("policy", &policy),
            ("signature", &signature),
            ("file\"; filename=\"f", CONTENTS),
        ];
        let form = fields.map(|(name, value)| {
            format!("--B\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
        });
        let request = format!("POST /{bucket} {}--B--\r\n", form.concat());
        let browser = S3 { keys: None, ..self.s3.clone() };
        let kind = ("content-type", "multipart/form-data; boundary=B");
        browser.send(&request, &[kind]).await
    }

    /// Writes the key `NAME/f` of a bucket. Returns the message of a refusal.
    async fn write(&self, bucket: &str, name: &str, way: Way) -> Result<(), ErrorMessage> {
        let folder = format!("/buckets/{bucket}/{name}");
        let put = format!("PUT /{bucket}/{name}/f");
        let of_s3 = |response: Response| (response.status < 300, response.body);
        let (is_done, message) = match way {
            Way::Put => of_s3(self.s3.send(&format!("{put} {CONTENTS}"), &[]).await),
            Way::Form => of_s3(self.post(bucket, &format!("{name}/f")).await),
            Way::Copy => {
                let source = ("x-amz-copy-source", &*format!("/box/{bucket}/{name}/f"));
                of_s3(self.s3.send(&put, &[source]).await)
            }
            Way::WebHdfs => {
                let create =
                    format!("{folder}/f?op=CREATE&overwrite=true&user.name=cy&permission=640");
                let (status, body) = webhdfs::call(&self.cluster, "PUT", &create, CONTENTS);
                let times = format!("{folder}/f?op=SETTIMES&modificationtime={OLD_S}000");
                (status == 201 && webhdfs::call(&self.cluster, "PUT", &times, "").0 == 200, body)
            }
            Way::Shell(line) => {
                let places = format!("here={folder}; there=/buckets/box/{bucket}/{name}");
                let (code, output) = self.shell(&format!("{places}; {line}"));
                (code == Some(0), output)
            }
        };
        if is_done { Ok(()) } else { Err(message.into()) }
    }
}

#[derive(Clone, Copy)]
enum Way {
    Put,
    Form,
    Copy,
    WebHdfs,
    /// A command line. The folder `$here` gets the file, and `$there` is in another bucket.
    Shell(&'static str),
}

/// The place of the row's [injected](Site::plant) file.
#[derive(Clone, Copy)]
enum Earlier {
    Absent,
    Here,
    There,
}

/// The ACLs of the injected file that the result has too.
#[derive(Clone, Copy, PartialEq)]
enum Keeps {
    Neither,
    Private,
    Both,
}

/// A name, the way, the earlier file, and the resulting owner, mode and ACL. The owner `-` is the
/// user who runs the test.
type Row = (&'static str, Way, Earlier, &'static str, u16, Keeps);

#[rustfmt::skip]
const ROWS: &[Row] = {
    use {Earlier::{Absent, Here, There}, Keeps::{Both, Neither, Private}, Way::Shell};
    &[
        ("put", Way::Put, Absent, "synod", 0o644, Neither),
        ("put-over", Way::Put, Here, "bob", 0o600, Private),
        ("form", Way::Form, Absent, "synod", 0o644, Neither),
        ("form-over", Way::Form, Here, "bob", 0o600, Private),
        ("copy", Way::Copy, There, "synod", 0o600, Private),
        ("command", Shell("synod fs put -r local $here"), Absent, "ann", 0o640, Neither),
        ("command-over", Shell("synod fs put --force local/f $here/f"), Here, "bob", 0o600, Private),
        ("rename", Shell("synod fs mv $there $here"), There, "bob", 0o600, Both),
        ("webhdfs", Way::WebHdfs, Absent, "cy", 0o640, Neither),
        ("webhdfs-over", Way::WebHdfs, Here, "bob", 0o600, Private),
        ("job", Shell("synod job run --map cat -i local/f -o synod://$here --reduces 1"), Absent, "synod", 0o644, Neither),
        ("snapshot", Shell("synod fs snapshot $there $here"), There, "bob", 0o600, Private),
        ("undelete", Shell("synod fs rm -r $here; synod fs undelete $here"), Here, "bob", 0o600, Both),
        ("undelete-to", Shell("synod fs rm -r $there; synod fs undelete $there --to $here"), There, "bob", 0o600, Private),
        ("restore", Shell("synod fs rm -r $here; synod restore saved --into cluster.toml --only $here"), Here, "bob", 0o600, Both),
        ("restore-to", Shell("synod restore saved --into cluster.toml --only $there --to $here"), There, "bob", 0o600, Private),
    ]
};

#[rustfmt::skip]
const MOUNT_ROWS: &[Row] = &[
    ("cp", Way::Shell("cp -a local mount$here; sync mount$here/f"), Earlier::Absent, "-", 0o640, Keeps::Neither),
    ("mv", Way::Shell("mv mount$there mount$here"), Earlier::There, "bob", 0o600, Keeps::Both),
    ("ln", Way::Shell("mkdir mount$here; ln mount$there/f mount$here"), Earlier::There, "bob", 0o600, Keeps::Both),
    ("write", Way::Shell("cp --preserve=timestamps local/f mount$here; sync mount$here/f"), Earlier::Here, "bob", 0o600, Keeps::Both),
];

/// Runs each row in a private bucket with public earlier files, and in a public one with private files.
/// A third bucket has no room.
async fn check(site: &Site, rows: &[Row]) {
    let buckets = [("closed", "private", "public-read"), ("open", "public-read", "private")];
    site.done(&format!("mkdir local; echo {} >local/f", CONTENTS.trim()));
    site.done(&format!("chmod 640 local/f; touch -d @{OLD_S} local/f local"));
    for (bucket, bucket_acl, acl) in buckets.into_iter().chain([("full", "private", "private")]) {
        let made = site.s3.send(&format!("PUT /{bucket}"), &[("x-amz-acl", bucket_acl)]).await;
        assert_eq!(made.status, 200);
        site.done(&format!("synod fs quota /buckets/{bucket} --bytes 1GiB"));
        for (name, _, earlier, ..) in rows {
            match earlier {
                Earlier::Absent => {}
                Earlier::Here => site.plant(&format!("/buckets/{bucket}/{name}/f"), acl).await,
                Earlier::There => site.plant(&format!("/buckets/box/{bucket}/{name}/f"), acl).await,
            }
        }
    }
    site.done("synod backup saved");

    let user = site.shell("id -un").1;
    for (bucket, ..) in buckets {
        for &(name, way, _, owner, mode, keeps) in rows {
            let began_ms = now_ms();
            assert_eq!(site.write(bucket, name, way).await, Ok(()), "{bucket}/{name}");

            let key = format!("{name}/{}", if name == "job" { "mr-out-0" } else { "f" });
            let Object { summary, opened, attributes, .. } = site.object(bucket, &key).await;
            assert!((began_ms..=now_ms()).contains(&summary.stored_ms), "{bucket}/{key}");
            let owner = if owner == "-" { user.trim() } else { owner };
            assert_eq!((&*summary.owner, opened.stat.mode), (owner, mode), "{bucket}/{key}");
            let is_public = bucket == "closed" && keeps == Keeps::Both;
            if bucket == "open" {
                assert_eq!(attributes.contains_key(ACL), keeps != Keeps::Neither, "{bucket}/{key}");
            }
            assert_eq!(
                site.is_public(&format!("{bucket}/{key}")).await,
                is_public,
                "{bucket}/{key}"
            );
        }
        let quotas = site.client.quotas(&path(&format!("/buckets/{bucket}"))).await.unwrap();
        assert_eq!(quotas[0].1.used.bytes, (rows.len() * CONTENTS.len()) as u64, "{bucket}");
    }

    site.done("synod fs quota /buckets/full --bytes 1");
    for &(name, way, earlier, ..) in rows {
        // These ways need no more room than the file that they replace.
        if !matches!(earlier, Earlier::Here) || matches!(name, "undelete" | "restore") {
            match site.write("full", name, way).await {
                Ok(()) => assert!(name.starts_with("undelete"), "{name} exceeds the quota"),
                Err(why) => {
                    assert!(
                        !name.starts_with("undelete") && why.to_string().contains("quota"),
                        "{name}: {why}"
                    );
                }
            }
        }
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn each_front_end_gives_a_file_the_documented_facts() {
    check(&Site::start("").await, ROWS).await;
}

#[tokio::test]
#[ignore = "ci: needs FUSE"]
async fn a_mount_gives_a_file_the_documented_facts() {
    if runs_here(&[]) {
        let site = Site::start("").await;
        let _mount = Mount::start(&site.cluster, "mount", &[]);
        check(&site, MOUNT_ROWS).await;
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_rule_spares_folders_and_the_duplicates_of_its_bucket() {
    let site = Site::start("s3.lifecycle_day_ms = 1000").await;
    site.done("synod fs mkdir /buckets/box/folder");
    for key in ["folder/f", "prefix/f"] {
        site.s3.done(&format!("PUT /box/{key} 1")).await;
    }
    let expire = async |expiration: &str| {
        let rule = format!(
            "<Status>Enabled</Status><Filter></Filter><Expiration>{expiration}</Expiration>"
        );
        let rules = format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>");
        site.s3.done(&format!("PUT /box?lifecycle= {rules}")).await;
    };
    expire("<Days>1000</Days>").await;
    assert_eq!(site.s3.send("PUT /box?acl=", &[("x-amz-acl", "public-read")]).await.status, 200);

    site.done("synod fs snapshot /buckets/box /buckets/snapshot; synod backup saved");
    site.done("synod restore saved --into cluster.toml --only /buckets/box --to /buckets/restored");
    let keys = async |bucket: &str| {
        elements(&site.s3.done(&format!("GET /{bucket}")).await.body, "Key").join(" ")
    };
    let directories = |bucket: &str| {
        let (_, listed) = site.shell(&format!("synod fs ls /buckets/{bucket}"));
        (listed.contains("folder"), listed.contains("prefix"))
    };
    for bucket in ["snapshot", "restored"] {
        assert_eq!(site.s3.send(&format!("GET /{bucket}?lifecycle="), &[]).await.status, 404);
        assert!(!site.is_public(bucket).await);
        for key in ["folder/f", "prefix/f"] {
            site.s3.done(&format!("DELETE /{bucket}/{key}")).await;
        }
        assert_eq!(keys(bucket).await, "", "{bucket}");
        assert_eq!(directories(bucket), (true, false), "{bucket}");
    }

    // The second round shows that the empty folder has been seen by a round.
    expire("<Date>2001-01-01T00:00:00Z</Date>").await;
    for _ in 0..2 {
        site.s3.done("PUT /box/last 1").await;
        until("the files expire", async || (!keys("box").await.contains("last")).then_some(()))
            .await;
    }
    until("no key is left", async || keys("box").await.is_empty().then_some(())).await;
    assert_eq!(directories("box"), (true, false));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_restore_does_not_publish_a_bucket_in_use_again() {
    let site = Site::start("").await;
    let set_acl = async |acl| site.s3.send("PUT /box?acl=", &[("x-amz-acl", acl)]).await.status;
    site.s3.done("PUT /box/old 1").await;
    assert_eq!(set_acl("public-read").await, 200);
    let restore = "synod restore saved --into cluster.toml --only /buckets/box --overwrite";
    site.done(&format!("synod backup saved; {restore}"));

    assert_eq!(set_acl("private").await, 200);
    for request in ["PUT /box/new 2", "DELETE /box/old"] {
        site.s3.done(request).await;
    }
    let (code, output) = site.shell(restore);
    assert!(!site.is_public("box").await);
    assert!(code == Some(4) && output.contains("policy and rules are left out"), "{output}");
    assert_eq!(site.s3.done("GET /box/old").await.body, "1");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_copy_in_parts_stays_private_and_a_concatenation_public() {
    let site = Site::start("").await;
    assert_eq!(site.s3.send("PUT /open", &[("x-amz-acl", "public-read")]).await.status, 200);
    site.plant("/buckets/open/source", "private").await;
    let begun = site.s3.done("POST /open/copy?uploads=").await.body;
    let upload = format!("uploadId={}", elements(&begun, "UploadId")[0]);
    let source = ("x-amz-copy-source", "/open/source");
    let part = site.s3.send(&format!("PUT /open/copy?partNumber=1&{upload}"), &[source]).await;
    let part =
        format!("<PartNumber>1</PartNumber><ETag>{}</ETag>", elements(&part.body, "ETag")[0]);
    let parts = format!("<CompleteMultipartUpload><Part>{part}</Part></CompleteMultipartUpload>");
    site.s3.done(&format!("POST /open/copy?{upload} {parts}")).await;
    assert!(!site.is_public("open/copy").await);
    assert_eq!(site.object("open", "copy").await.opened.stat.mode, 0o600);

    for name in ["log", "more"] {
        site.plant(&format!("/buckets/box/{name}"), "public-read").await;
    }
    let concat = "/buckets/box/log?op=CONCAT&sources=/buckets/box/more";
    assert_eq!(webhdfs::call(&site.cluster, "POST", concat, "").0, 200);
    assert!(site.is_public("box/log").await);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn undelete_reports_what_stays_in_the_trash() {
    let site = Site::start("").await;
    for request in ["PUT /box/t/1 1", "PUT /box/t/2 2", "DELETE /box/t/1", "DELETE /box/t/2"] {
        site.s3.done(request).await;
    }
    site.s3.done("PUT /box/t/2 new").await;
    let (code, output) = site.shell("synod fs undelete /buckets/box/t");
    assert!(code == Some(1) && output.contains("trash: /buckets/box/t/2"), "{output}");
    assert_eq!(site.s3.done("GET /box/t/1").await.body, "1");

    let (code, output) =
        site.shell("synod fs rm -r /buckets/box/t; synod fs undelete /buckets/box/t");
    assert!(code == Some(0) && output.contains("stay in the trash: 1"), "{output}");
}
