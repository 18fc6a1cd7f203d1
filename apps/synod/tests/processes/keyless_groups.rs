//! `gossip`, `elect`, `chat`, `cast` and `paxos` without a key serve only their own user.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use synod_io::process::KillOnDrop;
use tempfile::TempDir;

use crate::cluster::{Ran, run, synod, synod_of, three_ports, until};

const SYNOD: &str = env!("CARGO_BIN_EXE_synod");
const OWNER: u32 = 5_555;
const STRANGER: u32 = 5_556;

/// A folder that both users may write, with the program in it.
struct Machine(TempDir);

impl Machine {
    fn new() -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            synod_skip::skipped("other users need root");
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), Permissions::from_mode(0o777)).unwrap();
        // A copy by this process could still be open in another test's child, and would not start.
        assert!(Command::new("cp").arg(SYNOD).arg(dir.path()).status().unwrap().success());
        fs::set_permissions(dir.path().join("synod"), Permissions::from_mode(0o755)).unwrap();
        Some(Self(dir))
    }

    fn command(&self, user: u32, words: &str) -> Command {
        let mut command = synod_of(&self.0.path().join("synod"), self.0.path());
        command.args(words.split_whitespace()).uid(user).gid(user);
        command
    }

    fn run(&self, user: u32, words: &str) -> Ran {
        run(&mut self.command(user, words))
    }

    /// Starts a process that prints into the file `log`.
    fn start(&self, user: u32, log: &str, words: &str) -> KillOnDrop {
        let log = File::create(self.0.path().join(log)).unwrap();
        let mut command = self.command(user, words);
        command.stdin(Stdio::piped()).stdout(log.try_clone().unwrap()).stderr(log);
        KillOnDrop(command.spawn().unwrap())
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap_or_default()
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.0.path().join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(path, Permissions::from_mode(0o644)).unwrap();
    }

    async fn shows(&self, log: &str, words: &str) {
        let what = format!("{log} has {words:?}");
        until(&what, async || self.read(log).contains(words).then_some(())).await;
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn an_address_beyond_loopback_needs_a_key_or_insecure() {
    let inputs = tempfile::tempdir().unwrap();
    let input = |name| inputs.path().join(name).display().to_string();
    fs::write(input("chat.toml"), "ordering = 'total'\nhosts = ['192.0.2.1:7470']").unwrap();
    assert_eq!(run(synod(inputs.path()).args(["key", "create", "key"])).code, Some(0));

    for words in [
        "gossip join --port 0 --bind 192.0.2.1 --peers-file peers",
        "elect --id 1 --peers 1=192.0.2.1:7051",
        "elect --id 1 --peers 1=192.0.2.1:7051 --algorithm bully",
        "cast receive inbox --via 192.0.2.1",
        "cast receive inbox --listen 192.0.2.1:7471",
        &format!("cast send {} --via 192.0.2.1", input("chat.toml")),
        &format!("chat 0 --config {}", input("chat.toml")),
        "paxos node --id 1 --peers 1=192.0.2.1:7401 --dir node",
    ] {
        let dir = tempfile::tempdir().unwrap();
        let command = |more: &str| {
            let mut command = synod(dir.path());
            command.args(words.split(' ')).args(more.split_whitespace());
            command
        };
        let refused = run(&mut command(""));
        assert!(refused.code == Some(2) && refused.err.contains("--insecure"), "{refused:?}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "{words}");

        // Each way on leads to the next obstacle: the address is not one of this machine.
        assert_eq!(run(&mut command("--insecure")).code, Some(7), "{words}");
        assert_eq!(run(command("").env("SYNOD_INSECURE", "true")).code, Some(7), "{words}");
        if !words.starts_with("paxos") {
            assert!(refused.err.contains("synod key") && refused.err.contains("--key-file"));
            let with_key = run(&mut command(&format!("--key-file {}", input("key"))));
            assert_eq!(with_key.code, Some(7), "{words}");
        }
    }
}

#[tokio::test]
#[ignore = "ci: needs root"]
async fn another_user_joins_a_group_only_if_named() {
    let Some(machine) = Machine::new() else { return };
    for tool in ["gossip", "chat", "elect", "paxos"] {
        let first = three_ports();
        let second = first + 1;
        let peers = format!("--peers 1=127.0.0.1:{first},2=127.0.0.1:{second}");
        let hosts = format!("hosts = ['127.0.0.1:{first}', '127.0.0.1:{second}']");
        machine.write("chat.toml", &format!("ordering = 'total'\n{hosts}"));
        let (own, other, sign_of_contact) = match tool {
            "gossip" => (
                format!("gossip join --port {first}"),
                format!("gossip join --port {second} --name second 127.0.0.1:{first}"),
                "second ",
            ),
            "chat" => (
                "chat 0 --config chat.toml".into(),
                "chat 1 --config chat.toml".into(),
                "1 is here",
            ),
            "elect" => (
                format!("elect --id 1 --dir elect1 --algorithm bully {peers}"),
                format!("elect --id 2 --dir elect2 --algorithm bully {peers}"),
                "node 2 ",
            ),
            _ => (
                format!("paxos node --id 1 --dir paxos1 {peers}"),
                format!("paxos node --id 2 --dir paxos2 {peers}"),
                "theirs",
            ),
        };

        let owner = machine.start(OWNER, "owner", &own);
        let _stranger = machine.start(STRANGER, "stranger", &format!("{other} --insecure"));
        let _proposal = if tool == "paxos" {
            machine.shows("stranger", "serving").await;
            let words = format!("paxos propose theirs --node 2 --timeout-ms 600000 {peers}");
            Some(machine.start(STRANGER, "proposal", &words))
        } else {
            None
        };
        machine.shows("owner", "is the local user 5556").await;
        machine.shows("stranger", "does not serve this user").await;
        assert!(!machine.read("owner").contains(sign_of_contact), "{}", machine.read("owner"));

        drop(owner);
        let _owner = machine.start(OWNER, "owner", &format!("{own} --local-users {STRANGER}"));
        machine.shows("owner", sign_of_contact).await;
    }
}

#[tokio::test]
#[ignore = "ci: needs root"]
async fn control_ports_refuse_another_user() {
    let Some(machine) = Machine::new() else { return };
    let is_refused = |ran: Ran| {
        assert!(ran.code != Some(0) && ran.err.contains("the local user 5556"), "{ran:?}");
    };
    let port = three_ports();

    let _member = machine.start(OWNER, "gossip", &format!("gossip join --port {port}"));
    machine.shows("gossip", "alive").await;
    is_refused(machine.run(STRANGER, &format!("gossip set role db --port {port}")));
    for user in [OWNER, 0] {
        assert_eq!(machine.run(user, &format!("gossip get role --port {port}")).code, Some(1));
    }

    // `up` must pass its flags on to the nodes.
    let peers = format!("--peers 1=127.0.0.1:{}", port + 1);
    let up = format!("paxos up --dir decision --nodes 1 --port {} --local-users 5557", port + 1);
    let _nodes = machine.start(OWNER, "paxos", &up);
    let status = format!("paxos status {peers}");
    until("the node serves", async || machine.run(OWNER, &status).code.filter(|code| *code == 0))
        .await;
    is_refused(machine.run(STRANGER, &status));
    is_refused(machine.run(STRANGER, &format!("paxos propose theirs {peers}")));
    assert_eq!(machine.run(5_557, &format!("paxos propose ours {peers}")).code, Some(0));
}

#[tokio::test]
#[ignore = "ci: needs root"]
async fn another_user_cannot_write_into_an_inbox() {
    let Some(machine) = Machine::new() else { return };
    let group = format!("--group 239.255.77.71:{}", three_ports());
    let _receiver = machine.start(OWNER, "receiver", &format!("cast receive inbox {group}"));
    machine.write("tool", "ours");
    let send = format!("cast send tool {group} --receivers 1");
    assert_eq!(machine.run(OWNER, &format!("{send} --wait 60s")).code, Some(0));

    machine.write("tool", "theirs");
    let one_way = format!("cast send tool {group} --one-way --rate 10M --parity 0");
    assert_eq!(machine.run(STRANGER, &one_way).code, Some(0));
    let sender = machine.start(STRANGER, "sender", &format!("{send} --wait 60s --insecure"));
    machine.shows("receiver", "is the local user 5556").await;
    machine.shows("sender", "does not serve this user").await;
    drop(sender);
    assert_eq!(machine.read("inbox/tool"), "ours");

    // The owner's shortest transfer arrives, although its sender does not wait for an answer.
    machine.write("tool", "newer");
    until("the file arrives", async || {
        assert_eq!(machine.run(OWNER, &one_way).code, Some(0));
        (machine.read("inbox/tool") == "newer").then_some(())
    })
    .await;
}

#[test]
#[ignore = "ci: needs root and namespaces"]
fn another_machine_cannot_write_into_an_inbox() {
    const NETWORK: &str = "
        mount -t tmpfs tmpfs /run; ip netns add other
        ip link add lan up type veth peer name eth0 netns other
        ip link set lo up; ip addr add 10.9.0.1/24 dev lan
        ip -n other addr add 10.9.0.2/24 dev eth0; ip -n other link set eth0 up
    ";
    const TRANSFERS: &str = r#"
        send() { nsenter --net=/run/netns/other "$0" cast send tool --via 10.9.0.2 "$@"; }
        mkdir inbox; echo ours > inbox/tool; echo theirs > tool; "$0" key create key

        timeout 60 "$0" cast receive inbox --via 10.9.0.1 || [ $? = 2 ]
        "$0" cast receive inbox &
        "$0" cast receive inbox --via 10.9.0.1 --key-file key &
        send --insecure --wait 2s && exit 1
        grep -q ours inbox/tool

        send --key-file key --wait 60s
        grep -q theirs inbox/tool
    "#;
    let isolated = |dir: &Path, script: &str| {
        let mut command = synod_of(Path::new("unshare"), dir);
        command.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
        command.args(["--net", "--mount", "--pid", "--mount-proc", "--kill-child", "sh", "-ec"]);
        command.args([&format!("{NETWORK}{script}"), SYNOD]);
        command
    };
    if !isolated(Path::new("/"), "").output().is_ok_and(|output| output.status.success()) {
        return synod_skip::skipped("a second machine needs namespaces and `ip`");
    }
    let dir = tempfile::tempdir().unwrap();
    run(&mut isolated(dir.path(), TRANSFERS)).expect_code(0);
}
