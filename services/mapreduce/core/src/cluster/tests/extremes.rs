//! Submissions with extreme arguments, and workers that report extreme results.

use alloc::vec::Vec;

use synod_engine::SmallMap;
use synod_extremes::{Extremes, Leader, Unconfirmed};

use crate::Output;
use crate::cluster::{
    Activity, Command, Duty, DutyInput, Jobs, Query, Report, Submission, WorkId, WorkerId,
    WorkerInfo,
};

type Master = Leader<Jobs, Unconfirmed<Duty>>;

fn command(extremes: &mut Extremes) -> Command {
    match extremes.value() {
        // Only the duties propose these.
        Command::Begin(_) | Command::Write(_) => {
            let mut submission: Submission = extremes.value();
            // Thousands of tasks would only slow the test down.
            submission.reduces = extremes.pick(&[0, 1, 2, u32::MAX]);
            submission.paths.folder = alloc::format!("{}", extremes.below(50));
            Command::Submit { submission, grant: extremes.value(), now_ms: extremes.value() }
        }
        Command::Submit { now_ms, .. } => Command::Cancel { job: extremes.value(), now_ms },
        command => command,
    }
}

/// A task's program chooses its counters, its log and its failures. Its sizes are those of real files.
fn activity(extremes: &mut Extremes) -> Activity {
    if extremes.one_in(4) {
        return match extremes.value() {
            Activity::Ended(Ok(_), _) => Activity::Running(extremes.value()),
            activity => activity,
        };
    }
    let sizes = (0..1 + extremes.below(2)).map(|_| extremes.pick(&[0, 1, 1 << 46])).collect();
    Activity::Ended(Ok(Output { sizes, counters: extremes.value() }), extremes.value())
}

fn start(master: &mut Master) {
    let now_ms = 1_700_000_000_000;
    master.exchange(DutyInput::Start { incarnation: master.epoch.0, now_ms });
}

#[test]
fn no_command_report_or_query_panics() {
    synod_extremes::run(200, &["a", "b", "/c"], |extremes| {
        let mut master = Master::new(Jobs::default());
        start(&mut master);
        let mut work = SmallMap::<WorkerId, Vec<WorkId>>::new();
        let infos = [1, 2].map(|id| WorkerInfo { id: WorkerId(id), ..extremes.value() });
        for _ in 0..300 {
            if extremes.one_in(5) {
                master.send(&command(extremes), extremes);
            }

            let info = extremes.pick(&infos);
            let started = work.remove(&info.id).unwrap_or_default();
            let activities = started.into_iter().map(|id| (id, activity(extremes))).collect();
            let report = Report { info, work: activities, is_full: extremes.one_in(20) };
            extremes.sending(&report);
            let input = match extremes.one_in(40) {
                true => DutyInput::Left(report.info.id),
                false => DutyInput::Report { report, is_isolating: true },
            };
            for (worker, orders) in master.exchange(input) {
                extremes.received(&Vec::from_iter(orders.start.iter().map(|one| one.id)));
                let started = orders.start.iter().map(|assignment| assignment.id);
                work.insert(worker, orders.work.iter().copied().chain(started).collect());
            }

            let id = extremes.value();
            let query = [Query::List, Query::Job(Some(id)), Query::Logs(id), Query::Workers];
            master.ask(&extremes.pick(&query), extremes);
            if master.disturb(extremes) {
                start(&mut master);
            }
        }
    });
}
