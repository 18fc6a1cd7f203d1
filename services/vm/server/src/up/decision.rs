//! A supervisor's choice between joining, restarting, creating and waiting.

use std::net::SocketAddr;

use synod_error::ErrorMessage;

use super::Task;
use super::presence::{Member, Presence, Stage};

/// The answers that a supervisor has collected in one round.
pub(super) struct Survey {
    pub(super) own: SocketAddr,
    /// All hosts, including this one. A host that has not answered has the reason instead.
    pub(super) hosts: Vec<(SocketAddr, Result<Presence, ErrorMessage>)>,
    /// Whether the user has asked this host for a forced restart that has not begun.
    pub(super) must_force: bool,
    /// Whether the user has asked this host to continue the guest from before its failure.
    pub(super) must_rewind: bool,
    /// The host that has the guest's folders, if there are any.
    pub(super) folder_host: Option<SocketAddr>,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Decision {
    /// Take part in the run of this member.
    Join(Member),
    /// Open the first relay of a new run.
    Open(Task),
    /// Do nothing, for this reason.
    Wait(String),
}

impl Survey {
    fn present(&self) -> impl Iterator<Item = (SocketAddr, &Presence)> {
        self.hosts.iter().filter_map(|(host, presence)| Some((*host, presence.as_ref().ok()?)))
    }

    pub(super) fn members(&self) -> impl Iterator<Item = &Member> {
        self.present().flat_map(|(_, presence)| &presence.members)
    }

    /// The ids of the guests that were given up. A host that was off while the owner continued a
    /// guest is wrong about it, so only the hosts of a running guest count while there is one.
    pub(super) fn abandoned(&self) -> Vec<u64> {
        let is_running = self.members().any(|member| member.stage >= Stage::Starting);
        let knows =
            |presence: &&Presence| !is_running || presence.has_logs && !presence.members.is_empty();
        let hosts = self.present().map(|(_, presence)| presence).filter(knows);
        hosts.flat_map(|presence| presence.abandoned.iter().copied()).collect()
    }

    pub(super) fn decide(&self) -> Decision {
        let best = self.members().max_by_key(|member| member.stage);
        match best.map(|member| (member, member.stage)) {
            None | Some((_, Stage::Idle | Stage::Waiting { is_forced: false, .. }))
                if self.must_force =>
            {
                return Decision::Open(Task::ForcedRestart);
            }
            None | Some((_, Stage::Idle)) if self.must_rewind => {
                return Decision::Open(Task::Restart);
            }
            None | Some((_, Stage::Idle)) => {}
            Some((member, _)) => return Decision::Join(*member),
        }

        // A restart is safe on any host. Taking the lowest address only avoids competing ones.
        if self.present().any(|(_, presence)| presence.has_logs) {
            let ready = self.present().filter(|(_, presence)| presence.can_restart);
            return match ready.map(|(host, _)| host).min() {
                Some(host) if host == self.own => Decision::Open(Task::Restart),
                Some(host) => Decision::Wait(format!("waits for {host} to restart it")),
                None => {
                    Decision::Wait("has stored logs, but no machine is ready to restart it".into())
                }
            };
        }

        // A host that does not answer may have the guest's state, so all must agree that there is none.
        let absent = self
            .hosts
            .iter()
            .filter_map(|(host, presence)| Some(format!("{host} ({})", presence.as_ref().err()?)));
        let absent: Vec<_> = absent.collect();
        // A guest starts only on two hosts. If all others have just given one up, a single absent
        // host can therefore have no later one.
        let is_afresh =
            absent.len() == 1 && self.present().all(|(_, presence)| presence.is_cleared);
        let lacks_folders =
            self.folder_host.is_some_and(|first| self.present().all(|(host, _)| host != first));
        if !absent.is_empty() && (!is_afresh || lacks_folders) {
            return Decision::Wait(format!(
                "waits for {}, which may have its state",
                absent.join(" and ")
            ));
        }
        match self.present().map(|(host, _)| host).min() {
            Some(host) if host != self.own => {
                Decision::Wait(format!("waits for {host} to create it"))
            }
            _ => Decision::Open(Task::Create),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;

    use super::*;

    const fn presence(has_state: bool, is_cleared: bool) -> Presence {
        Presence {
            has_logs: has_state,
            can_restart: has_state,
            members: Vec::new(),
            abandoned: Vec::new(),
            is_cleared,
        }
    }

    const EMPTY: Option<Presence> = Some(presence(false, false));
    const STORED: Option<Presence> = Some(presence(true, false));
    const CLEARED: Option<Presence> = Some(presence(false, true));

    fn host(index: usize) -> SocketAddr {
        ([10, 0, 0, index as u8 + 1], 7500).into()
    }

    fn decide(own: usize, hosts: &[Option<Presence>], must_force: bool) -> Decision {
        Survey { must_force, ..survey(own, hosts) }.decide()
    }

    fn survey(own: usize, hosts: &[Option<Presence>]) -> Survey {
        let answer = |(index, presence): (usize, &Option<Presence>)| {
            (host(index), presence.clone().ok_or(ErrorMessage::from("off")))
        };
        let hosts = hosts.iter().enumerate().map(answer).collect();
        Survey { own: host(own), hosts, must_force: false, must_rewind: false, folder_host: None }
    }

    fn running(run: u64, stage: Stage) -> (Member, Option<Presence>) {
        let member = Member { run, stage, address: host(0), pid: 1 };
        (member, Some(Presence { members: vec![member], ..presence(true, false) }))
    }

    #[test]
    fn a_guest_is_created_only_when_every_host_has_answered_without_state() {
        assert_eq!(decide(0, &[EMPTY, EMPTY, EMPTY], false), Decision::Open(Task::Create));
        for (own, hosts) in
            [(1, [EMPTY, EMPTY, EMPTY]), (0, [EMPTY, EMPTY, None]), (0, [EMPTY, STORED, EMPTY])]
        {
            assert!(matches!(decide(own, &hosts, false), Decision::Wait(_)));
        }
    }

    #[test]
    fn a_guest_starts_afresh_without_one_host_if_all_others_have_given_up_the_last() {
        assert_eq!(decide(1, &[None, CLEARED, CLEARED], false), Decision::Open(Task::Create));
        let with_folders =
            Survey { folder_host: Some(host(0)), ..survey(1, &[None, CLEARED, CLEARED]) };
        assert!(matches!(with_folders.decide(), Decision::Wait(_)));
        for hosts in [[CLEARED, EMPTY, None], [CLEARED, None, None]] {
            assert!(matches!(decide(0, &hosts, false), Decision::Wait(_)));
        }
    }

    #[test]
    fn the_first_host_with_settings_restarts_unless_a_run_exists() {
        assert_eq!(decide(1, &[EMPTY, STORED, STORED], false), Decision::Open(Task::Restart));
        assert_eq!(decide(2, &[None, None, STORED], false), Decision::Open(Task::Restart));
        assert_eq!(
            decide(0, &[STORED, running(1, Stage::Idle).1], false),
            Decision::Open(Task::Restart)
        );
        let (live, presence) = running(1, Stage::Live);
        assert_eq!(decide(0, &[STORED, presence], true), Decision::Join(live));
    }

    #[test]
    fn competing_restarts_yield_to_the_same_one_and_a_forced_one_comes_first() {
        let waiting = |index, is_forced| {
            running(index as u64, Stage::Waiting { is_forced, relay: Reverse(host(index)) })
        };
        let ((first, one), (_, other), (forced, third)) =
            (waiting(0, false), waiting(1, false), waiting(2, true));
        let mut hosts = vec![one, other];
        assert!((0..2).all(|own| decide(own, &hosts, false) == Decision::Join(first)));
        assert_eq!(decide(1, &hosts, true), Decision::Open(Task::ForcedRestart));
        hosts.push(third);
        assert_eq!(decide(0, &hosts, true), Decision::Join(forced));
    }
}
