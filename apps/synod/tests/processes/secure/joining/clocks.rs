//! Machines whose clocks are wrong.

use base64::prelude::{BASE64_STANDARD, Engine};

use super::*;
use crate::preload::ShiftedClock;

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_wrong_clock_spoils_no_authority_and_doctor_names_that_of_an_agent() {
    let mut machines = Machines::new();
    let clock = ShiftedClock::new(machines.dir.path(), 60 - synod_io::clock::now_s() as i64);
    machines.variables.push(("LD_PRELOAD", &*clock.library.display().to_string().leak()));
    let ran = machines.on(1, &format!("init {}", machines.flags(1)));
    assert!(ran.code == Some(2) && ran.err.contains("clock shows 1970"), "{ran:?}");
    assert!(!machines.path(1, "tls").exists());

    clock.set_ahead(8 * 3_600);
    machines.init("--services tasks");
    let authority = fs::read_to_string(machines.path(1, "tls/ca.pem")).unwrap();
    let der =
        BASE64_STANDARD.decode(authority.split("-----").nth(2).unwrap().replace('\n', "")).unwrap();
    assert!(der.windows(13).any(|date| date == b"000101000000Z"), "it is valid from 2000");
    clock.set_ahead(0);
    machines.variables.clear();
    machines.wait_for(1, "doctor", "ok       certificates").await;

    let folder = tempfile::tempdir().unwrap();
    let agent_clock = ShiftedClock::new(folder.path(), 0);
    let ticket = machines.invite(1, "--agent");
    machines.variables.push(("LD_PRELOAD", &*agent_clock.library.display().to_string().leak()));
    machines.join(2, &ticket);
    machines.variables.clear();
    agent_clock.set_ahead(86_400);
    machines.wait_for(1, "doctor", " ahead)").await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_certificate_that_is_issued_under_a_clock_ahead_ends_no_other() {
    let mut machines = Machines::new();
    let clock = ShiftedClock::new(machines.dir.path(), 0);
    machines.variables.push(("LD_PRELOAD", &*clock.library.display().to_string().leak()));
    machines.init("--services kv");
    machines.done(1, "users add shop");
    machines.done(1, "access credentials shop --valid 1h --out first");

    clock.set_ahead(2 * 3_600);
    machines.done(1, "access credentials shop --out second");
    clock.set_ahead(0);
    let holders = machines.holders(1);
    assert_eq!(holders.iter().filter(|holder| holder.contains("shop")).count(), 2, "{holders:?}");
}
