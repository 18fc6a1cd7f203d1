//! Members join, renew their certificates, and leave.

use std::time::Duration;

use synod_tls::issuing::{Key, Order, Signer};

use super::*;

/// Issues a certificate for root with the authority's key on a machine's disk. Returns its file.
fn forge_root(machines: &Machines, machine: u8) -> PathBuf {
    let folder =
        fs::read_dir(machines.path(machine, "tls")).unwrap().map(|entry| entry.unwrap().path());
    let path =
        folder.into_iter().find(|path| path.to_string_lossy().contains("authority-")).unwrap();
    let key = Key::parse(&path, &fs::read_to_string(&path).unwrap()).unwrap();
    let signer =
        Signer::new(&fs::read_to_string(machines.path(machine, "tls/ca.pem")).unwrap(), key)
            .unwrap();

    let own = Key::generate().unwrap();
    let order = Order { name: "root", unit: None, hosts: None, valid: Duration::from_secs(3_600) };
    let file = machines.path(machine, "root.pem");
    fs::write(&file, signer.issue(&own.public(), order).unwrap()).unwrap();
    fs::write(file.with_extension("key"), own.pem()).unwrap();
    file
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn three_machines_join_and_a_replaced_one_stays_out() {
    let machines = Machines::new();
    let ticket = machines.init("--services fs");
    fs::write(machines.dir.path().join("early"), vec![7; 200_000]).unwrap();
    machines.done(1, "fs put early /early");

    assert!(machines.join(2, &ticket).contains("It is a learner"));
    machines.wait_for(2, "status", "survives 0 failed nodes").await;
    for _ in 0..2 {
        assert!(machines.join(3, &ticket).contains("Node 3 serves"));
    }
    machines.init("--services fs");
    machines.wait_for(3, "status", "The cluster now survives 1 failed node.\n").await;
    let secret = ticket.split('-').nth(3).unwrap();
    assert_eq!(run(Command::new("grep").args(["-rl", secret]).arg(machines.dir.path())).out, "");

    let refused = machines.on(4, &format!("join {ticket} --replace 1 {}", machines.flags(4)));
    assert!(refused.code == Some(3) && refused.err.contains("node 1 is running"), "{refused:?}");
    machines.kill(1).await;
    machines.wait_for(2, "status", "survives 0 failed nodes").await;

    // The replacement ends its own token, and can be repeated all the same.
    let replacing = format!("{} --replace 1", machines.invite(2, ""));
    for _ in 0..2 {
        assert!(machines.join(4, &replacing).contains("The cluster has 3 voters"));
    }
    machines.wait_for(4, "status", "The cluster now survives 1 failed node.\n").await;
    assert_eq!(machines.done(4, "fs cat /early").len(), 200_000);
    assert_eq!(machines.holders(4), ["node-2", "node-3", "node-4"]);

    // The disk of the first machine has its key, the authority's key, and knew the tokens.
    for certificate in [machines.path(1, "tls/cert.pem"), forge_root(&machines, 1)] {
        let mut command =
            machines.command(1, &format!("users me --cluster {}:7101", machines.host(2)));
        let ran = run(command
            .env("SYNOD_CA", machines.path(1, "tls/ca.pem"))
            .env("SYNOD_CERT", certificate));
        assert!(ran.code != Some(0) && ran.err.contains("is revoked"), "{ran:?}");
    }
    let old = format!(
        "join {} {} {}",
        machines.host(2),
        ticket.split(' ').nth(1).unwrap(),
        machines.flags(5)
    );
    assert!(machines.on(5, &old).err.contains("the token was revoked"));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn machines_come_back_after_their_certificates_have_expired_and_the_authority_has_changed() {
    let machines = Machines::new();
    let ticket = machines.init("--services kv --lifetime 20s");
    for machine in [2, 3] {
        machines.join(machine, &ticket);
    }
    machines.done(9, &format!("connect {}", machines.invite(1, "--user root")));
    machines.done(9, "kv put greeting hello");

    machines.kill(3).await;
    machines.done(9, "access rotate");
    let refused = machines.on(9, "access rotate --forget-older");
    assert!(refused.err.contains("is not known to have the current authority"), "{refused:?}");
    for machine in [1, 2] {
        machines.kill(machine).await;
    }
    tokio::time::sleep(Duration::from_secs(21)).await;

    // The laptop and the third machine know only the first authority.
    let start =
        |machine| machines.command(machine, &format!("join {}", machines.flags(machine))).output();
    std::thread::scope(|scope| {
        for started in [1, 2, 3].map(|machine| scope.spawn(move || start(machine))) {
            Ran::of(started.join().unwrap().unwrap()).expect_code(0);
        }
    });
    assert_eq!(machines.done(9, "kv get greeting").trim(), "hello");

    // Now it trusts only the second.
    until("all use the new authority", async || {
        let is_new = |machine| {
            fs::read_to_string(machines.path(machine, "tls/cert.pem"))
                .unwrap()
                .matches("BEGIN")
                .count()
                == 2
        };
        [1, 2, 3].into_iter().all(is_new).then_some(())
    })
    .await;
    machines.done(9, "connect");
    assert_eq!(
        fs::read(machines.path(9, "tls/ca.pem")).unwrap(),
        fs::read(machines.path(3, "tls/ca.pem")).unwrap()
    );
    machines.wait_for(9, "status", "survives 1 failed node").await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_removed_learner_loses_its_key_and_no_machine_founds_a_second_cluster() {
    let machines = Machines::new();
    let ticket = machines.init("--services kv");
    machines.join(2, &ticket);
    assert!(machines.on(1, "access revoke node-2").err.contains("node 2 is a member"));

    // The newcomer's failure costs nothing.
    machines.kill(2).await;
    machines.done(1, "kv put greeting hello");
    machines.done(1, "members remove 2");
    let later = machines.invite(1, "");
    assert_eq!(machines.holders(1), ["node-1"]);
    assert_ne!(machines.on(2, &format!("join {}", machines.flags(2))).code, Some(0));
    let again = machines.on(2, &format!("join {later} {}", machines.flags(2)));
    assert!(again.err.contains("was node 2, which is no longer a member"), "{again:?}");
    assert!(machines.join(3, &later).contains("Node 3 serves"));
    machines.kill(3).await;

    // A kill during `init` can leave the file without `join`.
    machines.kill(1).await;
    let file = machines.path(1, "node.toml");
    let text = fs::read_to_string(&file).unwrap();
    assert!(text.contains("join = true"));
    fs::write(&file, text.replace("join = true", "")).unwrap();
    fs::rename(machines.path(1, "data"), machines.path(1, "unmounted")).unwrap();
    let ran = machines.on(1, &format!("init {}", machines.flags(1)));
    assert!(ran.code != Some(0) && ran.err.contains("has no data of node 1"), "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_backup_has_no_key_and_starts_a_cluster_with_a_new_authority() {
    let (old, new) = (Machines::new(), Machines::new());
    old.init("--services kv");
    for words in
        ["kv put greeting hello", "users add shop", "access credentials shop", "backup all.backup"]
    {
        old.done(1, words);
    }
    let backup = old.dir.path().join("all.backup");
    assert!(!String::from_utf8_lossy(&fs::read(&backup).unwrap()).contains("PRIVATE KEY"));

    let ticket = new.init(&format!("--restore {}", backup.display()));
    new.join(2, &ticket);
    assert_eq!(new.done(2, "kv get greeting").trim(), "hello");
    assert!(new.done(2, "users list").contains("shop"));
    assert_eq!(new.holders(2), ["node-1", "node-2"]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn scheduled_backups_go_on_after_a_restore() {
    // Only the second node has a schedule, and the new cluster starts with the first one's settings.
    let folder = tempfile::tempdir().unwrap();
    let mut old = crate::cluster::Cluster::make(2, "");
    let schedule = format!("[backup]\ndir = {:?}\nevery = '2s'\n", folder.path());
    fs::write(old.config(2), fs::read_to_string(old.config(2)).unwrap() + &schedule).unwrap();
    old.run_all();
    old.ready().await;
    assert_eq!(old.synod_with_long_timeout(&["backup", "saved"]).code, Some(0));
    old.kill_all();

    let trial = Machines::new();
    trial.init(&format!("--no-schedule --restore {}", old.path("saved").display()));
    assert!(!fs::read_to_string(trial.path(1, "node.toml")).unwrap().contains("[backup]"));
    drop(trial);

    let new = Machines::new();
    new.init(&format!("--skip-hash-check --restore {}", old.path("saved").display()));
    let id =
        synod_cluster::config::Cluster::read(&new.path(1, "tls/cluster.toml")).unwrap().cluster;
    let verify = format!("backup {} --verify", folder.path().display());
    new.wait_for(1, &verify, &format!("whole: cluster {id:016x}")).await;
    new.wait_for(1, "doctor", "ok       backup").await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_files_of_init_and_join_name_the_founding() {
    let machines = Machines::new();
    let ticket = machines.init("");
    machines.join(2, &ticket);
    let founding = |machine: u8| {
        let file = machines.path(machine, "tls/cluster.toml");
        synod_cluster::config::Cluster::read(&file).ok()?.founding
    };
    let first = until("the file names a founding", async || founding(1)).await;
    assert_eq!(founding(2), Some(first));
}
