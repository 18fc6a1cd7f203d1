//! Rights to some of the queues, at a node that does not lead and therefore forwards requests.

use serde_json::Value;

use super::Secure;
use crate::cluster::until;

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_user_of_one_queue_sees_and_changes_no_other() {
    let secure = Secure::start(2, r#""kv", "queue""#).await;
    for words in [
        "roles grant mailer read,write queue mail",
        "roles grant mailer read,write queue d",
        "users add ann --role mailer",
        "queue push secret --queue vault",
        "queue push letter --queue mail",
    ] {
        secure.done(words);
    }
    let taken = secure.done("queue take --silence 10m --queue vault");
    let attempt = taken.split('\t').next().unwrap();

    for node in &secure.0.https {
        let as_ann = |words: &str| {
            let words = format!("queue {words} --cluster {node}");
            secure.with(
                &[("SYNOD_CERT", "certs/ann.pem"), ("SYNOD_CA", "certs/ca.pem")],
                &words,
                "",
            )
        };
        let listed = until("ann lists the queues", async || {
            Some(as_ann("list --json")).filter(|ran| ran.code == Some(0))
        });
        assert_eq!(serde_json::from_str::<Value>(&listed.await.out).unwrap()["name"], "mail");

        assert_eq!(as_ann(&format!("done {attempt} --queue mail")).code, Some(1));
        for words in
            ["list --queue vault", "purge --queue vault", "purge", &format!("fail {attempt}")]
        {
            let ran = as_ann(words);
            assert!(ran.code == Some(3) && ran.err.contains("ann lacks"), "{words}: {ran:?}");
        }
    }
    assert_eq!(
        secure.done("queue status --queue vault"),
        "0 waiting, 1 taken, 0 delayed, 0 dead\n"
    );
}
