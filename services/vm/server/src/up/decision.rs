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

    pub(super) fn decide(&self) -> Decision {
        let best = self.members().max_by_key(|member| member.stage);
        match best.map(|member| (member, member.stage)) {
            None | Some((_, Stage::Idle | Stage::Waiting { is_forced: false, .. }))
                if self.must_force =>
            {
                return Decision::Open(Task::ForcedRestart);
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
        if !absent.is_empty() {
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

    const EMPTY: Option<Presence> =
        Some(Presence { has_logs: false, can_restart: false, members: Vec::new() });
    const STORED: Option<Presence> =
        Some(Presence { has_logs: true, can_restart: true, members: Vec::new() });

    fn host(index: usize) -> SocketAddr {
        ([10, 0, 0, index as u8 + 1], 7500).into()
    }

    fn decide(own: usize, hosts: &[Option<Presence>], must_force: bool) -> Decision {
        let answer = |(index, presence): (usize, &Option<Presence>)| {
            (host(index), presence.clone().ok_or(ErrorMessage::from("off")))
        };
        Survey { own: host(own), hosts: hosts.iter().enumerate().map(answer).collect(), must_force }
            .decide()
    }

    fn running(run: u64, stage: Stage) -> (Member, Option<Presence>) {
        let member = Member { run, stage, address: host(0), pid: 1 };
        (member, Some(Presence { has_logs: true, can_restart: true, members: vec![member] }))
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
