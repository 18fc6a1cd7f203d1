//! Configurations as people write them.

use super::properties::{Properties, Source};
use super::settings::Translation;

mod guards;

fn parsed(text: &str) -> Properties {
    let mut properties = Properties::default();
    properties.parse(text);
    properties
}

fn refusal(lines: &str) -> String {
    let mut properties = parsed(&format!("dataDir=/nonexistent\nclientPort=2181\n{lines}"));
    Translation::of(&mut properties).err().map(String::from).unwrap_or_default()
}

#[test]
fn a_file_is_read_as_java_reads_it() {
    let clean = parsed("dataDir=/data\nclientPort=2181\nserver.1=a:2888:3888;2181\n").values;
    for text in [
        "\u{feff}dataDir=/data\r\n\r\nclientPort=2181 \r\nserver.1=a:2888:3888;2181",
        "# a\r! b\rdataDir /data\rclientPort : 2181\rserver.1 = a\\:2888\\:3888;2181\r",
        "clientPort=1\ndataDir=/da\\\n   ta\nclient\\u0050ort\x0c2181\nserver.1=a:2888:3888;2181\n",
    ] {
        assert_eq!(parsed(text).values, clean, "{text:?}");
    }
}

#[test]
fn a_learner_that_requires_a_login_follows_no_server_without_one() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("myid"), "1").unwrap();
    for (is_required, expected) in [(false, "accept"), (true, "require")] {
        let mut properties = parsed(&format!(
            "dataDir={}\nclientPort=2181\nserver.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\n\
             quorum.auth.enableSasl=true\nquorum.auth.learnerRequireSasl={is_required}",
            dir.path().display()
        ));
        let settings = Translation::of(&mut properties).unwrap().settings;
        let mut entries = settings.iter().filter_map(|setting| setting.entry_of("zookeeper"));
        let (_, login) = entries.find(|(key, _)| *key == "quorum_login").unwrap();
        assert_eq!(login.as_str(), Some(expected));
    }
}

#[test]
fn tuning_passes_with_a_warning() {
    let mut properties =
        parsed("dataDir=/nonexistent\nclientPort=2181\ninitLimit=10\nautopurge.purgeInterval=1");
    assert_eq!(Translation::of(&mut properties).map(|own| own.client), Ok("0.0.0.0:2181".into()));
    assert!(properties.warnings.concat().ends_with("autopurge.purgeInterval initLimit"));
}

#[test]
fn the_flags_of_a_start_script_are_not_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let flag = "-Dzookeeper.sessionRequireClientSASLAuth=true";
    std::fs::write(dir.path().join("zoo.cfg"), "").unwrap();
    std::fs::write(
        dir.path().join("java.env"),
        format!("JVMFLAGS=\"{flag} -Dzookeeper.log.dir=a\""),
    )
    .unwrap();
    let refusals = |flags| {
        Properties::read(&dir.path().join("zoo.cfg"), flags, Source::Own).unwrap().refusals.concat()
    };
    assert!(refusals("").contains("sets sessionRequireClientSASLAuth, but"));
    assert_eq!(refusals(flag), "");
}

#[test]
fn everything_else_is_refused_by_name() {
    assert_eq!(refusal("sslQuorum=false\nssl.quorum.keyStore.location=a"), "");
    for (lines, named) in [
        ("tickTime=2s", "tickTime"),
        ("skipACL=maybe", "skipACL"),
        ("server.1=a:2888", "server.1"),
        ("server.1=a:1:2\nserver.2=b:1:2", "myid"),
        ("group.1=1:2", "hierarchical"),
        ("authProvider.1=com.example.Own", "com.example.Own"),
        ("quorum.auth.serverRequireSasl=true", "quorum.auth.learnerRequireSasl"),
    ] {
        assert!(refusal(lines).contains(named), "{lines}: {}", refusal(lines));
    }
}
