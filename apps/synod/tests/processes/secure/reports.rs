//! What `doctor`, the metrics and the logs say about certificates and secrets.

use std::fs::{self, File};

use super::*;
use crate::cluster::three_ports;

impl Secure {
    /// Waits until `doctor` prints a line with all these words. Returns its exit code.
    async fn doctor_says(&self, words: &[&str]) -> Option<i32> {
        until(&format!("doctor says {words:?}"), async || {
            let ran = self.synod("doctor");
            ran.out
                .lines()
                .any(|line| words.iter().all(|word| line.contains(word)))
                .then_some(ran.code)
        })
        .await
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn doctor_names_a_client_whose_certificate_ends_a_rejected_file_and_an_expired_authority() {
    let secure = Secure::start(1, r#""kv""#).await;
    secure.done("users add ann");
    secure.done("certs client ann --valid 90min");
    assert_eq!(secure.with(&[("SYNOD_CERT", "certs/ann.pem")], "users me", "").code, Some(0));
    assert_eq!(secure.doctor_says(&["warning", "\"ann\" expires in 1 hours"]).await, Some(0));

    let own = fs::read(secure.0.path("certs/any.pem")).unwrap();
    secure.done("certs node renewed 127.0.0.1");
    fs::copy(secure.0.path("certs/renewed.pem"), secure.0.path("certs/any.pem")).unwrap();
    assert_eq!(secure.doctor_says(&["PROBLEM", "any.key: it is not the key of"]).await, Some(1));
    until("the metrics show both", async || {
        let (_, metrics) = secure.http(&secure.user("root"), "GET /metrics", "").await;
        let has_client = !metrics.contains("synod_client_certificate_expiry_timestamp_seconds 0");
        (has_client && metrics.contains("synod_tls_files_rejected 1")).then_some(())
    })
    .await;
    fs::write(secure.0.path("certs/any.pem"), own).unwrap();

    secure.done("certs init --dir old --valid 0s");
    let both =
        ["certs/ca.pem", "old/ca.pem"].map(|name| fs::read(secure.0.path(name)).unwrap()).concat();
    fs::write(secure.0.path("certs/ca.pem"), both).unwrap();
    assert_eq!(secure.doctor_says(&["PROBLEM", "synod authority", "has expired"]).await, Some(1));

    // A refused certificate is no reason to give up the cluster.
    secure.done("certs init --dir other");
    let ran = secure.with(&[("SYNOD_CA", "other/ca.pem")], "doctor", "");
    assert!(
        ran.err.contains("a certificate is refused") && !ran.err.contains("recover"),
        "{ran:?}"
    );
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn no_log_level_prints_a_key_and_doctor_names_the_shared_key_pair() {
    let settings = format!(
        "services = ['kv', 'fs', 's3']\ns3.address = '127.0.0.1:{}'\ns3.access_key = 'shared'\ns3.secret_key = 'shared-secret-key'",
        three_ports()
    );
    let secure = Secure::start_by(1, &settings, |cluster| {
        let log = File::create(cluster.path("node1.log")).unwrap();
        cluster.run_logging(1, env!("CARGO_BIN_EXE_synod").as_ref(), "debug", log);
    });
    let secure = secure.await;
    secure.done("users add ann");
    secure.done("users key ann web");
    secure.done("kv put afterwards 1");
    secure.logs(1, "afterwards").await;

    // The secret follows this mark in the command.
    assert!(!secure.0.log(1).contains("s3-key"));
    secure.doctor_says(&["warning", "the key pair under [s3]"]).await;
}
