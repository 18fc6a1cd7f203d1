//! Tests of the encodings of the link's frames.

use std::fmt::Debug;

use serde_json::json;
use synod_mapreduce_core::cluster::{Grant, JobId, Trust, WorkerInfo};

use super::*;

/// Checks that `message` survives both versions, and that 0.1.6 writes it with this payload.
fn check<T: Direction + Debug>(message: &T, old_payload: &[u8]) {
    for version in [release_0_1_6::VERSION, HELLO.newest] {
        let mut bytes = Vec::new();
        message.write(version, &mut bytes);
        let frame = frame::read(&mut bytes[..].into(), MAX_FRAME_BYTES).unwrap().unwrap();
        assert_eq!(format!("{:?}", T::read(version, &frame).unwrap()), format!("{message:?}"));
        if version == release_0_1_6::VERSION {
            assert_eq!((frame.kind, &frame.payload[..]), (0, old_payload), "{message:?}");
        }
    }
}

#[test]
fn all_frames_survive_both_versions() {
    let worker = WorkerId(7);
    let info =
        WorkerInfo { id: worker, name: "w".into(), address: "a:1".into(), node: None, slots: 2 };
    let report = Report { info, work: [].into(), is_full: true };
    check(&Up::Report(report), b"\x00\x07\x01w\x03a:1\x00\x02\x00\x01");
    check(&Up::Left { worker }, b"\x01\x07");

    check(&Down::Nodes { addresses: vec!["a:1".into()] }, b"\x00\x01\x03a:1");
    let orders = Orders { jobs: [JobId(9)].into(), ..Orders::default() };
    check(&Down::Orders(orders), b"\x01\x01\x09\x00\x00\x00\x00");
    check(&Down::Duplicate, b"\x02");
}

/// A worker whose program file was replaced may start the process of a step from another release.
#[test]
fn the_process_of_a_step_gets_the_trust_as_0_1_6_writes_it() {
    let grant = Grant::new(None, vec!["/in".into()], Trust::Isolated);
    let old = json!({ "user": null, "readable": ["/in", "trust:isolated"] });
    assert_eq!(json!(grant), old);
    assert_eq!(serde_json::from_value::<Grant>(old).unwrap(), grant);
}
