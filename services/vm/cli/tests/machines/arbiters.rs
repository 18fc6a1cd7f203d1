//! Guests whose arbiter is a cluster. SYNOD names the program that runs it.

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use rustix::process::Signal;
use synod_io::process::KillOnDrop;

use crate::sandbox::{Client, Sandbox, own_loopback_address, signal, ticket_in, wait_for};

const GUEST: &str = "--tcplisten 127.0.0.1:0 COUNTER";

/// A sandbox in which `synod` runs too.
struct Site {
    sandbox: Sandbox,
    synod: PathBuf,
}

impl Site {
    fn new() -> Option<Self> {
        let Some(synod) = std::env::var_os("SYNOD") else {
            synod_skip::skipped("SYNOD does not name the program synod");
            return None;
        };
        Some(Self { sandbox: Sandbox::new(), synod: synod.into() })
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.synod);
        command.args(line.split_whitespace()).current_dir(self.sandbox.path(""));
        command.env("XDG_RUNTIME_DIR", self.sandbox.path("")).env_remove("SYNOD_CLUSTER");
        command.stdin(Stdio::null());
        command
    }

    #[track_caller]
    fn synod(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Kills the primary, and checks that the backup takes over.
    fn fail_over(&self, client: &mut Client) {
        let machine = self.sandbox.wait_until("protected");
        signal(&machine["primary"], Signal::KILL);
        client.ask();
        self.sandbox.new_backup(&machine);
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for dir in ["old", "new"] {
            self.command(&format!("down --dir {dir}")).output().ok();
        }
    }
}

#[test]
#[ignore = "long: needs the program synod"]
fn one_address_leads_to_all_nodes_and_new_addresses_to_the_same_cluster() {
    let Some(site) = Site::new() else { return };
    let (sandbox, host) = (&site.sandbox, own_loopback_address());
    let start = |base: u32| -> Vec<KillOnDrop> {
        let start_node = |id| {
            let mut file = fs::File::create(sandbox.path(&format!("{id}.toml"))).unwrap();
            writeln!(
                file,
                "id = {id}\ndir = 'node{id}'\nservices = ['kv']\ncluster = '541ab5484aa97e54'"
            )
            .unwrap();
            for id in 1..=3 {
                writeln!(
                    file,
                    "[[node]]\nid = {id}\nclient = '{host}:{}'\npeer = '{host}:{}'",
                    base + id,
                    17_200 + id
                )
                .unwrap();
            }
            KillOnDrop(
                site.command(&format!("node --config {id}.toml"))
                    .env("SYNOD_FOUND_WHEN_EMPTY", "true")
                    .stderr(Stdio::null())
                    .spawn()
                    .unwrap(),
            )
        };
        let nodes = (1..=3).map(start_node).collect();
        for id in 1..=3 {
            let mut put = site.command(&format!("kv put a b --cluster {host}:{}", base + id));
            wait_for("the cluster", || put.output().unwrap().status.success().then_some(()));
        }
        nodes
    };
    let mut nodes = start(17_100);
    sandbox.expect(&format!("run -d --arbiter store --cluster {host}:17101 {GUEST}"), 0, "counter");
    let mut client = Client::new(&sandbox.wait_until("protected"));
    drop(nodes.remove(0));
    site.fail_over(&mut client);

    nodes.clear();
    sandbox.wait_until("primary cannot reach the arbiter");
    client.ask();
    sandbox.expect("stop counter", 0, "was stopped");
    let _nodes = start(17_300);
    sandbox.expect("start -d counter", 5, "the arbiter does not answer");
    sandbox.expect(&format!("start -d --cluster {host}:17302 counter"), 0, "counter");
    client.reconnect(&sandbox.wait_until("protected"));
    site.fail_over(&mut client);
}

#[test]
#[ignore = "long: needs the program synod"]
fn replicas_have_the_certificates_of_their_command_also_after_a_restart() {
    let Some(site) = Site::new() else { return };
    let sandbox = &site.sandbox;
    site.synod("up --secure --detach --dir old --nodes 1 --port 0");
    sandbox.expect(
        &format!("run -d --arbiter store --cluster old/cluster.toml {GUEST}"),
        0,
        "counter",
    );
    let mut client = Client::new(&sandbox.wait_until("protected"));
    site.fail_over(&mut client);

    sandbox.kill_all();
    sandbox.wait_until("was cut short");
    sandbox.expect("start -d counter", 0, "counter");
    client.reconnect(&sandbox.wait_until("protected"));
    site.fail_over(&mut client);
    sandbox.expect("kill counter", 0, "was stopped");
    assert_eq!(site.synod("kv list synod-vm. --cluster old/cluster.toml"), "");
}

#[test]
#[ignore = "long: needs the program synod"]
fn a_guest_without_the_right_to_claim_runs_on_and_gives_the_reason() {
    let Some(site) = Site::new() else { return };
    let (sandbox, cluster) = (&site.sandbox, "--cluster old/cluster.toml");
    site.synod("up --secure --detach --dir old --nodes 1 --port 0");
    let change =
        |verb, right| site.synod(&format!("roles {verb} guests {right} kv synod-vm. {cluster}"));
    change("grant", "read");
    change("grant", "write");
    site.synod(&format!("users add ann --role guests {cluster}"));
    let token = site.synod(&format!("users token ann vm {cluster}"));
    let as_ann = |line: &str| {
        let output = sandbox.command(line).env("SYNOD_TOKEN", token.trim()).output().unwrap();
        (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
    };
    let run = format!("run -d --arbiter store {cluster} {GUEST}");
    assert_eq!(as_ann(&run).0, 0);
    let mut client = Client::new(&sandbox.wait_until("protected"));

    change("revoke", "write");
    let machine = sandbox.wait_until("primary is refused by the arbiter");
    assert!(machine["warnings"][0].as_str().unwrap().contains("write"), "{machine}");
    sandbox.expect("ps", 0, "counter: primary is refused by the arbiter: ");
    sandbox.wait_for_output("is refused by the arbiter: ");
    client.ask();
    let (code, error) = as_ann(&run);
    assert!(code == 5 && error.contains("the arbiter refuses this machine"), "{error}");

    change("grant", "write");
    site.fail_over(&mut client);
}

#[test]
#[ignore = "long: needs the program synod"]
fn a_restored_cluster_decides_nothing_until_a_forced_restart() {
    let Some(site) = Site::new() else { return };
    let (first, others) = (&site.sandbox, [(); 2].map(|()| Sandbox::new()));
    site.synod("up --detach --dir old --nodes 1 --port 0");
    let run =
        format!("run -d --listen 127.0.0.1:0 --arbiter store --cluster old/cluster.toml {GUEST}");
    let ticket = ticket_in(&first.expect(&run, 0, "vm join").err).unwrap().to_owned();
    let join = |flags: &str| {
        others.each_ref().map(|host| host.background(&format!("join {flags} {ticket}")))
    };
    let mut joins = join("");
    let mut client = Client::new(&first.wait_until("protected"));
    client.ask();
    first.expect("stop counter", 0, "was stopped");
    joins.iter_mut().for_each(|join| assert!(join.0.wait().unwrap().success()));

    // The backup has every write of the guest's hosts, so only the cluster's id shows the restore.
    site.synod("backup saved --cluster old/cluster.toml");
    site.synod("down --dir old");
    site.synod("restore saved --dir new --nodes 1 --port 0");
    site.synod("up --detach --dir new");
    first.expect(
        "start -d --cluster new/cluster.toml counter",
        6,
        "its cluster was restored or recovered",
    );
    first.expect("start -d --force counter", 0, "counter");
    let _joins = join("");
    client.reconnect(&first.wait_until("protected"));
    site.fail_over(&mut client);
}
