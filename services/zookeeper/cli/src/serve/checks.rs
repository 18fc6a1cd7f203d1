//! The checks with which ZooKeeper refuses a file, for settings that synod does not otherwise use.

use std::net::ToSocketAddrs;
use std::path::Path;

use synod_zookeeper_core::ensemble::Ensemble;

use super::properties::Properties;
use super::settings::read_id;

/// The tuning that ZooKeeper parses before it starts.
const NUMBERS: &str = "initLimit syncLimit connectToLearnerMasterLimit observerMasterPort electionAlg \
    clientPortListenBacklog autopurge.snapRetainCount autopurge.purgeInterval quorum.cnxn.threads.size \
    multiAddress.reachabilityCheckTimeoutMs jvm.pause.info-threshold.ms jvm.pause.warn-threshold.ms \
    jvm.pause.sleep.time.ms";
const SWITCHES: &str = "localSessionsEnabled localSessionsUpgradingEnabled syncEnabled standaloneEnabled \
    jvm.pause.monitor multiAddress.reachabilityCheckEnabled";

/// Adds an objection for each check that fails. Takes no setting.
pub(super) fn run(properties: &mut Properties, ensemble: &Ensemble, id_file: &Path) {
    let mut objections = Vec::new();
    let mut require =
        |holds: bool, rule: &str| objections.extend((!holds).then(|| rule.to_owned()));
    let text = |key: &str| properties.values.get(key).map(|value| value.to_ascii_lowercase());
    let number = |key: &str| text(key).and_then(|value| value.parse::<i32>().ok());
    let is_one_of = |key, words: [&str; 2]| text(key).is_none_or(|value| words.contains(&&*value));

    for key in NUMBERS.split_whitespace() {
        require(text(key).is_none() || number(key).is_some(), &format!("{key} must be a number"));
    }
    for key in SWITCHES.split_whitespace() {
        require(is_one_of(key, ["true", "false"]), &format!("{key} must be true or false"));
    }
    require(number("electionAlg").is_none_or(|number| number == 3), "electionAlg must be 3");
    require(number("tickTime") != Some(0), "tickTime must not be 0");
    let has_role = is_one_of("peerType", ["observer", "participant"]);
    require(has_role, "peerType must be observer or participant");
    for port in ["clientPort", "secureClientPort"] {
        let is_used = text(&format!("{port}Address")).is_none() || number(port).unwrap_or(0) != 0;
        require(is_used, &format!("{port}Address needs {port}"));
    }

    let id = read_id(id_file).ok();
    require(id != Some(None), "myid must hold a number");

    let voters = ensemble.voters().count();
    if voters > 1 || text("standaloneEnabled").is_some_and(|value| value == "false") {
        require(voters > 0, "standaloneEnabled=false needs a line server.N");
        require(id.is_some(), "an ensemble needs the file myid");
        for key in ["initLimit", "syncLimit"] {
            require(number(key).unwrap_or(0) != 0, &format!("an ensemble needs {key}"));
        }
    } else {
        let has_observers = ensemble.members.len() > voters;
        require(!has_observers, "observers of a single voter need standaloneEnabled=false");
    }
    properties.objections.extend(objections);
}

/// Whether the address from `clientPort` agrees with that in the server's own line.
pub(super) fn is_same_client(given: &str, listed: &str) -> bool {
    let resolved = |address: &str| Vec::from_iter(address.to_socket_addrs().into_iter().flatten());
    given == listed
        || resolved(given).iter().any(|given| {
            let port = format!(":{}", given.port());
            given.ip().is_unspecified() && listed.ends_with(&port)
                || resolved(listed).contains(given)
        })
}
