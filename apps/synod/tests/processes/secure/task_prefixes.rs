//! Users share the cluster manager by prefixes of names. A prefix gives no way to other apps or to keys.

use super::Secure;

#[tokio::test]
#[ignore = "ci: needs root and namespaces"]
async fn a_prefix_covers_its_apps_and_secrets_need_the_right_to_read_them() {
    let secure = Secure::start(1, r#""kv", "tasks""#).await;
    for words in [
        "certs client nobody",
        "users add nobody",
        "roles grant team read,write tasks team-",
        "roles grant team read kv team/",
        "roles grant team read,write * mine",
        "users grant nobody team",
        "kv put team/password ours",
        "kv put other/password theirs",
        "tasks run --name other --cpus 0.1 --ports 1 --env A=b -- sleep 600",
        "tasks run --name team-admin --cpus 0.1 --secret P=other/password -- sleep 600",
    ] {
        secure.done(words);
    }
    std::fs::write(secure.0.path("other.toml"), "name = 'other'\ncommand = 'true'").unwrap();
    let narrow = |words: &str| {
        secure.with(&[("SYNOD_CERT", "certs/nobody.pem")], &format!("tasks {words}"), "")
    };
    for words in [
        "run --name mine -- true",
        "run --name team-a --secret P=other/password -- true",
        "run --name team-a --user root -- true",
        "run --name team-a --port 80 -- true",
        "run --name team-a --from other.toml -- true",
        "stop other",
        "restart other",
        "rollback other",
        "delete other",
        "show other",
        "logs other",
        "logs other.0.1",
        "explain other",
        "address other",
        "drain node1",
        "exec team-admin -- true",
    ] {
        let ran = narrow(words);
        assert!(ran.code == Some(3) && ran.err.contains("permission denied"), "{words}: {ran:?}");
    }
    let listed = narrow("ps --all").out;
    assert!(listed.contains("team-admin") && !listed.contains("other"), "{listed}");
    let other: serde_json::Value =
        serde_json::from_str(&secure.done("tasks ps other --json")).unwrap();
    let [agent, container] = ["agent", "container"].map(|key| other[key].as_str().unwrap());
    let log = format!("GET /tasks/log?agent={agent}&container={container}");
    assert_eq!(secure.http(&secure.user("nobody"), &log, "").await.0, 404);

    // A client repeats a one-off command whose response was lost. Its app was never applied.
    let one_off = r#"{"name": "team-once", "request": 7, "resources": {"cpus": 0.1},
        "attributes": {"rack": "none"}, "task": {"command": {"value": "true", "user": "@app"},
        "labels": {"labels": [{"key": "synod.app", "value": "team-new"}]}}}"#;
    for _ in 0..2 {
        let (code, answer) = secure.http(&secure.user("nobody"), "POST /tasks/run", one_off).await;
        assert_eq!(code, 200, "{answer}");
    }

    // The right to enter a task does not reveal a secret that the caller could not read.
    secure.done("roles grant team admin tasks team-");
    assert!(narrow("exec team-admin -- true").err.contains("lacks read on kv"));

    if crate::tasks::programs::can_switch_users() {
        let ran = narrow(
            "run --name team-a --cpus 0.1 --wait --secret P=team/password -- printenv P USER",
        );
        assert_eq!(ran.out, "ours\nnobody\n", "{ran:?}");
        let key = secure.0.path("certs/any.key");
        let ran = narrow(&format!("run --name team-b --cpus 0.1 --wait -- cat {}", key.display()));
        assert!(ran.code == Some(1) && ran.err.contains("Permission denied"), "{ran:?}");
    }
    for name in ["other", "team-admin"] {
        secure.done(&format!("tasks stop {name}"));
    }
}
