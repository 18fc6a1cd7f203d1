//! Key stores as `keytool` and `openssl` write them.

use std::fs;
use std::process::Command;

use synod_tls::{Connector, Files, Tls};
use synod_zookeeper_client::{Client, Options};

use super::ensemble::{Ensemble, Program};
use super::{create, options};
use crate::cluster::run;

/// Shell functions that make certificates, and stores with the password `secret`.
pub(super) const FUNCTIONS: &str = r#"
key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
tool() { keytool -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC -noprompt "$@"; }
authority() { openssl req -x509 $key -days 99 -subj /CN=$1 -keyout $1.key -out $1.pem; }
pack() { openssl pkcs12 -export -in $1.pem -inkey $1.key -passout pass:secret -out $1.new; mv $1.new $1.p12; }
issue() {
    printf 'subjectAltName=%s\n%s\n' "$3" "$4" >extensions
    openssl req $key -subj /CN=$1 -keyout $1.key |
        openssl x509 -req -days 99 -CA $2.pem -CAkey $2.key -out $1.pem ${3:+-extfile extensions}
    pack $1
}
jks() { tool -importkeystore -srckeystore $1.p12 -srcstorepass secret -destkeystore $1.jks -deststoretype JKS -deststorepass secret; }
trust() {
    case $2 in jks) type=JKS ;; *) type=PKCS12 ;; esac
    tool -importcert -file $1.pem -alias $1 -keystore trust.$2 -storetype $type -storepass secret
}
"#;

const STORES: &str = r#"
authority ca; issue ann ca DNS:ann; issue middle ca DNS:middle basicConstraints=CA:TRUE
key='-newkey rsa:2048 -nodes'; issue own middle IP:127.0.0.1
export_() { openssl pkcs12 -export -in own.pem -inkey own.key -certfile middle.pem "$@"; }
export_ -passout pass:secret -out own.p12
export_ -passout pass:secret -out old.p12 -legacy
export_ -passout pass: -out open.p12
openssl pkcs12 -export -nokeys -in ca.pem -passout pass:secret -out unmarked.p12
jks own; trust ca jks; trust ca p12
copy() { tool -importkeystore -srckeystore own.jks -srcstorepass secret -deststorepass secret "$@"; }
copy -destkeystore java.p12
copy -destkeystore java8.p12 -J-Dkeystore.pkcs12.legacy
printf 'secret\r\n' >password
head -c 900 own.jks >short.jks
"#;

/// Whether `keytool` and `openssl` are installed. If not, reports the test as skipped.
pub(super) fn has_tools() -> bool {
    let script = "command -v keytool && command -v openssl";
    let has_both = run(Command::new("sh").args(["-c", script])).code == Some(0);
    if !has_both {
        synod_skip::skipped("keytool or openssl is not installed");
    }
    has_both
}

#[tokio::test]
#[ignore = "long: starts many servers, or Java many times"]
async fn every_format_opens_and_a_wrong_password_is_named() {
    if !has_tools() {
        return;
    }
    let mut ensemble = Ensemble::new(1);
    let script = format!("{FUNCTIONS}{STORES}");
    run(Command::new("sh").args(["-ec", &script]).current_dir(ensemble.path(""))).expect_code(0);
    let lines = |keys: &str, password: &str, trust: &str| {
        format!(
            "client.portUnification=true\nssl.keyStore.location={keys}\nssl.keyStore.{password}\n\
             ssl.trustStore.location={trust}\nssl.trustStore.password=secret"
        )
    };

    for (keys, password, why) in [
        ("own.p12", "password=guess", "own.p12: the password is wrong"),
        ("old.p12", "password=", "old.p12: the password is wrong or missing"),
        ("own.jks", "password=guess", "own.jks: the password is wrong"),
        ("short.jks", "password=secret", "the file is damaged"),
        ("trust.jks", "password=secret", "it has no private key"),
        ("password", "password=secret", "cannot be read as PEM, PKCS12 or JKS"),
        ("own.jks", "passwordPath=missing", "missing: No such file"),
    ] {
        ensemble.configure(1, &lines(keys, password, "trust.jks"));
        let ran = run(&mut ensemble.command(1, Program::Synod));
        assert!(
            ran.code == Some(2) && ran.err.contains(why) && !ran.err.contains("guess"),
            "{ran:?}"
        );
        assert_eq!(fs::read_dir(ensemble.data(1)).unwrap().count(), 1);
    }

    let own = Some((ensemble.path("ann.pem"), ensemble.path("ann.key")));
    let tls = Tls::client(Files { own, ..Files::trusting(ensemble.path("ca.pem")) }).unwrap();
    for (keys, password, trust) in [
        ("own.p12", "password=secret", "unmarked.p12"),
        ("old.p12", "passwordPath=password", "trust.p12"),
        ("open.p12", "password=", "ca.pem"),
        ("own.jks", "passwordPath=password", "trust.jks"),
        ("java.p12", "password=secret", "trust.p12"),
        ("java8.p12", "password=secret", "trust.jks"),
    ] {
        ensemble.configure(1, &lines(keys, password, trust));
        ensemble.start(1, Program::Synod);
        let options = Options { connector: Connector::new(tls.clone()), ..options() };
        create(&Client::new(vec![ensemble.address(1)], options), "/a", b"", 0).await;
        ensemble.kill(1);
    }
}
