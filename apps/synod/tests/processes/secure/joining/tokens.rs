//! Tokens that do not count, and the credentials of users.

use std::time::Duration;

use super::*;

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_bad_token_gets_its_reason_and_changes_nothing() {
    let (machines, others) = (Machines::new(), Machines::new());
    let good = machines.init("--services kv");
    let (address, token) = good.split_once(' ').unwrap();
    let foreign = others.init("--services kv");
    let expired = machines.invite(1, "--valid 1s");
    let revoked = &machines.objects(1, "access invite")[0];
    machines.done(1, &format!("access revoke {}", revoked["id"].as_str().unwrap()));
    let of_laptop = machines.invite(1, "--user root");
    tokio::time::sleep(Duration::from_millis(2_100)).await;

    let before = machines.done(1, "access list");
    for (ticket, code, reason) in [
        (expired, 3, "the token has expired at"),
        (format!("{address} {}", revoked["token"].as_str().unwrap()), 3, "the token was revoked"),
        (format!("{address} {}", foreign.split_once(' ').unwrap().1), 3, "for another cluster"),
        (format!("{address} {}", &token[..token.len() - 1]), 2, "mistyped or incomplete"),
        (good.replace("member", "agent"), 2, "mistyped or incomplete"),
        (token.to_owned(), 2, "address before the token"),
        (of_laptop, 2, "use it with `synod connect`"),
    ] {
        let ran = machines.on(2, &format!("join {ticket} {}", machines.flags(2)));
        assert!(ran.code == Some(code) && ran.err.contains(reason), "{ran:?}");
        assert!(
            ran.err.contains("nothing was changed") && !ran.err.contains("synod-member"),
            "{ran:?}"
        );
        assert!(!machines.path(2, "").exists());
    }
    assert_eq!(machines.done(1, "access list"), before);

    // As an editor saves it, and from the environment.
    fs::write(
        machines.dir.path().join("token"),
        format!("\u{feff}{}\r\n\r\n", token.to_uppercase()),
    )
    .unwrap();
    machines.join(2, &format!("{address} --token-file token"));
    let mut again = machines.command(2, &format!("join {address} {}", machines.flags(2)));
    assert!(run(again.env("SYNOD_JOIN_TOKEN", token)).out.contains("Node 2 serves"));
    let other = machines.on(2, &format!("join {foreign} {}", machines.flags(2)));
    assert!(other.err.contains("this machine belongs to another cluster"), "{other:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_laptop_and_an_application_keep_their_user_until_their_keys_end() {
    let machines = Machines::new();
    machines.init("--services etcd");
    for words in ["roles grant shop read,write kv shop/", "users add shop --role shop"] {
        machines.done(1, words);
    }
    let connect = format!("connect {}", machines.invite(1, "--user shop"));
    for _ in 0..2 {
        assert!(machines.done(8, &connect).contains("as shop"));
    }
    assert!(machines.on(9, &connect).err.contains("only one laptop"));
    machines.done(8, "kv put shop/milk 3");
    assert!(machines.on(8, "access invite").err.contains("shop lacks admin"));

    let made = &machines.objects(1, "access credentials shop")[0];
    assert_eq!(machines.on(1, "access credentials shop").code, Some(2));
    let reads = || {
        let mut command = machines.command(7, "kv get shop/milk");
        for (name, setting) in
            [("CLUSTER", "ETCDCTL_ENDPOINTS"), ("CA", "TLS_CA"), ("CERT", "TLS_CERT")]
        {
            command.env(format!("SYNOD_{name}"), made["settings"][setting].as_str().unwrap());
        }
        run(&mut command).code == Some(0)
    };
    assert!(reads());
    machines.done(1, &format!("access revoke {}", made["id"].as_str().unwrap()));
    assert!(!reads());

    machines.done(8, "users me");
    for words in ["users remove shop", "users add shop"] {
        machines.done(1, words);
    }
    assert!(machines.on(8, "users me").err.contains("is revoked"));
}
