//! The manual's steps for securing a cluster whose clients have logins.

use std::fs;

use synod_tls::Credential;
use synod_zookeeper_client::{Client as ZooKeeper, Error, Options as ZooKeeperOptions, Request};
use synod_zookeeper_core::{Acl, Identity};

use super::*;
use crate::cache_clients::resp::Client as Redis;
use crate::cluster::three_ports;

const PASSWORD: &str = "correct-horse";
/// ZooKeeper's digest of `app` with this password.
const DIGEST: &str = "app:UU2EzDr99AR0a0gkdjTelTrBsP0=";

struct Site {
    secure: Secure,
    redis: String,
    zookeeper: String,
}

impl Site {
    async fn restart(&mut self, by: &Connector, edit: impl Fn(String) -> String) {
        self.secure.0.kill(1);
        self.secure.edit(1, edit);
        self.secure.0.run(1);
        by.clone().scope(self.secure.0.ready()).await;
    }

    async fn etcd(&self, by: &Connector, call: &str, body: Value) -> (u16, Value) {
        let (code, answer) =
            self.secure.http(by, &format!("POST /v3/{call}"), &body.to_string()).await;
        let body = answer.find('{').zip(answer.rfind('}')).map(|(start, end)| &answer[start..=end]);
        (code, serde_json::from_str(body.unwrap_or("{}")).unwrap())
    }

    /// Logs in to the etcd API, and returns the status of a write.
    async fn write_to_etcd(&self, by: &Connector) -> u16 {
        let (_, login) = self
            .etcd(by, "auth/authenticate", json!({ "name": "root", "password": PASSWORD }))
            .await;
        let header =
            Credential::Token(login["token"].as_str().unwrap_or_default().into()).to_header();
        let body = r#"{"key":"YQ==","value":"Yg=="}"#;
        let request = format!(
            "POST /v3/kv/put HTTP/1.1\r\nhost: {}\r\nauthorization: {header}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
            self.secure.0.https[0],
            body.len()
        );
        let (mut stream, mut answer) =
            (by.connect(&self.secure.0.https[0]).await.unwrap(), String::new());
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.read_to_string(&mut answer).await.unwrap();
        answer[9..12].parse().unwrap()
    }

    fn zookeeper(&self, by: &Connector, has_login: bool) -> ZooKeeper {
        let logins =
            Vec::from_iter(has_login.then(|| ("digest".into(), format!("app:{PASSWORD}").into())));
        ZooKeeper::new(
            vec![self.zookeeper.clone()],
            ZooKeeperOptions { connector: by.clone(), logins, ..Default::default() },
        )
    }

    /// Each protocol serves its client with the login, and none without. Returns that of Redis.
    async fn check_logins(&self, by: &Connector) -> Redis {
        until("etcd's client writes", async || (self.write_to_etcd(by).await == 200).then_some(()))
            .await;
        assert_ne!(self.etcd(by, "kv/range", json!({ "key": "YQ==" })).await.0, 200);

        let read = Request::GetData { path: "/own", watch: false };
        until("ZooKeeper's client reads", async || self.zookeeper(by, true).call(&read).await.ok())
            .await;
        assert_eq!(self.zookeeper(by, false).call(&read).await, Err(Error::NoAuth));

        let login = format!("AUTH {PASSWORD}");
        let mut redis = Redis::open_with(by, &self.redis).await;
        redis.expect(&[("GET k", "-NOAUTH ..."), (&login, "+OK"), ("SET k 1", "+OK")]).await;
        redis
    }

    fn callers(&self) -> Vec<Value> {
        self.secure
            .done("access callers --json")
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn every_login_works_and_is_required_at_each_step() {
    let port = three_ports();
    let [redis, sentinel, zookeeper] = [0, 1, 2].map(|step| format!("127.0.0.1:{}", port + step));
    let password = tempfile::NamedTempFile::new().unwrap();
    fs::write(&password, PASSWORD).unwrap();
    let shared = format!("redis.password_file = '{}'\n", password.path().display());
    let settings = format!(
        "services = ['kv', 'etcd', 'redis', 'zookeeper']\nredis.address = '{redis}'\nredis.sentinel_address = '{sentinel}'\n\
         {shared}zookeeper.address = '{zookeeper}'\n"
    );
    let mut site = Site { secure: Secure::make(1, &settings), redis, zookeeper };
    let (plain, tls, root) =
        (Connector::default(), site.secure.anonymous(), site.secure.user("root"));
    site.secure.0.run(1);
    site.secure.0.ready().await;
    for (call, body) in [
        ("user/add", json!({ "name": "root", "password": PASSWORD })),
        ("role/add", json!({ "name": "root" })),
        ("user/grant", json!({ "user": "root", "role": "root" })),
        ("enable", json!({})),
    ] {
        let call = format!("auth/{call}");
        until(&call, async || {
            (site.etcd(&plain, &call, body.clone()).await.0 == 200).then_some(())
        })
        .await;
    }
    let Request::Create(mut create) = Request::create("/own", b"", 0) else { unreachable!() };
    create.acl = vec![Acl { permissions: Acl::ALL, identity: Identity::new("auth", "") }];
    site.zookeeper(&plain, true).call(&Request::Create(create)).await.unwrap();
    site.check_logins(&plain).await;

    site.restart(&root, |text| format!("{text}{TLS}accept_plain = true\n")).await;
    site.secure.configure_clients();
    let _open = site.check_logins(&plain).await;
    site.secure.ready().await;
    let is_redis = |caller: &&Value| caller["protocol"] == "redis";
    let callers = site.callers();
    let redis = callers.iter().find(is_redis).unwrap();
    assert_eq!(
        [&redis["tls"], &redis["connections"], &redis["locked_out"]],
        [&json!(false), &json!(1), &json!(true)]
    );

    // TLS alone is not enough, and the list says so.
    site.check_logins(&tls).await;
    assert!(site.callers().iter().filter(is_redis).all(|caller| caller["locked_out"] == true));
    for words in ["roles grant app read,write redis", "roles grant app read,write zookeeper"] {
        site.secure.done(words);
    }
    for user in ["default", "app"] {
        assert_eq!(
            site.secure
                .with(&[], &format!("users add {user} --role app --password"), PASSWORD)
                .code,
            Some(0)
        );
    }
    site.check_logins(&tls).await;
    let works =
        Vec::from_iter(site.callers().into_iter().filter(|caller| caller["locked_out"] == false));
    for (protocol, user) in [("etcd", "root"), ("redis", "default"), ("zookeeper", "app")] {
        assert!(
            works.iter().any(|caller| caller["protocol"] == protocol && caller["user"] == user),
            "{works:?}"
        );
    }

    site.restart(&root, |text| text.replace("accept_plain = true\n", "").replace(&shared, ""))
        .await;
    site.check_logins(&tls).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_zookeeper_client_can_name_its_own_digest_after_its_login() {
    let address = format!("127.0.0.1:{}", three_ports());
    let settings = format!("services = ['kv', 'zookeeper']\nzookeeper.address = '{address}'");
    let secure = Secure::start_with(1, &settings).await;
    secure.done("roles grant app read,write zookeeper");
    assert_eq!(secure.with(&[], "users add app --role app --password", PASSWORD).code, Some(0));
    let logins = vec![("digest".into(), format!("app:{PASSWORD}").into())];
    let options = ZooKeeperOptions { connector: secure.anonymous(), logins, ..Default::default() };
    let client = ZooKeeper::new(vec![address], options);

    // No ACL has this digest at the time of the login.
    let Request::Create(mut create) = Request::create("/own", b"", 0) else { unreachable!() };
    create.acl = vec![Acl { permissions: Acl::ALL, identity: Identity::new("digest", DIGEST) }];
    client.call(&Request::Create(create)).await.unwrap();
    client.call(&Request::GetData { path: "/own", watch: false }).await.unwrap();
}
