//! The servers' ports under `serve`: unprotected, and with the settings that Strimzi, Bitnami and
//! Confluent generate. The clients run on another machine.

use std::fs;
use std::time::Duration;

use synod_tls::{Connector, Files, Tls};
use synod_zookeeper_client::{Client, Error, Options, Request};

use super::ensemble::{JAR, has_zookeeper, java};
use super::machines::{Machines, OUTSIDE};
use super::stores::{FUNCTIONS, has_tools};
use super::{client, create, exchange, options, read, word};
use crate::cluster::{run, until};

const BY_ADDRESS: &str =
    "server.1=10.9.0.1:2888:3888\nserver.2=10.9.0.2:2888:3888\nserver.3=10.9.0.3:2888:3888\n";
const BY_NAME: &str = "server.1=zk1.nodes.test:2888:3888\nserver.2=zk2.nodes.test:2888:3888\nserver.3=zk3.nodes.test:2888:3888\n";
const SERVES: &str = "mode=Serving";

/// A client of the first server that shows the certificate `NAME.pem`, if any.
fn secure_client(machines: &Machines, port: u16, name: Option<&str>) -> Client {
    let own = name.map(|name| machines.path(&format!("{name}.pem")));
    let own = own.map(|certificate| (certificate.clone(), certificate.with_extension("key")));
    let tls = Tls::client(Files { own, ..Files::trusting(machines.path("ca.pem")) }).unwrap();
    let (connector, connect_timeout) = (Connector::new(tls), Duration::from_millis(500));
    Client::new(
        vec![format!("10.9.0.1:{port}")],
        Options { connector, connect_timeout, ..options() },
    )
}

/// Runs ZooKeeper's shell over TLS, with `ann.STORE` and `trust.STORE`. Returns its output.
fn shell(machines: &Machines, port: u16, store: &str, script: &str) -> String {
    fs::write(machines.path("script"), format!("{script}\nquit\n")).unwrap();
    let netty = ["resolver", "buffer", "codec", "transport-native-unix-common"];
    let netty = netty.map(|name| format!(":/usr/share/java/netty-{name}.jar")).concat();
    let mut shell = java(&format!("{JAR}{netty}"));
    for setting in [
        "client.secure=true",
        "clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty",
        &format!("ssl.keyStore.location=ann.{store}"),
        &format!("ssl.trustStore.location=trust.{store}"),
        "ssl.keyStore.password=secret",
        "ssl.trustStore.password=secret",
    ] {
        shell.arg(format!("-Dzookeeper.{setting}"));
    }
    shell.args(["org.apache.zookeeper.ZooKeeperMain", "-server", &format!("10.9.0.1:{port}")]);
    let script = fs::File::open(machines.path("script")).unwrap();
    let ran = run(shell.current_dir(machines.path("")).stdin(script));
    ran.out + &ran.err
}

/// The lines for the key store `zk$ID.STORE` and the trust store `trust.STORE`, for clients and servers.
fn stores(store: &str) -> String {
    let lines = |prefix| {
        format!(
            "{prefix}.keyStore.location=zk$ID.{store}\n{prefix}.keyStore.password=secret\n\
             {prefix}.trustStore.location=trust.{store}\n{prefix}.trustStore.password=secret\n"
        )
    };
    let factory = "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n";
    ["ssl", "ssl.quorum"].map(lines).concat() + factory + "sslQuorum=true\n"
}

/// Runs a node outside that claims to be the third server, and waits until its link is refused.
async fn refuses_impostor(machines: &mut Machines) {
    let file = fs::read_to_string(machines.path("data1/synod-cluster.toml")).unwrap();
    let file = file
        .replace("zk3.nodes.test", "10.9.0.9")
        .replace("zk", "10.9.0.")
        .replace(".nodes.test", "");
    fs::write(machines.path("impostor.toml"), format!("id = 3\ndir = 'impostor'\n{file}")).unwrap();
    machines.spawn(OUTSIDE, "node --config impostor.toml --insecure", "");
    machines.logs(&[1, 2], "refused a peer: 10.9.0.9 is no listed server").await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn without_protection_only_the_servers_machines_get_data() {
    let Some(mut machines) = Machines::new().await else { return };
    let lines = format!("clientPort=2181\n{BY_NAME}");
    (1..=3).for_each(|server| machines.serve(server, &lines, ""));
    create(&client(&["10.9.0.1:2181".into()]), "/a", b"v", 0).await;
    machines.logs(&[1], "warning: the servers require neither TLS nor a login").await;
    machines.is_operable(3).await;
    machines.is_closed();
    for port in [2888, 3888] {
        for (path, status) in [
            ("/zookeeper/export", "403"),
            ("/backup", "403"),
            ("/backup/settings", "403"),
            ("/console/doctor", "403"),
            ("/console/nodes/2", "403"),
            ("/health/services", "403"),
            ("/metrics", "200"),
            ("/healthz", "200"),
        ] {
            let request =
                format!("GET {path} HTTP/1.1\r\nhost: 10.9.0.1\r\nconnection: close\r\n\r\n");
            let answer = exchange(&format!("10.9.0.1:{port}"), request.as_bytes()).await;
            assert_eq!(str::from_utf8(&answer[9..12]), Ok(status), "{path} at {port}");
        }
    }

    machines.stop(3);
    refuses_impostor(&mut machines).await;

    // Only its own file lists this observer, until a setting admits its address.
    let observer = format!("clientPort=2181\n{BY_ADDRESS}server.9=10.9.0.9:2888:3888:observer");
    machines.serve(OUTSIDE, &observer, "");
    machines.logs(&[OUTSIDE], "is no listed server").await;
    assert!(word("10.9.0.9:2181", "srvr").await.contains("not currently serving"));
    let lines = format!("{lines}synod.zookeeper.server_networks=['10.9.0.8/29']");
    (1..=3).for_each(|server| machines.serve(server, &lines, ""));
    assert_eq!(read(&client(&["10.9.0.9:2181".into()]), "/a").await.unwrap().0, b"v");
}

#[tokio::test]
#[ignore = "long: starts many servers, or Java many times"]
async fn the_settings_of_strimzi_require_certificates_for_the_right_hosts() {
    if !has_tools() || !has_zookeeper() {
        return;
    }
    let Some(mut machines) = Machines::new().await else { return };
    machines.shell(&format!(
        "{FUNCTIONS} authority ca; authority other; trust ca p12
         issue zk1 ca DNS:zk1.nodes.test,IP:10.9.0.1; issue zk2 ca 'DNS:*.nodes.test'
         issue zk3 ca DNS:zk1.nodes.test; issue ann ca DNS:ann.test; issue eve other DNS:eve.test"
    ));
    let lines = |server: usize| {
        let servers = BY_NAME.replace(&format!("zk{server}.nodes.test"), "0.0.0.0");
        format!(
            "4lw.commands.whitelist=*\nstandaloneEnabled=false\nreconfigEnabled=true\nsecureClientPort=2181\n\
             ssl.clientAuth=need\nssl.quorum.clientAuth=need\nssl.keyStore.type=PKCS12\n\
             ssl.quorum.trustStore.type=PKCS12\nssl.protocol=TLSv1.3\nssl.quorum.protocol=TLSv1.3\n\
             ssl.enabledProtocols=TLSv1.3,TLSv1.2\nssl.quorum.enabledProtocols=TLSv1.3,TLSv1.2\n\
             ssl.quorum.ciphersuites: TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA,TLS_AES_256_GCM_SHA384\n{}{}",
            stores("p12"),
            servers.replace('\n', ":participant;127.0.0.1:12181\n")
        )
    };
    (1..=3).for_each(|server| machines.serve(server, &lines(server), ""));
    machines.logs(&[1], SERVES).await;
    machines.logs(&[1, 2, 3], "the certificate of 10.9.0.3 is for other hosts").await;
    let output = shell(&machines, 2181, "p12", "create /a v auth::cdrwa\ngetAcl /a");
    assert!(output.contains("'x509,'CN=ann"), "{output}");
    for name in [None, Some("eve")] {
        let answer = secure_client(&machines, 2181, name).call(&Request::WhoAmI).await;
        assert_eq!(answer, Err(Error::ConnectionLoss));
    }
    assert_eq!(word("10.9.0.1:2181", "ruok").await, "");
    machines.is_closed();

    // A client's certificate has the same authority, and is not valid for the client's address.
    let mut export = machines.command(OUTSIDE, env!("CARGO_BIN_EXE_synod"));
    export.args(["zookeeper", "export", "stolen", "--cluster", "10.9.0.1:3888"]);
    let ran = run(export.env("SYNOD_CA", "ca.pem").env("SYNOD_CERT", "ann.pem"));
    assert!(ran.err.contains("is for other hosts (ann.test)"), "{ran:?}");

    // A renewed store needs no restart.
    assert!(!machines.log(3).contains(SERVES));
    machines.shell(&format!("{FUNCTIONS} issue zk3 ca DNS:zk3.nodes.test"));
    machines.logs(&[3], SERVES).await;
    machines.is_operable(3).await;
}

/// Writes a server's JAAS file, in which it logs in with this password.
fn write_jaas(machines: &Machines, server: usize, password: &str) {
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    let text = format!(
        "Server {{ {module}\n user_ann=\"pw\";\n}};\n\
         QuorumLearner {{ {module}\n username=\"peer\"\n password=\"{password}\";\n}};\n\
         QuorumServer {{ {module}\n user_old=\"other\"\n user_peer=\"right\";\n}};\n"
    );
    fs::write(machines.path(&format!("jaas{server}")), text).unwrap();
}

/// Runs Bitnami's login between servers, with further lines. The third has a wrong password at first.
async fn bitnami(machines: &mut Machines, lines: &str, refusal: &str) {
    let lines = format!(
        "clientPort=2181\nmaxCnxns=0\npreAllocSize=65536\nquorumListenOnAllIPs=false\nadmin.enableServer=false\n\
         authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\nrequireClientAuthScheme=sasl\n\
         quorum.auth.enableSasl=true\nquorum.auth.learnerRequireSasl=true\nquorum.auth.serverRequireSasl=true\n\
         quorum.auth.learner.saslLoginContext=QuorumLearner\nquorum.auth.server.saslLoginContext=QuorumServer\n\
         {lines}{}",
        BY_NAME.replace('\n', ";2181\n")
    );
    for (server, password) in [(1, "right"), (2, "right"), (3, "wrong")] {
        write_jaas(machines, server, password);
        let flags = "-Djava.security.auth.login.config=jaas$ID -Dzookeeper.electionPortBindRetry=0";
        machines.serve(server, &lines, flags);
    }
    create(&client(&["10.9.0.1:2181".into()]), "/a", b"v", 0).await;
    machines.logs(&[1, 2, 3], refusal).await;
    machines.is_closed();
    assert!(!machines.log(3).contains(SERVES) && !machines.log(1).contains("neither TLS"));

    write_jaas(machines, 3, "right");
    assert_eq!(read(&client(&["10.9.0.3:2181".into()]), "/a").await.unwrap().0, b"v");
    machines.is_operable(3).await;
    machines.synod(3, "zookeeper get /a --cluster data3/synod-cluster.toml").expect_code(0);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_login_of_bitnami_keeps_out_a_server_with_a_wrong_password() {
    let Some(mut machines) = Machines::new().await else { return };
    bitnami(&mut machines, "", "certificate").await;
}

#[tokio::test]
#[ignore = "long: starts many servers, or Java many times"]
async fn the_tls_of_bitnami_does_not_replace_its_login() {
    if !has_tools() {
        return;
    }
    let Some(mut machines) = Machines::new().await else { return };
    // Without `ssl.quorum.clientAuth`, ZooKeeper accepts certificates that are only for servers.
    machines.shell(&format!(
        "{FUNCTIONS} authority ca; trust ca jks
         for id in 1 2 3; do
             issue zk$id ca DNS:zk$id.nodes.test,IP:10.9.0.$id extendedKeyUsage=serverAuth; jks zk$id
         done"
    ));
    let lines = "client.secure=true\nsecureClientPort=3181\nssl.clientAuth=none\nssl.quorum.clientAuth=none\n";
    bitnami(&mut machines, &(stores("jks") + lines), "has no user and password").await;
    assert_eq!(read(&secure_client(&machines, 3181, None), "/a").await.unwrap().0, b"v");
}

#[tokio::test]
#[ignore = "long: starts many servers, or Java many times"]
async fn the_settings_of_confluent_limit_versions_and_suites() {
    if !has_tools() || !has_zookeeper() {
        return;
    }
    let Some(mut machines) = Machines::new().await else { return };
    // The second server's certificate is of version 1, and the third has signed its own.
    machines.shell(&format!(
        "{FUNCTIONS} authority ca; issue zk1 ca IP:10.9.0.1; issue ann ca; issue zk2.nodes.test ca
         authority zk3.nodes.test; pack zk3.nodes.test; trust ca jks; trust zk3.nodes.test jks
         mv zk2.nodes.test.p12 zk2.p12; mv zk3.nodes.test.p12 zk3.p12
         for name in zk1 zk2 zk3 ann; do jks $name; done"
    ));
    let lines = format!(
        "dataLogDir=log$ID\nsecureClientPort=2182\nssl.keyStore.type=JKS\nssl.clientAuth=need\nssl.authProvider=x509\n\
         authProvider.x509=org.apache.zookeeper.server.auth.X509AuthenticationProvider\n\
         ssl.enabledProtocols=TLSv1.2\nssl.hostnameVerification=true\nssl.crl=false\nssl.quorum.ocsp=false\n\
         ssl.ciphersuites=TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,TLS_AES_256_GCM_SHA384\n\
         ssl.quorum.enabledProtocols=TLSv1.2\nssl.quorum.hostnameVerification=true\n{}{BY_NAME}",
        stores("jks")
    );
    (1..=3).for_each(|server| machines.serve(server, &lines, ""));
    for server in 1..=3 {
        machines.logs(&[server], SERVES).await;
    }
    let output = shell(&machines, 2182, "jks", "whoami");
    assert!(output.contains("x509: CN=ann"), "{output}");
    for (port, options, is_accepted) in [
        (2182, "-cipher ECDHE-ECDSA-AES256-GCM-SHA384", true),
        (2182, "-cipher ECDHE-ECDSA-AES128-GCM-SHA256", false),
        (2182, "-tls1_3", false),
        (3888, "-tls1_2", true),
        (3888, "-tls1_3", false),
    ] {
        let words =
            format!("s_client -cert ann.pem -key ann.key -connect 10.9.0.1:{port} {options}");
        let ran = run(machines.command(OUTSIDE, "openssl").args(words.split(' ')));
        assert_eq!(ran.code == Some(0), is_accepted, "{words}: {ran:?}");
    }
    machines.is_closed();
    machines.is_operable(2).await;

    // The backup holds no password, and can be restored where the stores are missing.
    (1..=3).for_each(|server| machines.stop(server));
    machines.shell("! grep -q secret saved.backup data2/synod-node.toml; rm -r *.jks data?");
    let ran = machines.synod(OUTSIDE, "restore saved.backup --dir restored --default-settings");
    assert_eq!(ran.code, Some(0), "{ran:?}");
    machines.spawn(OUTSIDE, "up --dir restored", "");
    let export = "zookeeper export again --cluster restored/cluster.toml";
    until("the tree is exported", async || {
        machines.synod(OUTSIDE, export).code.filter(|code| *code == 0)
    })
    .await;
}

#[tokio::test]
#[ignore = "long: starts many servers, or Java many times"]
async fn a_running_ensemble_moves_to_a_login_one_server_at_a_time() {
    let Some(mut machines) = Machines::new().await else { return };
    let mut lines = format!("clientPort=2181\n{BY_ADDRESS}");
    let flags = "-Djava.security.auth.login.config=jaas$ID";
    for server in 1..=3 {
        write_jaas(&machines, server, "right");
        machines.serve(server, &lines, flags);
    }
    for server in 1..=3 {
        machines.logs(&[server], SERVES).await;
    }
    for step in ["enableSasl=true\n", "learnerRequireSasl=true\n"] {
        lines = format!("{lines}quorum.auth.{step}");
        for server in 1..=3 {
            machines.serve(server, &lines, flags);
            machines.logs(&[server], SERVES).await;
        }
    }
    machines.is_operable(1).await;
}
