//! Full disks, quotas and short memory, as a client of S3 sees them.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::process::{Command, Stdio};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use ring::hmac;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;

use super::{S3, elements, settings, sign, start};
use crate::cluster::{Cluster, run, until};

impl S3 {
    async fn put(&self, target: &str, bytes: usize) -> u16 {
        self.send(&format!("PUT /box/{target} {}", "x".repeat(bytes)), &[]).await.status
    }

    async fn begin(&self, key: &str) -> String {
        let begun = self.done(&format!("POST /box/{key}?uploads=")).await;
        elements(&begun.body, "UploadId")[0].to_owned()
    }

    async fn await_room(&self) {
        until("there is room", async || (self.put("new", 1 << 20).await == 200).then_some(()))
            .await;
    }
}

async fn run_alone(cluster: &mut Cluster) -> S3 {
    cluster.run_all();
    let s3 = S3::at(&cluster.https[0]).await;
    s3.eventually("PUT /box/first 1").await;
    s3
}

#[tokio::test]
#[ignore = "ci: needs root, to mount a small disk"]
async fn deleting_works_on_a_disk_that_another_program_has_filled() {
    let mut cluster = Cluster::make(1, &settings(""));
    let dir = cluster.path("node1");
    let Some(_disk) = mount(&dir) else { return };
    let s3 = run_alone(&mut cluster).await;
    let upload = s3.begin("open").await;
    for key in ["a", "b"] {
        assert_eq!(s3.put(key, 500_000).await, 200);
    }

    io::copy(&mut io::repeat(0), &mut File::create(dir.join("other")).unwrap()).unwrap_err();
    until("puts are refused", async || (s3.put("empty", 0).await == 507).then_some(())).await;
    assert_eq!(s3.done("GET /box/a").await.body.len(), 500_000);
    s3.done("DELETE /box/a").await;
    s3.done(&format!("DELETE /box/open?uploadId={upload}")).await;
    assert_eq!(cluster.synod_with_long_timeout(&["fs", "rm", "/buckets/box/b"]).code, Some(0));

    fs::remove_file(dir.join("other")).unwrap();
    s3.await_room().await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn deleting_makes_room_at_the_memory_quota() {
    let mut cluster = Cluster::make(1, &settings("limits.memory_quota_bytes = 4194304"));
    let s3 = run_alone(&mut cluster).await;
    let fs = |words: &[&str]| cluster.synod_with_long_timeout(&[&["fs"], words].concat()).code;
    assert_eq!([fs(&["mkdir", "/other"]), fs(&["rm", "-r", "/other"])], [Some(0); 2]);
    let key = |number: usize| format!("{number}{}", "/a".repeat(400));
    let mut stored = 0;
    while s3.put(&key(stored), 1).await == 200 {
        stored += 1;
        assert!(stored < 1_000, "the quota is never reached");
    }
    assert_eq!(s3.put(&key(stored), 1).await, 507);

    for number in 0..stored {
        s3.done(&format!("DELETE /box/{}", key(number))).await;
    }
    for number in 0..stored / 2 {
        assert_eq!(s3.put(&key(stored + number), 1).await, 200);
    }
    assert!(cluster.synod_with_long_timeout(&["fs", "trash"]).out.contains("/other"));
}

/// A file system in memory, which is unmounted on drop.
struct Disk<'a>(&'a std::path::Path);

fn mount(dir: &std::path::Path) -> Option<Disk<'_>> {
    fs::create_dir_all(dir).unwrap();
    let mounted =
        run(Command::new("mount").args(["-t", "tmpfs", "-o", "size=256m", "tmpfs"]).arg(dir));
    if mounted.code != Some(0) {
        synod_skip::skipped("no file system could be mounted");
        return None;
    }
    Some(Disk(dir))
}

impl Drop for Disk<'_> {
    fn drop(&mut self) {
        run(Command::new("umount").arg("-l").arg(self.0));
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn deleting_a_third_of_each_pack_makes_room() {
    let mut cluster = Cluster::make(1, &settings(""));
    fs::create_dir_all(cluster.path("node1")).unwrap();
    fs::write(cluster.path("node1/fs.toml"), "capacity_bytes = 8_000_000").unwrap();
    let s3 = run_alone(&mut cluster).await;
    // The last of these completes a pack.
    let keys = 0..138;
    for key in keys.clone() {
        assert_eq!(s3.put(&key.to_string(), 60_000).await, 200);
    }
    until("the disk is full", async || {
        cluster.synod(&["fs", "df"]).out.contains("full").then_some(())
    })
    .await;

    for key in keys.step_by(3) {
        s3.done(&format!("DELETE /box/{key}")).await;
    }
    s3.await_room().await;
    assert!(s3.done("GET /box/1").await.body == "x".repeat(60_000));
}

#[tokio::test]
#[ignore = "long: fills a disk with small objects, as root"]
async fn no_put_is_refused_while_space_can_be_reclaimed() {
    let mut cluster = Cluster::make(1, &settings(""));
    let dir = cluster.path("node1");
    let Some(_disk) = mount(&dir) else { return };
    let s3 = run_alone(&mut cluster).await;
    let put = async |key: usize| (key, s3.put(&key.to_string(), 60_000).await);
    let mut stored = 0;
    while put(stored).await.1 == 200 {
        stored += 1;
    }

    // An object that is still in the log takes twice its size.
    let files = fs::read_dir(dir.join("chunks")).unwrap().flatten();
    let packed_bytes: u64 = files.flat_map(|file| file.metadata()).map(|file| file.len()).sum();
    assert!(packed_bytes / 60_000 + 5 >= stored as u64, "{packed_bytes} bytes of {stored} objects");

    // Two of every five objects go, so no pack is half empty.
    let deleted = Vec::from_iter((0..stored).filter(|key| key % 5 < 2));
    let delete = async |key: &usize| drop(s3.done(&format!("DELETE /box/{key}")).await);
    stream::iter(&deleted).for_each_concurrent(6, delete).await;

    // A pack keeps up to an eighth of dead space.
    let again = deleted[..deleted.len() * 2 / 3].iter().copied();
    let mut refused = stream::iter(again).map(put).buffered(6).collect::<Vec<_>>().await;
    refused.retain(|(_, status)| *status != 200);
    assert_eq!(refused, [], "{stored} objects had filled the disk");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn open_uploads_count_in_a_quota() {
    let (cluster, s3) = start(1, "").await;
    let fs = |words: &[&str]| cluster.synod_with_long_timeout(&[&["fs"], words].concat()).out;
    s3.done("PUT /box/d/k").await;
    fs(&["quota", "/buckets/box/d", "--bytes", "1000"]);
    let ids = join_all((0..5).map(|_| s3.begin("d/k"))).await;
    let part = async |id| s3.put(&format!("d/k?partNumber=1&uploadId={id}"), 600).await;
    let statuses = join_all(ids.iter().map(|id| part(id.clone()))).await;
    assert_eq!(statuses.iter().filter(|status| **status == 403).count(), 4, "{statuses:?}");

    let stored = &ids[statuses.iter().position(|status| *status == 200).unwrap()];
    assert_eq!(part(stored.clone()).await, 200);
    assert_eq!([s3.put("d/other", 600).await, s3.put("outside", 1).await], [403, 200]);
    assert!(fs(&["du", "/buckets"]).starts_with("601"));
    s3.done(&format!("DELETE /box/d/k?uploadId={stored}")).await;
    assert_eq!(s3.put("d/other", 600).await, 200);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_stale_upload_expires_unless_a_rule_allows_more_time() {
    let (_cluster, s3) = start(1, "s3.lifecycle_day_ms = 1000").await;
    let abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>999</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
    let rule = format!("<Rule><Prefix>kept</Prefix><Status>Enabled</Status>{abort}</Rule>");
    s3.done(&format!(
        "PUT /box?lifecycle= <LifecycleConfiguration>{rule}</LifecycleConfiguration>"
    ))
    .await;
    s3.begin("kept").await;
    s3.begin("stale").await;
    until("one upload is left", async || {
        (elements(&s3.done("GET /box?uploads=").await.body, "Key") == ["kept"]).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn downloads_outlast_the_trash() {
    const BYTES: u64 = 24 << 20;
    let (cluster, s3) = start(1, "").await;
    // Each download has its own object, since a pin keeps the object for all readers.
    let keys = ["s3", "webhdfs", "command"];
    for key in keys {
        assert_eq!(s3.put(key, BYTES as usize).await, 200);
    }
    assert_eq!(s3.put("unread", 100_000).await, 200);

    let connect = |address: &str, request: &[u8]| {
        let mut stream = std::net::TcpStream::connect(address).unwrap();
        stream.write_all(request).unwrap();
        stream
    };
    let open = b"GET /webhdfs/v1/buckets/box/webhdfs?op=OPEN&data=true HTTP/1.0\r\nhost: a\r\n\r\n";
    let mut command = cluster.command(&["fs", "get", "/buckets/box/command", "-"]);
    let mut command = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut downloads: [Box<dyn Read>; 3] = [
        Box::new(connect(&s3.address, &sign("GET /box/s3", &[], s3.keys.as_ref()))),
        Box::new(connect(&cluster.https[0], open)),
        Box::new(command.stdout.take().unwrap()),
    ];
    for download in &mut downloads {
        download.read_exact(&mut [0]).unwrap();
    }

    for key in keys.into_iter().chain(["unread"]) {
        s3.done(&format!("PUT /box/{key}")).await;
    }
    let files = || crate::fs::faults::chunk_files(&cluster, 1).len();
    let before = files();
    assert_eq!(cluster.synod_with_long_timeout(&["fs", "trash", "--empty"]).code, Some(0));
    until("the unread object is freed", async || (files() < before).then_some(())).await;
    for (key, download) in keys.into_iter().zip(downloads) {
        let copied = io::copy(&mut download.take(BYTES - 1), &mut io::sink());
        assert_eq!(copied.ok(), Some(BYTES - 1), "{key}");
    }
    assert!(command.wait().unwrap().success());
}

/// The request of a signed form with a file of this size.
fn form(bytes: usize) -> Vec<u8> {
    let encode =
        |bytes: &[u8]| base64::Engine::encode(&base64::engine::general_purpose::STANDARD, bytes);
    let policy = encode(
        br#"{"expiration":"9999-01-01T00:00:00Z","conditions":[{"bucket":"box"},{"key":"k"}]}"#,
    );
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, b"test-secret");
    let signature = encode(hmac::sign(&key, policy.as_bytes()).as_ref());
    let file = "x".repeat(bytes);
    let fields = [
        ("key", "k"),
        ("AWSAccessKeyId", "test"),
        ("policy", &policy),
        ("signature", &signature),
        ("file", &file),
    ];
    let fields = fields.map(|(name, value)| {
        format!("--B\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
    });
    let request = format!("POST /box {}--B--\r\n", fields.concat());
    sign(&request, &[("content-type", "multipart/form-data; boundary=B")], None)
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn slow_forms_give_way_to_others() {
    // Forms have 8 MiB, and small ones 4 MiB more.
    let (_cluster, s3) = start(1, "limits.memory_quota_bytes = 33_554_432").await;
    let mut slow = Vec::new();
    for bytes in [8_300_000, 4_100_000] {
        let mut stream = s3.connector.connect(&s3.address).await.unwrap();
        stream.write_all(&form(bytes)[..200_000]).await.unwrap();
        slow.push(stream);
    }
    let trickle = async {
        loop {
            sleep(Duration::from_millis(200)).await;
            for stream in &mut slow {
                // The write fails once the server has ended the form.
                stream.write_all(b"x").await.ok();
            }
        }
    };
    let other = async {
        sleep(Duration::from_secs(1)).await;
        tokio::time::timeout(Duration::from_secs(50), s3.exchange(&form(1 << 20))).await
    };
    tokio::select! {
        () = trickle => {}
        response = other => assert_eq!(response.expect("the form is blocked").status, 204),
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn forms_wait_for_memory() {
    // The buffers have 32 MiB.
    let (_cluster, s3) = start(1, "limits.memory_quota_bytes = 33_554_432").await;
    let request = form(1 << 20);

    // No form ends before the pause does, so the node cannot hold them all.
    let (most, rest) = request.split_at(request.len() - 100);
    let pause = tokio::time::Instant::now() + Duration::from_secs(2);
    join_all((0..60).map(async |_| {
        let mut stream = s3.connector.connect(&s3.address).await.unwrap();
        stream.write_all(most).await.unwrap();
        tokio::time::sleep_until(pause).await;
        stream.write_all(rest).await.unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 204");
    }))
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn slow_uploads_wait_for_memory() {
    // The buffers have 32 MiB.
    let (_cluster, s3) = start(1, "limits.memory_quota_bytes = 33_554_432").await;
    let request = sign(&format!("PUT /box/k {}", "x".repeat(250_000)), &[], s3.keys.as_ref());
    let (most, rest) = request.split_at(request.len() - 1);
    let streams = join_all((0..180).map(async |_| {
        let mut stream = s3.connector.connect(&s3.address).await.unwrap();
        stream.write_all(most).await.unwrap();
        stream
    }));
    let streams = streams.await;
    sleep(Duration::from_secs(1)).await;
    let ends = streams.into_iter().map(async |mut stream| {
        let mut status = [0; 12];
        stream.write_all(rest).await.unwrap();
        stream.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
    });
    join_all(ends).await;
}
