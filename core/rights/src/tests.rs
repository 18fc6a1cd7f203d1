//! Tests of the crate's guarantees, and of prefixes against all names of a small universe.

mod extremes;
mod trust;

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};

use synod_consensus::{Index, StateMachine};

use crate::{Command, Kind, Names, Password, Permission, Proof, ROOT, Response, Rights, Token};

const PASSWORD: Password = Password::Argon2id { salt: [1; 16], hash: [2; 32] };

fn reads(prefix: &str) -> Permission {
    Permission { service: "kv".into(), prefix: prefix.into(), kind: Kind::Read }
}

fn apply(rights: &mut Rights, command: &Command) -> Response {
    rights.apply(Index(1), &synod_codec::to_vec(command))
}

fn add(user: &str, roles: &[&str], password: Option<Password>) -> Command {
    let roles = roles.iter().map(ToString::to_string).collect();
    Command::AddUser { user: user.into(), roles, password, key: [3; 32] }
}

fn token(user: &str, name: &str, digest: u8) -> Command {
    Command::AddToken(Token {
        user: user.into(),
        name: name.into(),
        digest: [digest; 32],
        expires_s: None,
    })
}

/// Ann reads below `a/`, and has a password and a token.
fn with_ann() -> Rights {
    let mut rights = Rights::default();
    let grant = Command::Grant("readers".into(), vec![reads("a/")]);
    for command in [grant, add("ann", &["readers"], Some(PASSWORD)), token("ann", "ci", 4)] {
        apply(&mut rights, &command).unwrap();
    }
    rights
}

#[test]
fn a_range_is_covered_exactly_if_all_names_in_it_begin_with_the_prefix() {
    let words = |letters: &[u8], length: usize| {
        let mut words = vec![Vec::new()];
        for _ in 0..length {
            let longer = words.iter().flat_map(|word| {
                letters.iter().map(move |letter| [&word[..], &[*letter]].concat())
            });
            words = longer.chain([Vec::new()]).collect();
        }
        words
    };
    let (bounds, names) = (words(b"\0abc", 3), words(b"\0abc\xff", 4));
    for prefix in words(b"ab", 2) {
        let permission = reads(&String::from_utf8(prefix.clone()).unwrap());
        for start in &bounds {
            for end in
                bounds.iter().filter(|end| *end > start).map(|end| Some(&end[..])).chain([None])
            {
                let mut within = names
                    .iter()
                    .filter(|name| *name >= start && end.is_none_or(|end| &name[..] < end));
                let is_covered = permission.covers(Kind::Read.on("kv", Names::Range(start, end)));
                assert_eq!(
                    is_covered,
                    within.all(|name| name.starts_with(&prefix)),
                    "{prefix:?} {start:?} {end:?}"
                );
            }
        }
    }
}

#[test]
fn a_proof_counts_only_while_what_it_was_made_with_does() {
    let proofs = [Proof::Certificate, Proof::Password(PASSWORD), Proof::Token([4; 32])];
    let other = Password::Argon2id { salt: [9; 16], hash: [9; 32] };
    for (commands, counts) in [
        (vec![], [true, true, true]),
        (vec![Command::SetPassword("ann".into(), Some(other))], [true, false, true]),
        (vec![Command::RemoveToken("ann".into(), "ci".into())], [true, true, false]),
        (vec![Command::RemoveUser("ann".into())], [false, false, false]),
        (vec![Command::RemoveUser("ann".into()), add("ann", &[], None)], [true, false, false]),
    ] {
        let mut rights = with_ann();
        commands.iter().for_each(|command| apply(&mut rights, command).unwrap());
        assert_eq!(
            proofs.map(|proof| rights.standing("ann", &proof).is_some()),
            counts,
            "{commands:?}"
        );
        assert_eq!(rights.bearer(&[4; 32]).is_some(), counts[2]);
    }
}

#[test]
fn a_role_that_is_made_again_is_nobodys() {
    let mut rights = with_ann();
    apply(&mut rights, &Command::RemoveRole("readers".into())).unwrap();
    apply(&mut rights, &Command::Grant("readers".into(), vec![reads("")])).unwrap();
    assert_eq!(rights.standing("ann", &Proof::Certificate).unwrap().permissions, []);
}

#[test]
fn a_command_that_is_refused_changes_nothing() {
    let many = (0..200).map(|number| reads(&format!("{number}"))).collect();
    for (command, why) in [
        (Command::RemoveUser(ROOT.into()), "cannot be removed"),
        (add(ROOT, &[], Some(PASSWORD)), "already"),
        (add("node", &[], None), "that of nodes"),
        (add("a\nb", &[], None), "a name has"),
        (add("bo", &["readers", "nobody"], None), "no role \"nobody\""),
        (token(ROOT, "stolen", 4), "already"),
        (token("ann", "ci", 5), "already"),
        (Command::Grant("readers".into(), many), "at most 128"),
        (
            Command::Revoke("readers".into(), vec![reads("a/"), reads("a")]),
            "was not granted read on kv \"a\"",
        ),
    ] {
        let mut rights = with_ann();
        assert!(apply(&mut rights, &command).unwrap_err().contains(why), "{command}");
        assert_eq!(rights, with_ann());
    }
    assert!(with_ann().apply(Index(1), b"\xff").is_err());
}

#[test]
fn a_snapshot_has_everything() {
    let rights = with_ann();
    assert_eq!(Rights::default().restore(Rights::chunks(&rights.freeze())), Ok(rights));
}

#[test]
fn a_batch_applies_only_at_its_revision_and_survives_a_snapshot() {
    use crate::{Batch, Change, KeyGrant, KeyRange};

    let mut rights = with_ann();
    assert_eq!((rights.revision(), Rights::chunks(&rights).count()), (0, 3), "the released rows");
    let range = KeyRange { key: b"a0".into(), range_end: b"c".into() };
    let grant = Change::GrantKeys("readers".into(), KeyGrant { range, reads: true, writes: false });
    let batch = Batch { revision: 0, changes: vec![grant, Change::Enforce(true)] }.encode();
    assert_eq!(rights.apply(Index(1), &batch), Ok(()));
    assert!(rights.apply(Index(2), &batch).is_err());
    let restored = Rights::default().restore(Rights::chunks(&rights)).unwrap();
    assert_eq!((&restored, restored.enforced_since()), (&rights, Some(1)));

    // The range spans the prefix and the grant.
    let need = Kind::Read.on("kv", Names::Range(b"a/x", Some(b"b")));
    let allows =
        |rights: &Rights| rights.standing("ann", &Proof::Certificate).unwrap().allows(need);
    assert!(allows(&rights));
    apply(&mut rights, &Command::RemoveRole("readers".into())).unwrap();
    apply(&mut rights, &Command::Grant("readers".into(), vec![reads("a/")])).unwrap();
    apply(&mut rights, &Command::GrantRole("ann".into(), "readers".into())).unwrap();
    assert_eq!((allows(&rights), rights.revision()), (false, 4));
}

fn reads_path(service: &str, prefix: &str) -> Permission {
    Permission { service: service.into(), ..reads(prefix) }
}

#[test]
fn a_grant_on_a_path_covers_no_sibling() {
    for (service, typed, stored) in [
        ("zookeeper", "/shop", "/shop/"),
        ("zookeeper", "shop//a/", "/shop/a/"),
        ("zookeeper", "/", "/"),
        ("zookeeper", "", ""),
        ("fs", "/shop", "/shop/"),
        ("fs", "/", ""),
        ("kv", "/shop", "/shop"),
    ] {
        let grant = |prefix| Command::Grant("r".into(), vec![reads_path(service, prefix)]);
        assert_eq!(grant(typed).with_whole_paths(|_, _| false), grant(stored));
    }
}

#[test]
fn revoking_a_path_takes_every_form_in_which_the_role_has_it() {
    let all = |prefixes: &[&str]| {
        Vec::from_iter(prefixes.iter().map(|prefix| reads_path("zookeeper", prefix)))
    };
    for stored in [&["/shop"][..], &["/shop/"], &["/shop", "/shop/"]] {
        let mut rights = Rights::default();
        apply(&mut rights, &Command::Grant("r".into(), all(stored))).unwrap();
        let holds =
            |role: &str, right: &Permission| rights.grants().any(|own| own == (role, right));

        // The command, the node that it asks, and the leader each resolve the paths.
        let revoke = Command::Revoke("r".into(), all(&["/shop"]));
        let revoke = revoke.with_whole_paths(holds).with_whole_paths(holds);
        apply(&mut rights, &revoke).unwrap();
        assert_eq!(rights.grants().count(), 0, "{stored:?}");
    }
}
