//! The rules of the roster, of tokens for joining, and of the memory of being secure.

use super::*;
use crate::trust::{Admission, Authority, Holder, Invitation, Role, Roster, TrustCommand};

const NOW_S: u64 = 1_000;

fn change(rights: &mut Rights, command: &TrustCommand) -> Response {
    let response = rights.apply(Index(1), &command.encode(NOW_S));
    let restored = rights.restore(Rights::chunks(&rights.freeze())).unwrap();
    assert_eq!(restored, *rights, "a snapshot has the whole state");
    response
}

fn authority(key: &str, predecessor: Option<&str>) -> Authority {
    let predecessor = predecessor.map(|key| (key.into(), String::new()));
    Authority { key: key.into(), certificate: String::new(), predecessor }
}

/// A cluster with the user ann, and the tokens 1 for members, 2 for storage nodes and 3 for ann.
fn with_tokens() -> Rights {
    let mut rights = Rights::default();
    apply(&mut rights, &add("ann", &[], None)).unwrap();
    let roster =
        Roster { cluster: 7, authorities: vec![authority("0", None)], ..Roster::default() };
    change(&mut rights, &TrustCommand::Adopt(roster)).unwrap();
    for (token, role) in
        (1..).zip([Role::Member, Role::Worker("fs".into()), Role::User("ann".into())])
    {
        let invitation = Invitation { role, expires_s: NOW_S, is_used: false };
        change(&mut rights, &TrustCommand::Invite([token; 32], invitation)).unwrap();
    }
    rights
}

fn admit(rights: &mut Rights, token: u8, key: &str, host: &str) -> Response {
    let (key, host) = (key.into(), host.into());
    let admission = Admission {
        invitation: [token; 32],
        key,
        host,
        node: None,
        last_member: 1,
        expires_s: NOW_S,
    };
    change(rights, &TrustCommand::Admit(admission))
}

#[test]
fn a_token_gives_only_its_role_and_a_repetition_gives_the_same_id() {
    let mut rights = with_tokens();
    for (key, host) in [("a", "db2"), ("b", "db3"), ("a", "db2")] {
        admit(&mut rights, 1, key, host).unwrap();
    }
    let holders = &rights.roster().unwrap().holders;
    assert!(matches!(
        (&holders["a"], &holders["b"]),
        (Holder::Member { node: 2, .. }, Holder::Member { node: 3, .. })
    ));

    assert!(admit(&mut rights, 3, "a", "").unwrap_err().contains("recorded for \"node\""));
    assert!(admit(&mut rights, 2, "c", "db2").unwrap_err().contains("cannot share db2"));
    assert!(admit(&mut rights, 4, "c", "db4").unwrap_err().contains("revoked"));
    admit(&mut rights, 3, "laptop", "").unwrap();
    admit(&mut rights, 3, "laptop", "").unwrap();
    assert!(admit(&mut rights, 3, "another", "").unwrap_err().contains("only one laptop"));
}

#[test]
fn the_end_of_a_member_ends_all_tokens_and_that_of_a_user_her_keys() {
    let mut rights = with_tokens();
    admit(&mut rights, 1, "a", "db2").unwrap();
    admit(&mut rights, 3, "laptop", "").unwrap();
    apply(&mut rights, &Command::RemoveUser("ann".into())).unwrap();
    assert_eq!((rights.roster().unwrap().holders.len(), rights.invitations().len()), (1, 2));

    change(
        &mut rights,
        &TrustCommand::Dismiss { key: "a".into(), id: String::new(), secret: [9; 32] },
    )
    .unwrap();
    assert!(rights.invitations().is_empty() && rights.session_secret() == Some([9; 32]));
}

#[test]
fn a_rotation_keeps_the_chain_short_enough_for_clients() {
    let mut rights = with_tokens();
    let mut rotate = |number: u8, forgets_older| {
        let new = authority(&number.to_string(), Some(&(number - 1).to_string()));
        change(&mut rights, &TrustCommand::Rotate(new, forgets_older))
    };
    (1..5).for_each(|number| rotate(number, false).unwrap());
    assert!(rotate(5, false).unwrap_err().contains("--forget-older"));
    rotate(5, true).unwrap();
    assert_eq!((rights.roster().unwrap().authorities.len(), rights.invitations().len()), (2, 0));
}

#[test]
fn a_cluster_is_secure_once_all_its_members_require_tls() {
    let mut rights = Rights::default();
    let require = |cluster, node| TrustCommand::RequireTls { cluster, node, members: vec![1, 2] };

    // The first record is that of the cluster whose backup was restored.
    for (cluster, node, is_secured) in [(6, 1, false), (7, 2, false), (7, 1, true)] {
        change(&mut rights, &require(cluster, node)).unwrap();
        assert_eq!(rights.is_secured(), is_secured);
    }
    change(&mut rights, &TrustCommand::Open(NOW_S + 1)).unwrap();
    assert!(change(&mut rights, &require(7, 1)).is_err() && !rights.is_secured());
}

#[test]
fn the_released_commands_leave_no_row_that_earlier_releases_cannot_read() {
    let mut rights = Rights::default();
    for command in [add("ann", &[], None), Command::RemoveUser("ann".into()), add("ann", &[], None)]
    {
        apply(&mut rights, &command).unwrap();
    }
    assert_eq!(Rights::chunks(&rights).count(), ["root", "ann"].len());
}
