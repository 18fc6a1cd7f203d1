//! A cluster from `synod init` runs apps: its settings, the secrets of joined agents, and identities.

use std::net::TcpStream;

use super::*;

/// Writes to Redis, S3 and etcd with nothing but the task's variables, and prints each outcome.
const PROBE: &str = r#"
exec 3<>"/dev/tcp/127.0.0.1/${REDIS_URL##*:}"
token=${REDIS_URL#redis://:}
printf 'AUTH %s\r\nSET shop:a 1\r\nSET other 1\r\n' "${token%@*}" >&3
head -n 3 <&3 | cut -d ' ' -f 1 | tr -d '\r'

for bucket in shop other; do
  curl -so /dev/null -w '%{http_code}\n' -X PUT "$AWS_ENDPOINT_URL/$bucket" --aws-sigv4 "aws:amz:$AWS_REGION:s3" \
    -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD'
done

token=$(curl -s "$ETCDCTL_ENDPOINTS/v3/auth/authenticate" -d "{\"name\":\"$ETCDCTL_USER\",\"password\":\"$ETCDCTL_PASSWORD\"}")
token=${token##*'"token":"'}
for key in shop/a other; do
  curl -so /dev/null -w '%{http_code}\n' "$ETCDCTL_ENDPOINTS/v3/kv/put" -H "Authorization: ${token%%\"*}" \
    -d "{\"key\":\"$(printf %s $key | base64)\"}"
done
"#;
const PROBED: &str = "+OK\n+OK\n-NOPERM\n200\n403\n200\n403\n";

impl Machines {
    fn connect(&self, laptop: u8, user: &str) {
        self.done(laptop, &format!("connect {}", self.invite(1, &format!("--user {user}"))));
    }

    /// Sends a `GET` to the first machine, with the certificate of another. Returns the body.
    fn get_as(&self, machine: u8, path: &str) -> String {
        let mut curl = Command::new("curl");
        for (flag, file) in [("--cacert", "ca.pem"), ("--cert", "cert.pem"), ("--key", "cert.key")]
        {
            curl.arg(flag).arg(self.path(machine, "tls").join(file));
        }
        run(curl.arg("-s").arg(format!("https://{}:7301{path}", self.host(1)))).out
    }

    fn answers_dns(&self, machine: u8, port: u16) -> bool {
        TcpStream::connect((self.host(machine), port)).is_ok()
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_joined_agent_gets_the_secrets_of_its_own_tasks_only() {
    let machines = Machines::new();
    machines.init("--services tasks");
    let ticket = machines.invite(1, "--agent");
    machines.join(2, &ticket);
    machines.done(1, &format!("tasks drain {}", machines.host(1)));
    machines.done(1, "kv put password correct-horse");
    machines.done(1, "kv put unrelated other");
    machines.done(1, "tasks run --name shop --secret PASSWORD=password -- sleep 60");
    assert_eq!(machines.done(1, "tasks exec shop -- printenv PASSWORD"), "correct-horse\n");

    machines.join(3, &ticket);
    let task = machines.objects(1, "tasks ps shop")[0]["id"].as_str().unwrap().to_owned();
    let path = format!("/tasks/secret?task={task}&variable=");
    assert_eq!(machines.get_as(2, &format!("{path}PASSWORD")), "correct-horse");
    assert!(machines.get_as(2, &format!("{path}unrelated")).contains("has no secret"));
    assert!(machines.get_as(3, &format!("{path}PASSWORD")).contains("does not run"));
    machines.done(1, "tasks stop shop");
    assert!(machines.get_as(2, &format!("{path}PASSWORD")).contains("has ended"));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_identity_has_its_users_rights_and_outlasts_a_member() {
    let machines = Machines::new();
    let ticket = machines.init("");
    machines.join(2, &ticket);
    machines.join(3, &ticket);
    machines.join(4, &machines.invite(1, "--agent"));
    for member in 1..=3 {
        machines.done(1, &format!("tasks drain {}", machines.host(member)));
    }
    fs::write(machines.dir.path().join("probe"), PROBE).unwrap();
    let app = "name = 'shop'\ncommand = 'echo $REDIS_URL; sleep 120'\nfiles = ['probe']\n";
    let update = "update.min_healthy = '0s'\n";
    fs::write(machines.dir.path().join("plain.toml"), [app, update].concat()).unwrap();
    let app = [app, "identity = 'shop'\n", update].concat();
    fs::write(machines.dir.path().join("shop.toml"), app).unwrap();

    assert!(machines.on(1, "tasks apply shop.toml").err.contains("is no user"));
    machines.done(1, "users add shop --prefix shop");
    machines.done(1, "tasks apply shop.toml");
    assert_eq!(machines.done(1, "tasks exec shop -- bash probe"), PROBED);
    assert!(machines.done(1, "tasks logs shop").contains("_***@127.0.0.1:"));

    // A user who may change all apps still may not take this one's rights, or put other code beside it.
    machines.done(1, "roles grant deploy admin tasks");
    machines.done(1, "users add ann --role deploy");
    machines.connect(5, "ann");
    for words in ["apply shop.toml", "apply plain.toml", "rollback shop", "exec shop -- env"] {
        let ran = machines.on(5, &format!("tasks {words}"));
        assert!(ran.err.contains("ann may not act as the identity shop"), "{words}: {ran:?}");
    }

    let task = machines.objects(1, "tasks ps shop")[0]["id"].as_str().unwrap().to_owned();
    let probe = format!("tasks exec {task} -- bash probe");
    machines.kill(1).await;
    machines.wait_for(2, &probe, PROBED).await;

    assert!(machines.on(2, "users remove shop").err.contains("would stop: shop."));
    machines.done(2, "users remove shop --stop-apps");
    assert!(machines.on(2, "tasks scale shop 1").err.contains("is no user"));
    machines.wait_for(2, "tasks show shop", " of 0 running").await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_settings_of_tasks_reach_new_machines_and_a_restored_cluster() {
    let old = Machines::new();
    let ticket = old.init("--services tasks");
    assert!(old.answers_dns(1, 8600));
    old.connect(5, "root");
    let missing = old.on(5, "queue size").err;
    assert!(missing.contains("add \"queue\" to `services`"), "{missing}");

    let settings = format!("dns.listen = '{}:8653'\nagent.log_bytes = 2000000", old.host(1));
    fs::write(old.path(1, "data/tasks.toml"), settings).unwrap();
    old.kill(1).await;
    for words in ["tasks ps --timeout-ms 100", "kv get a --timeout-ms 100", "status"] {
        let unreachable = old.on(5, words).err;
        assert!(unreachable.contains("`synod join` on a member"), "{unreachable}");
    }
    old.join(1, "");
    old.join(2, &ticket);
    assert!(old.answers_dns(2, 8653));
    assert!(!fs::read_to_string(old.path(2, "data/tasks.toml")).unwrap().contains("agent"));

    // A laptop learns of other members by itself.
    let list = old.path(5, "tls/cluster.toml");
    fs::File::open(&list).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    old.done(5, "tasks agents");
    assert!(fs::read_to_string(&list).unwrap().contains(&old.host(2)));

    old.done(1, "backup saved");
    let new = Machines::new();
    new.init(&format!("--restore {}", old.dir.path().join("saved").display()));
    assert!(new.answers_dns(1, 8653));
}
