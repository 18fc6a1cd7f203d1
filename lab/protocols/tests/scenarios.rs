//! Every guided scenario ends as its text says, with and without its rule, and free play survives
//! random commands.

use synod_lab_protocols::SYSTEMS;

macro_rules! verified {
    ($($test:ident: $name:literal,)+) => {
        $(#[test]
        fn $test() {
            synod_lab::verify(SYSTEMS.iter().find(|spec| spec.name == $name).expect("a system"));
        })+

        #[test]
        fn no_system_is_left_out() {
            assert_eq!(SYSTEMS.iter().map(|spec| spec.name).collect::<Vec<_>>(), [$($name),+]);
        }
    };
}

verified! {
    raft: "raft",
    paxos: "paxos",
    zab: "zab",
    basic_paxos: "basic-paxos",
    bully: "bully",
    ring: "ring",
    maximum: "maximum",
    zookeeper: "fle",
    redis: "failover",
    mongodb: "mongodb",
    anti_entropy: "anti-entropy",
    rumors: "rumor-mongering",
    swim: "swim",
    multicast: "multicast",
    gfs: "gfs",
}
