//! Storage nodes and agents do their work, renew their certificates, and have no other right.

use std::net::Ipv4Addr;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};

use super::*;

fn certifies_its_host(machines: &Machines, machine: u8) -> bool {
    let chain = fs::read_to_string(machines.path(machine, "tls/cert.pem")).unwrap();
    let der =
        BASE64_STANDARD.decode(chain.split("-----").nth(2).unwrap().replace('\n', "")).unwrap();
    let address = machines.host(machine).parse::<Ipv4Addr>().unwrap();
    der.windows(4).any(|bytes| bytes == address.octets())
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn workers_work_beyond_their_first_certificates_and_get_no_rights_of_a_member() {
    let machines = Machines::new();
    machines.init("--services fs,tasks --lifetime 20s");
    let storage = machines.invite(1, "--storage");
    fs::create_dir(machines.dir.path().join("disk5")).unwrap();
    for machine in [2, 3] {
        fs::create_dir(machines.dir.path().join(format!("disk{machine}"))).unwrap();
        assert!(
            machines
                .join(machine, &format!("{storage} --disk disk{machine}"))
                .contains("is a storage node")
        );
    }
    assert!(machines.join(4, &machines.invite(1, "--agent")).contains("is an agent"));
    assert_eq!(machines.holders(1), ["fs:2", "fs:3", "node-1", "tasks:4"]);

    // An agent chooses its host, so a certificate for that host would let it pose as any server.
    assert_eq!([2, 4].map(|machine| certifies_its_host(&machines, machine)), [true, false]);

    // One of them is off while its certificate expires.
    machines.kill(3).await;
    tokio::time::sleep(Duration::from_secs(21)).await;
    machines.done(3, &format!("join {}", machines.flags(3)));
    fs::write(machines.dir.path().join("file"), vec![7; 200_000]).unwrap();
    machines.done(1, "fs put file /file");
    until("the file has three copies", async || {
        (machines.on(1, "fs health").code == Some(0)).then_some(())
    })
    .await;
    assert_eq!(machines.objects(1, "tasks agents").len(), 2);

    for machine in [2, 4] {
        for words in [
            "kv get a",
            "users list",
            "access invite",
            "backup stolen",
            "members lead 1",
            "tasks run -- true",
        ] {
            let ran = machines.on(machine, words);
            assert!(
                ran.code != Some(0) && ran.err.contains("lacks"),
                "{machine}, {words}: {ran:?}"
            );
        }
        let mut names = fs::read_dir(machines.path(machine, "tls"))
            .unwrap()
            .map(|entry| entry.unwrap().file_name());
        assert!(!names.any(|name| name.to_string_lossy().starts_with("authority")));
    }
    assert!(machines.on(4, "fs cat /file").err.contains("lacks"));

    machines.done(1, "access revoke fs:2");
    assert!(machines.on(2, "users me").err.contains("is revoked"));

    // The machine knows its token, so that ends with its key.
    let ran = machines.on(5, &format!("join {storage} --disk disk5 {}", machines.flags(5)));
    assert!(ran.err.contains("the token was revoked"), "{ran:?}");
    assert_ne!(machines.on(2, &format!("join {}", machines.flags(2))).code, Some(0));
}
