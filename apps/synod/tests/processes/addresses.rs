//! Any address of any node serves every command, and `synod up` prints commands that work.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::Command;

use synod_client::{KvClient, Options};
use synod_cluster::config;
use tempfile::TempDir;

use crate::cluster::{AMPLE, Cluster, Ran, run, synod};

/// A detached `synod up`, which is stopped when the test ends.
pub(crate) struct Up {
    pub(crate) dir: TempDir,
    pub(crate) printed: String,
}

impl Up {
    pub(crate) fn start(words: &str) -> Self {
        let mut up = Self { dir: tempfile::tempdir().unwrap(), printed: String::new() };
        let ran = run(&mut up.command(&format!("up --detach --port 0 {words}"))).expect_code(0);
        up.printed = ran.out;
        up
    }

    pub(crate) fn command(&self, words: &str) -> Command {
        let mut command = synod(self.dir.path());
        command.args(words.split(' ')).env("SYNOD_JOBS", self.dir.path().join("jobs"));
        command
    }

    /// Runs a command that must succeed, with ample time.
    pub(crate) fn done(&self, words: &str) -> Ran {
        succeed(&mut self.command(&format!("--timeout 60s {words}")))
    }

    /// The client, HTTP and peer address of the first node.
    fn addresses(&self) -> [String; 3] {
        let file = config::Cluster::read(&self.dir.path().join("synod-data/cluster.toml"));
        let node = file.unwrap().nodes.remove(0);
        [node.client, node.http.unwrap(), node.peer]
    }

    fn console(&self) -> &str {
        self.printed.lines().find_map(|line| line.strip_prefix("Console: ")).unwrap()
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        run(&mut self.command("down --dir synod-data"));
        crate::panics::assert_none_logged_below(self.dir.path());
    }
}

fn succeed(command: &mut Command) -> Ran {
    let ran = run(command);
    assert_eq!(ran.code, Some(0), "{command:?}: {ran:?}");
    ran
}

const COMMANDS: [&str; 8] = [
    "kv put a 1",
    "status",
    "members list",
    "store put a 1",
    "fs put --force words /words",
    "tasks ps",
    "backup saved",
    "doctor",
];

/// Runs every command at every address of the first node, and a job on `synod://ADDRESS/words`.
fn try_every_address(up: &Up, more: &[&str], variables: &[(&str, &str)]) {
    std::fs::write(up.dir.path().join("words"), "a a\n").unwrap();
    let [client, http, peer] = up.addresses();
    let all = format!("{client},{http},{peer}");
    for address in [&client, up.console(), &peer, &all] {
        for words in COMMANDS.iter().chain(more) {
            let mut command = up.command(words);
            command.args(AMPLE).env("SYNOD_CLUSTER", address).envs(variables.iter().copied());
            let ran = run(&mut command);
            // The doctor may find fault with the machine.
            let is_fine = ran.code == Some(0) || *words == "doctor" && ran.code == Some(1);
            assert!(is_fine, "{words} at {address}: {ran:?}");
        }
    }
    for hosts in ["", &client, &peer] {
        let mut job = up.command(&format!("job count --workers 1 synod://{hosts}/words"));
        assert_eq!(succeed(job.env("SYNOD_CLUSTER", "synod-data/cluster.toml")).out, "a\t2\n");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn every_address_serves_every_command_and_library() {
    let up = Up::start("kv,store,fs tasks --nodes 1");
    try_every_address(&up, &[], &[]);
    assert_eq!(succeed(&mut up.command("job count --workers 1 synod:///words")).out, "a\t2\n");
    let [client, _, peer] = up.addresses();
    let other = "cluster = \"00000000000000c1\"\n[tls]\nca = \"none.pem\"\n[[node]]\nid = 1\n\
                 client = \"127.0.0.1:1\"\npeer = \"127.0.0.1:2\"\n";
    std::fs::write(up.dir.path().join("other.toml"), other).unwrap();
    let mut job = up.command(&format!("job count --workers 1 synod://{client}/words"));
    // The TLS settings of another cluster do not apply.
    succeed(job.env("SYNOD_CLUSTER", "other.toml"));
    for address in [format!("http://{client}/"), up.console().to_owned(), peer] {
        let options = Options { timeout_ms: 60_000, ..Options::default() };
        let kv = KvClient::connect([address.clone()], options).await.unwrap();
        assert!(kv.get("a").await.unwrap().is_some(), "{address}");
        let files = synod_fs_client::Client::new([address], synod_fs_client::Options::default());
        files.status(&"/words".parse().unwrap()).await.unwrap();
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn every_address_of_a_secure_cluster_serves_those_who_may() {
    let up = Up::start("store fs tasks --nodes 1 --secure");
    let authority = ("SYNOD_CA", "synod-data/certs/ca.pem");
    try_every_address(
        &up,
        &["users list"],
        &[authority, ("SYNOD_CERT", "synod-data/certs/root.pem")],
    );
    up.done(&format!("kv get a --cluster {}", up.console()));
    let token = up.done("users token root test").out;
    for address in up.addresses() {
        for words in ["kv put a 2", "store put a 2"] {
            let with = |variables: &[(&str, &str)]| {
                let mut command = up.command(&format!("{words} --cluster {address}"));
                run(command.args(AMPLE).envs(variables.iter().copied()))
            };
            assert_eq!(with(&[authority, ("SYNOD_TOKEN", &token)]).code, Some(0), "{address}");
            for (ran, why) in [(with(&[]), "TLS only"), (with(&[authority]), "no certificate")] {
                let is_refused = matches!(ran.code, Some(2 | 3)) && ran.err.contains(why);
                assert!(is_refused, "{words} {address}: {ran:?}");
            }
        }
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_node_is_added_by_its_http_address() {
    let mut cluster = Cluster::start(1).await;
    let node = cluster.join();
    let url = format!("http://{}/", cluster.https[node - 1]);
    let ran = cluster.synod_with_long_timeout(&["members", "add", &url]);
    assert!(ran.code == Some(0) && ran.out.contains(&cluster.clients[node - 1]), "{ran:?}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_write_to_a_port_without_http_is_known_to_have_no_effect() {
    // Answers as the client port of an earlier release does: with a frame.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut goodbye = Vec::new();
            synod_kv_core::wire::Goodbye::Malformed("no hello".into()).write(&mut goodbye);
            if stream.read(&mut [0]).is_ok() && stream.write_all(&goodbye).is_ok() {
                stream.read_to_end(&mut Vec::new()).ok();
            }
        }
    });
    let dir = tempfile::tempdir().unwrap();
    let ran = run(synod(dir.path()).args(["store", "put", "a", "b", "--cluster", &address]));
    assert!(ran.code == Some(5) && ran.err.contains("nothing was changed"), "{ran:?}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn ready_means_that_all_services_lead_and_the_printed_commands_work() {
    let up = Up::start("all");
    let status = up.done("status").out;
    for service in ["kv", "queue", "store", "fs", "tasks"] {
        let row = status.lines().find(|line| line.trim().starts_with(service)).unwrap();
        assert!(!row.contains("no leader"), "{status}");
    }
    assert_eq!(up.console(), format!("http://{}/", up.addresses()[1]));
    let commands: Vec<_> = up.printed.lines().filter(|line| line.starts_with("  ")).collect();
    for service in ["kv ", "queue", "store ", "fs ", "tasks "] {
        assert!(commands.iter().any(|line| line.contains(service)), "{}", up.printed);
    }
    for line in commands {
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).current_dir("/").env_remove("SYNOD_CLUSTER").env("no_proxy", "*");
        succeed(
            shell
                .env("XDG_RUNTIME_DIR", up.dir.path())
                .env("SYNOD_JOBS", up.dir.path().join("jobs")),
        );
    }
}
