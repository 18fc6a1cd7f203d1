//! An address is proved before it is published, and can be changed.

use super::*;
use crate::conformance::namespace::is_isolated;

/// Lets routing rules precede the delivery to local addresses.
const FIREWALL: &str = "ip rule add pref 9 lookup local && ip rule del pref 0";
/// Debian's entry for the machine's own name, and the closed folder of a member.
const ETC: &str = "mount -t tmpfs none /etc && echo 'hosts: files' >/etc/nsswitch.conf && \
                   echo '127.0.1.1 db1' >/etc/hosts && mkdir -p -m 0 /etc/synod/tls";

fn assert_refused(ran: &Ran, words: &[&str]) {
    let has_words = words.iter().all(|word| ran.err.contains(word));
    assert!(ran.code != Some(0) && has_words && ran.err.contains("nothing was changed"), "{ran:?}");
}

/// The flags of a machine that has another machine's address.
fn flags_at(machines: &Machines, machine: u8, other: u8) -> String {
    machines.flags(machine).replace(&machines.host(machine), &machines.host(other))
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_blocked_port_on_either_side_is_found_before_anything_is_recorded() {
    if !is_isolated(FIREWALL, "a firewall needs a network namespace and `ip rule`") {
        return;
    }
    let machines = Machines::new();
    let member = machines.init("--services fs,tasks");
    let agent = machines.invite(1, "--agent");
    let storage = format!("{} --disk a b", machines.invite(1, "--storage"));
    for disk in ["a", "b"] {
        fs::create_dir(machines.dir.path().join(disk)).unwrap();
    }

    for (ticket, blocked, port, cause) in [
        (&member, 1, 7201, "node 1 publishes"),
        (&member, 2, 7201, "has called this machine back"),
        (&agent, 2, 32000, "has called this machine back"),
        (&storage, 2, 7401, "has called this machine back"),
    ] {
        let host = machines.host(blocked);
        let change_rule = |verb| {
            let words = format!("rule {verb} pref 1 to {host} dport {port} prohibit");
            assert_eq!(run(Command::new("ip").args(words.split(' '))).code, Some(0));
        };
        change_rule("add");
        let ran = machines.on(2, &format!("join {ticket} {}", machines.flags(2)));
        assert_refused(&ran, &[cause, &format!("{host}:{port}"), "firewall", "NAT", "--address"]);
        change_rule("del");
    }

    // This namespace has no route to that address, like a machine whose NAT sends nothing back.
    let public = machines.flags(2).replace(&machines.host(2), "192.0.2.1");
    assert_refused(&machines.on(2, &format!("join {agent} {public}")), &["reach itself"]);

    assert_eq!(machines.holders(1), ["node-1"]);
    assert!(!machines.path(2, "tls").exists());
    assert!(machines.join(2, &member).contains("Node 2 serves"));
    let log = fs::read_to_string(machines.path(1, "data/synod.log")).unwrap();
    assert!(!log.contains("speaks no TLS"), "{log}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_name_for_loopback_needs_an_address_to_listen_at_and_a_closed_folder_is_named() {
    if !is_isolated(ETC, "a private /etc needs a mount namespace") {
        return;
    }
    // Without its capabilities, root may not enter the folder either.
    let mut status = Command::new("setpriv");
    status.args(["--bounding-set=-all", "--inh-caps=-all"]).arg(program()).arg("status");
    let machines = Machines::new();
    let empty = machines.dir.path();
    status.envs([("XDG_RUNTIME_DIR", empty), ("XDG_CONFIG_HOME", empty)]);
    let ran = run(status.env_remove("SYNOD_CLUSTER"));
    assert!(ran.code != Some(0) && ran.err.contains("use sudo"), "{ran:?}");

    let init =
        format!("init --services kv {}", machines.flags(1).replace(&machines.host(1), "db1"));
    assert_refused(&machines.on(1, &init), &["loopback", "127.0.1.1"]);
    assert_refused(&machines.on(1, &format!("{init} --listen 127.0.0.9")), &["reach itself"]);
    assert!(!machines.path(1, "").exists());
    machines.done(1, &format!("{init} --listen 0.0.0.0"));
    std::net::TcpStream::connect("127.0.0.9:7101").unwrap();
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn workers_change_their_addresses_with_a_token() {
    let machines = Machines::new();
    machines.init("--services fs,tasks");
    fs::create_dir(machines.dir.path().join("disk")).unwrap();
    let storage = format!("{} --disk disk", machines.invite(1, "--storage"));
    let agent = machines.invite(1, "--agent");
    machines.join(2, &storage);
    machines.join(3, &agent);
    let moving = format!("join {storage} {}", flags_at(&machines, 2, 4));
    assert_refused(&machines.on(2, &moving), &["stop it first"]);
    for machine in [2, 3] {
        machines.kill(machine).await;
    }

    // A member's host is refused, and the machine keeps its key.
    let taken = format!("join {agent} {}", flags_at(&machines, 3, 1));
    assert_refused(&machines.on(3, &taken), &["cannot share"]);
    assert_eq!(machines.holders(1), ["fs:2", "node-1", "tasks:3"]);

    for (machine, new) in [(2, 4), (3, 5)] {
        let file = machines.path(machine, "worker.toml");
        let text = fs::read_to_string(&file).unwrap();
        fs::write(&file, text.replace(&machines.host(machine), &machines.host(new))).unwrap();
        let starting = format!("join {}", flags_at(&machines, machine, new));
        assert_refused(&machines.on(machine, &starting), &["token"]);
    }

    machines.done(2, &moving);
    machines.done(3, &format!("join {agent} {}", flags_at(&machines, 3, 5)));
    assert_eq!(machines.holders(1), ["fs:4", "node-1", "tasks:3"]);
    machines.wait_for(1, "tasks agents", &machines.host(5)).await;
    machines.wait_for(1, "fs disks", &format!("{}:7400", machines.host(4))).await;
    machines.wait_for(1, "doctor", "ok       connections").await;
    fs::write(machines.dir.path().join("file"), vec![7; 200_000]).unwrap();
    machines.done(1, "fs put file /file");

    // The storage node has a certificate for its host, so it could pass for a member that moves there.
    let member = machines.invite(1, "");
    machines.join(6, &member);
    machines.kill(6).await;
    let taken = format!("join {member} {}", flags_at(&machines, 6, 4));
    assert_refused(&machines.on(6, &taken), &["cannot share"]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn members_change_their_addresses_and_replace_only_members() {
    let machines = Machines::new();
    machines.init("--services kv");

    // The only member needs no token.
    machines.kill(1).await;
    machines.done(1, &format!("join {}", flags_at(&machines, 1, 4)));
    let ticket = machines.invite(1, "");
    for machine in [2, 3] {
        machines.join(machine, &ticket);
    }
    let replacing = format!("join --replace 9 {}", machines.flags(2));
    assert_refused(&machines.on(2, &replacing), &["node 9 is no member"]);

    // The token was printed with the address of a machine that moves.
    let ticket = ticket.replace(&machines.host(4), &machines.host(3));
    for (machine, new) in [(1, 5), (2, 6)] {
        machines.kill(machine).await;
        let flags = flags_at(&machines, machine, new);
        assert_refused(&machines.on(machine, &format!("join {flags}")), &["token"]);
        machines.done(machine, &format!("join {ticket} {flags}"));
        machines.wait_for(3, "members list", &format!("{}:7101", machines.host(new))).await;
    }
    machines.wait_for(3, "doctor", "ok       connections").await;
    machines.wait_for(3, "status", "survives 1 failed node").await;
}
