//! Evaluates the schedules of periodic apps, and notifies the master when a run is due. The master decides
//! whether it starts.

use std::sync::Arc;

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Year};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use synod_engine::SmallMap;
use synod_error::{ErrorMessage, bail, message};
use synod_io::clock;
use synod_lifecycle::Problem;
use synod_tasks_core::{App, AppName, Cluster, Registry, Schedule};

/// Delay from which a run that has not started is reported.
const LATE_MS: u64 = 60_000;
const MAX_CRON_BYTES: usize = 256;

/// A parsed schedule.
pub(crate) struct Times {
    cron: Cron,
    zone: TimeZone,
}

impl Times {
    /// An error is the message for the user.
    pub(crate) fn parse(Schedule { cron, time_zone }: &Schedule) -> Result<Self, ErrorMessage> {
        if cron.len() > MAX_CRON_BYTES {
            bail!("a schedule may have {MAX_CRON_BYTES} bytes");
        }
        // As in Vixie cron, a time of day that a change of the clocks skips or repeats runs once.
        let parser =
            CronParser::builder().year(Year::Disallowed).fixed_time_rule(FixedTimeRule::NoWildcard);
        // Also as in Vixie cron, a day must match both of its fields if either starts with `*`.
        let mut days = cron.split_whitespace().rev().step_by(2).take(2);
        let parser = parser.dom_and_dow(days.any(|field| field.starts_with('*')));
        let parsed = parser.build().parse(cron).map_err(|error| {
            format!("the schedule {cron:?} is no cron expression such as \"30 2 * * *\": {error}")
        })?;
        let zone = TimeZone::get(time_zone).map_err(|_| {
            format!("there is no time zone {time_zone:?}; use a name such as \"Europe/Berlin\"")
        })?;
        Ok(Self { cron: parsed, zone })
    }

    /// Like [`parse`](Self::parse), and refuses a schedule without a future time, such as 30 February.
    pub(crate) fn check(schedule: &Schedule) -> Result<(), ErrorMessage> {
        let next = Self::parse(schedule)?.after(clock::now_ms());
        next.map(drop).ok_or_else(|| message!("the schedule {:?} never runs", schedule.cron))
    }

    fn local(&self, at_ms: u64) -> Option<ZonedDateTime> {
        Some(
            Timestamp::from_second((at_ms / 1_000) as i64)
                .ok()?
                .to_zoned_datetime(self.zone.clone()),
        )
    }

    /// The first scheduled time after `at_ms`.
    fn after(&self, at_ms: u64) -> Option<u64> {
        let next = self.cron.find_next_occurrence(&self.local(at_ms)?, false).ok()?;
        next.timestamp().as_millisecond().try_into().ok()
    }

    /// The last scheduled time up to `at_ms`.
    fn up_to(&self, at_ms: u64) -> Option<u64> {
        let last = self.cron.find_previous_occurrence(&self.local(at_ms)?, true).ok()?;
        last.timestamp().as_millisecond().try_into().ok()
    }
}

/// The time of an app's next run, also as text in its time zone. The time is in the past if the run is late.
pub(crate) fn next_run(app: &App) -> Option<(u64, String)> {
    let times =
        Times::parse(app.options().schedule.as_ref().filter(|_| app.instances > 0)?).ok()?;
    let at_ms = times.after(app.runs()?.handled_ms)?;
    Some((at_ms, times.local(at_ms)?.strftime("%Y-%m-%d %H:%M:%S %Z").to_string()))
}

/// The periodic apps whose next run is overdue, or cannot be computed on this node.
pub(crate) fn problem(cluster: &Cluster) -> Problem {
    let periodic =
        cluster.registry.apps.values().filter(|app| app.runs().is_some() && app.instances > 0);
    let late = periodic
        .filter(|app| next_run(app).is_none_or(|(at_ms, _)| at_ms + LATE_MS < clock::now_ms()));
    let late: Vec<_> = late.map(|app| app.spec.name.to_string()).collect();
    let advice = "a run waits for the end of the one before: see `synod tasks explain APP`";
    Problem::warning("runs_late", "runs of periodic apps have not started in time", advice)
        .affecting(late.len() as u64, late)
}

/// The periodic apps whose latest run was stopped at its time limit.
pub(crate) fn timeouts(cluster: &Cluster) -> Problem {
    let apps = cluster.registry.apps.values();
    let apps = apps.filter(|app| app.instances > 0 && app.has_timed_out());
    let names: Vec<_> = apps.map(|app| app.spec.name.to_string()).collect();
    let advice = "see `synod tasks logs APP`, or raise time_limit";
    Problem::warning("runs_timed_out", "runs of periodic apps reached their time limit", advice)
        .affecting(names.len() as u64, names)
}

/// The next time of each periodic app, which is computed again only when the app has changed.
#[derive(Default)]
pub(crate) struct Calendar(SmallMap<AppName, (Arc<App>, Option<u64>)>);

impl Calendar {
    pub(crate) fn follow(&mut self, registry: &Registry) {
        let mut before = std::mem::take(&mut self.0);
        for (name, app) in registry.apps.iter().filter(|(_, app)| app.runs().is_some()) {
            let known = before.remove(name).filter(|(known, _)| Arc::ptr_eq(known, app));
            // A run that is due waits for the end of the last one, which changes the app.
            let next = || next_run(app).filter(|_| app.is_idle()).map(|(at_ms, _)| at_ms);
            self.0.insert(name.clone(), known.unwrap_or_else(|| (app.clone(), next())));
        }
    }

    /// The earliest time at which an app is due. It may have passed.
    pub(crate) fn next_ms(&self) -> Option<u64> {
        self.0.values().filter_map(|(_, next_ms)| *next_ms).min()
    }

    /// The apps that are due, each with the time of its run. Several missed times give one run.
    pub(crate) fn due(&self, now_ms: u64) -> Vec<(AppName, u64)> {
        let due = self.0.iter().filter_map(|(name, (app, next_ms))| {
            let next_ms = next_ms.filter(|next_ms| *next_ms <= now_ms)?;
            let times = Times::parse(app.options().schedule.as_ref()?).ok()?;
            Some((name.clone(), times.up_to(now_ms).unwrap_or(0).max(next_ms)))
        });
        due.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedule(cron: &str, time_zone: &str) -> Schedule {
        Schedule { cron: cron.into(), time_zone: time_zone.into() }
    }

    #[test]
    fn a_daily_run_happens_once_on_the_days_when_the_clocks_change() {
        let times = Times::parse(&schedule("30 2 * * *", "Europe/Berlin")).unwrap();
        let ms = |time: &str| time.parse::<Timestamp>().unwrap().as_millisecond() as u64;
        for (from, next) in [
            ("2027-03-27T01:30:00Z", "2027-03-28T01:00:00Z"),
            ("2027-03-28T01:00:00Z", "2027-03-29T00:30:00Z"),
            ("2027-10-30T00:30:00Z", "2027-10-31T00:30:00Z"),
            ("2027-10-31T00:30:00Z", "2027-11-01T01:30:00Z"),
        ] {
            assert_eq!(times.after(ms(from)), Some(ms(next)), "{from}");
        }
    }

    #[test]
    fn a_day_matches_both_fields_if_one_starts_with_a_star_and_otherwise_either() {
        let ms = |day: u8| {
            let midnight: Timestamp = format!("2027-03-{day:02}T00:00:00Z").parse().unwrap();
            midnight.as_millisecond() as u64
        };
        // 1 March 2027 is a Monday.
        for (cron, day) in
            [("0 0 */2 * 1", 15), ("0 0 0 5-9 * */2", 6), ("0 0 1-31/2 * 1", 3), ("0 0 20 * 1", 8)]
        {
            let times = Times::parse(&schedule(cron, "UTC")).unwrap();
            assert_eq!(times.after(ms(1)), Some(ms(day)), "{cron}");
        }
    }

    #[test]
    fn a_schedule_that_cannot_run_is_refused() {
        for (cron, zone, why) in [
            ("daily", "UTC", "no cron expression"),
            ("61 * * * *", "UTC", "no cron expression"),
            ("0 0 30 2 *", "UTC", "never runs"),
            ("@daily", "Berlin", "no time zone"),
        ] {
            assert!(
                Times::check(&schedule(cron, zone)).unwrap_err().to_string().contains(why),
                "{cron}"
            );
        }
        assert_eq!(Times::check(&schedule("*/5 * * * * *", "america/new_york")), Ok(()));
    }
}
