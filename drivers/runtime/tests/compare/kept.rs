//! The limits on kept states, and the standing of a copy.

use std::sync::atomic::Ordering::Relaxed;

use synod_engine::NodeId;
use synod_runtime::Standing;

use super::{Member, cluster, write_until_snapshot};
use crate::harness::until;

impl Member {
    fn kept_count(&self) -> usize {
        self.handle().comparison().unwrap().kept_states().len()
    }
}

/// Stops the member `at`, and starts it again when it needs a snapshot. Returns once it has one.
async fn catch_up_by_snapshot(members: &mut [Member; 3], at: usize) {
    members[at].node.take().unwrap().shutdown().await;
    let others = [(at + 1) % 3, (at + 2) % 3];
    for other in others.repeat(2) {
        write_until_snapshot(&members[..], other).await;
    }
    let last = members[others[0]].handle().status().log.last;
    members[at].start();
    until("it catches up", || members[at].handle().status().log.last >= last).await;
}

#[tokio::test]
async fn a_follower_catches_up_any_number_of_times_in_a_lasting_dispute() {
    let mut members = cluster(Some(3_600_000), |_| ()).await;

    // The comparison after the start must not fall between the two changes.
    until("all agree", || members.iter().all(|member| member.standing() == Standing::Agrees)).await;
    members[0].change_first("one").await;
    members[1].change_first("two").await;
    members[2].compare_until(&Standing::Disputed(vec![NodeId(1), NodeId(2)])).await;
    write_until_snapshot(&members, 2).await;
    for _ in 0..6 {
        catch_up_by_snapshot(&mut members, 2).await;
        members[2].handle().node().compare().await;
    }
    assert!(members[2].keeps("right"));
    assert_eq!(members[2].kept_count(), 1);
}

#[tokio::test]
async fn a_replica_that_cannot_be_kept_reports_that_and_goes_on_when_it_can() {
    let members = cluster(None, |_| ()).await;
    let member = &members[0];
    let failure = || member.handle().comparison().unwrap().keep_failure();
    member.fails_snapshots.store(true, Relaxed);
    member.change_first("wrong").await;
    member.compare_until(&Standing::Differs).await;
    until("the failure is reported", || failure().is_some()).await;
    assert!(!member.was_replaced());

    member.fails_snapshots.store(false, Relaxed);
    until("it is replaced", || member.was_replaced()).await;
    assert!(member.keeps("wrong") && failure().is_none());
}

#[tokio::test]
async fn a_restart_during_a_replacement_keeps_no_second_state() {
    let mut members = cluster(None, |_| ()).await;
    members[0].snapshot().await;
    members[0].change_first("wrong").await;
    members[1..].iter().for_each(|member| member.fails_snapshots.store(true, Relaxed));
    members[0].compare_until(&Standing::Differs).await;
    until("the state is kept", || members[0].keeps("wrong")).await;

    members[0].start();
    members[1..].iter().for_each(|member| member.fails_snapshots.store(false, Relaxed));
    until("it is replaced", || members[0].was_replaced()).await;
    assert_eq!(members[0].kept_count(), 1);
}

#[tokio::test]
async fn a_copy_agrees_although_the_group_is_switched_off_on_a_member() {
    let mut members = cluster(None, |_| ()).await;
    catch_up_by_snapshot(&mut members, 1).await;
    members[2].node.take().unwrap().shutdown().await;
    members[2].group = synod_engine::GroupId(1);
    members[2].start();

    members[1].compare_until(&Standing::Agrees).await;
    assert!(members[1].is_copy());
}
