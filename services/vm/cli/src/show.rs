//! `synod vm ps`, `synod vm logs` and `synod vm replay`.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{is_lost, print_json, table, write_raw};
use synod_cli::{block_on, note, outln};
use synod_vm_core::{Metrics, Standing, Status, StreamId};
use synod_vm_server::control::{self, NotFound, Replica, Report};
use synod_vm_server::relay::Settings;
use synod_vm_server::{Home, replay};

use crate::documents::{Machine, Process, Replayed};
use crate::operate::find;
use crate::{ReplayArgs, failure};

/// Interval between reads of a guest's output with `logs --follow`.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(100);

/// Prints what a guest wrote to its standard streams.
pub(crate) fn print(stream: StreamId, data: &[u8]) {
    if stream == StreamId::STDOUT {
        write_raw(data);
        // This flushes: a prompt does not end its line.
        is_lost();
    } else if stream == StreamId::STDERR {
        io::stderr().write_all(data).ok();
    }
}

/// Describes how a stopped machine ended.
pub(crate) fn ending(home: &Home) -> String {
    match home.outcome() {
        Some(outcome) => outcome.ending.to_string(),
        None if home.has_ended() => "was stopped".into(),
        None if !home.has_unfinished_guest() && !home.earlier_logs().is_empty() => {
            "has only the logs of earlier guests".into()
        }
        None => "was cut short".into(),
    }
}

/// Recovery advice for a machine that [`Home::is_unsaved`].
pub(crate) fn unsaved(home: &Home) -> String {
    let name = &home.name;
    let restart = match home.has_unfinished_guest() {
        true => format!("`synod vm restart {name}` starts it again, "),
        false => String::new(),
    };
    format!(
        "{name} has ended without writing its folders back; {restart}\
         `synod vm replay {name} --save DIR` recovers them, `synod vm kill {name}` discards them"
    )
}

enum Answer {
    Report(Box<Report>),
    /// Some of its processes may be alive.
    Silent,
    Ended,
}

impl Answer {
    async fn of(home: &Home) -> Self {
        let found = match home.members() {
            Some(members) => Some(control::find(&members).await),
            None => None,
        };
        if let Some(Err(why @ NotFound::Rejected(_))) = &found {
            note!("synod vm: {}: {why}", home.name);
        }
        match found {
            Some(Ok(found)) => Self::Report(Box::new(found.report)),
            None | Some(Err(NotFound::Gone(_) | NotFound::Rejected(_))) if !home.is_running() => {
                Self::Ended
            }
            _ if home.has_ended() && !home.is_running() => Self::Ended,
            _ => Self::Silent,
        }
    }

    fn report(&self) -> Option<&Report> {
        if let Self::Report(report) = self { Some(report) } else { None }
    }
}

fn state(home: &Home, answer: &Answer) -> String {
    let report = match answer {
        Answer::Report(report) => report,
        Answer::Silent => return "does not answer".to_owned(),
        Answer::Ended => return ending(home),
    };
    let has = |is: fn(&Replica) -> bool| report.replicas.iter().any(is);
    let obstacle = obstacle(report);
    let state = match (report.primary(), report.backup()) {
        _ if has(|replica| replica.status.is_claiming) => "waits for the arbiter",
        _ if report.waits_for_room() => "waits for disk space",
        (Some(_), Some(_)) => obstacle.as_deref().unwrap_or("protected"),
        (Some(_), None) if has(|replica| replica.status.standing == Standing::Joining) => {
            "backup catches up"
        }
        (Some(_), None) => "no backup",
        (None, Some(_)) => "fails over",
        (None, None) if report.has_had_primary => "no primary",
        (None, None) => "starts",
    };
    let has_ended = report.primary().is_some_and(|primary| primary.status.has_ended);
    let trouble = match report.relay {
        None if has_ended => return "has ended, waits for a relay".to_owned(),
        _ if report.has_own_address => return state.to_owned(),
        _ if report.is_primary_cut_off => "relay cannot reach the primary",
        _ if report.is_backup_cut_off => "relay cannot reach the backup",
        None => "no relay",
        Some(_) if report.is_relay_full => "relay is full",
        Some(_) => return state.to_owned(),
    };
    // Clients get no service, now or after a failover, so the state must not say "protected".
    if state == "protected" { trouble.to_owned() } else { format!("{trouble}, {state}") }
}

/// The reason why a guest with a primary and a backup is not protected, if there is one.
fn obstacle(report: &Report) -> Option<String> {
    let pair = [("primary", report.primary()?.status), ("backup", report.backup()?.status)];
    let fault = pair.iter().find_map(|(role, Status { health, .. })| {
        let interface = health.interface.map(|fault| format!("{role} {fault}"));
        interface.or(health.arbiter.map(|fault| format!("{role} {fault}")))
    });
    // A guest that was started for one host uses the loopback interface.
    let [one, other] = [report.primary()?, report.backup()?].map(|replica| replica.address.ip());
    let fault = fault
        .or((one == other && !one.is_loopback())
            .then(|| "primary and backup share a machine".into()));
    let critical = pair.iter().find(|(_, status)| status.health.hosts_arbiter);
    let fault =
        fault.or(critical.map(|(role, _)| format!("{role} shares its machine with the arbiter")));
    // The replica that survives the next failure could not bring up a backup, and its stored state is stale.
    let stopped = pair.iter().find(|(_, status)| status.log_stop.is_some());
    fault.or(stopped.map(|(role, _)| format!("log of the {role} has stopped")))
}

/// The troubles of replicas with the arbiter, their clocks or their disks, as sentences.
pub(crate) fn remarks(report: &Report) -> impl Iterator<Item = String> {
    report.remarks.iter().map(|(id, remark)| {
        let is = |replica: Option<&Replica>| replica.is_some_and(|replica| replica.id == *id);
        match () {
            () if is(report.primary()) => format!("primary {remark}"),
            () if is(report.backup()) => format!("backup {remark}"),
            () => format!("replica {id} {remark}"),
        }
    })
}

/// The reason why a restart waits for more machines.
fn restart_wait(answer: &Answer) -> Option<&String> {
    answer.report()?.restart_waits_because.as_ref()
}

/// The reason why the primary cannot bring up a new backup.
fn log_stop(answer: &Answer) -> Option<String> {
    Some(answer.report()?.primary()?.status.log_stop?.to_string())
}

fn metrics(report: &Report) -> Option<Metrics> {
    let Standing::Primary { metrics, .. } = report.primary()?.status.standing else { return None };
    Some(metrics)
}

fn describe(home: &Home, answer: &Answer) -> Machine {
    let report = answer.report();
    let relay = report.and_then(|report| report.relay);
    let process = |replica: &Replica| Process {
        id: replica.id,
        host: replica.address.ip(),
        pid: replica.pid,
        entries: Some(replica.status.position.entries),
    };
    let is_spare = |replica: &&Replica| replica.status.standing == Standing::Spare;
    let relayed = report.filter(|report| report.is_from_relay() && !report.has_own_address);
    let outcome = home.outcome();
    Machine {
        name: home.name.clone(),
        state: state(home, answer),
        pid: relay.map(|relay| relay.pid),
        relay: relay.map(|relay| Process { entries: None, ..process(&relay) }),
        primary: report.and_then(Report::primary).map(process),
        backup: report.and_then(Report::backup).map(process),
        spares: report.map(|report| report.replicas.iter().filter(is_spare).map(process).collect()),
        warnings: report.into_iter().flat_map(remarks).collect(),
        earlier_logs: home.earlier_logs().iter().map(|log| log.to_string_lossy().into()).collect(),
        new_backup_impossible: log_stop(answer),
        restart_waits_because: restart_wait(answer).cloned(),
        listeners: report.map(|report| report.listeners.clone()),
        connections: relayed.map(|report| report.connections),
        metrics: report.and_then(metrics),
        calls: outcome.as_ref().map(|outcome| outcome.calls),
        hash: outcome.map(|outcome| format!("{:016x}", outcome.hash)),
        dir: home.dir.to_string_lossy().into(),
    }
}

fn as_row(home: &Home, answer: &Answer) -> Vec<String> {
    // Omit the details of a trap. `replay` shows them.
    let mut state: String = state(home, answer).split(':').take(1).collect();
    state.extend(log_stop(answer).map(|why| format!("; a new backup is impossible: {why}")));
    state.extend(
        restart_wait(answer).map(|why| format!("; waits for more machines, because {why}")),
    );
    let mut row = vec![home.name.clone(), state];
    let Some(report) = answer.report() else { return row };
    let describe = |replica: Option<&Replica>| {
        replica.map_or("-".to_owned(), |replica| {
            format!("pid {} on {}", replica.pid, replica.address.ip())
        })
    };
    let listeners: Vec<_> = report.listeners.iter().map(ToString::to_string).collect();
    row.extend([describe(report.primary()), describe(report.backup()), listeners.join(" ")]);
    if let Some(Metrics { lag_us, ack_us, log_bytes_per_second, .. }) = metrics(report) {
        let [lag, ack] = [lag_us, ack_us].map(|us| format!("{:.1} ms", us as f64 / 1e3));
        row.extend([lag, ack, format!("{:.1} kB/s", log_bytes_per_second as f64 / 1e3)]);
    }
    row
}

pub(crate) async fn list(name: Option<&str>, json: bool) -> Result<Exit> {
    let mut table =
        table(&["name", "state", "primary", "backup", "listens on", "lag", "ack", "log"]);
    let homes = match name {
        Some(name) => vec![find(name)?],
        None => Home::all().map_err(failure)?,
    };
    let mut warnings = Vec::new();
    for home in homes {
        let answer = Answer::of(&home).await;
        if json {
            print_json(&json!(describe(&home, &answer)));
        } else {
            table.add_row(as_row(&home, &answer));
            let remarks = answer.report().into_iter().flat_map(remarks);
            warnings.extend(remarks.map(|remark| format!("{}: {remark}", home.name)));
        }
    }
    if !json {
        outln!("{}", table.trim_fmt());
        warnings.iter().for_each(|warning| outln!("{warning}"));
    }
    Ok(Exit::Done)
}

pub(crate) fn logs(name: &str, follow: bool) -> Result<Exit> {
    let home = find(name)?;
    let mut output = File::open(home.output()).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound if Settings::read(&home).is_none() => {
            Failure::new(Exit::No, format!("the output of {name} is on the host of its relay"))
        }
        io::ErrorKind::NotFound => Failure::new(
            Exit::No,
            format!(
                "{name} was started without --detach; `synod vm replay {name}` prints its output"
            ),
        ),
        _ => Failure::new(Exit::Data, format!("cannot read the output of {name}: {error}")),
    })?;
    loop {
        // Checked before the copy, so that the guest's last output is not missed.
        let is_last = !follow || !home.is_running();
        match io::copy(&mut output, &mut io::stdout()).and_then(|_| io::stdout().flush()) {
            Ok(()) if is_last => return Ok(Exit::Done),
            Ok(()) => std::thread::sleep(FOLLOW_INTERVAL),
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(Exit::Done),
            Err(error) => return Err(Failure::new(Exit::Untold, format!("cannot print: {error}"))),
        }
    }
}

/// The log of a machine on this host. The error names the hosts that may have one.
fn log_of(home: &Home) -> Result<PathBuf> {
    let earlier =
        || home.earlier_logs().pop().filter(|_| !home.has_unfinished_guest() && !home.has_ended());
    if let Some(log) = home.best_log().or_else(earlier) {
        return Ok(log);
    }
    let primary =
        block_on(async { Ok(Answer::of(home).await.report().and_then(Report::primary).copied()) })?;
    let place = match primary {
        Some(primary) => format!("its primary on {} has one", primary.address.ip()),
        None => "the machines of its last primary and backup keep theirs, unless it has succeeded or was killed".into(),
    };
    Err(Failure::new(Exit::Data, format!("this host has no log of {}; {place}", home.name)))
}

pub(crate) fn replay(args: &ReplayArgs) -> Result<Exit> {
    let name = args.log.to_str().filter(|name| !args.log.is_file() && Home::named(name).is_ok());
    let log = name.map_or(Ok(args.log.clone()), |name| log_of(&find(name)?))?;
    let options = replay::Options {
        until: args.until,
        module: args.module.clone(),
        save: args.save.clone(),
        written: if args.json { |_, _| () } else { print },
    };
    let moment =
        replay::run(&log, options, &|what| note!("synod vm: the module is not cached yet; {what}"))
            .map_err(failure)?;
    let replay::Moment {
        calls,
        hash,
        position,
        time,
        memory_bytes,
        memory_hash,
        outcome,
        is_log_stopped,
    } = moment;
    if is_log_stopped {
        note!(
            "synod vm: warning: the log stopped after call {calls} because it was too large or could not be written; what the guest did later is missing"
        );
    }
    let ending = outcome.map(|outcome| outcome.ending.to_string());
    if args.json {
        print_json(&json!(Replayed {
            calls,
            hash: format!("{hash:016x}"),
            ending,
            position,
            time,
            log_stopped: is_log_stopped,
            memory_bytes,
            memory_hash: format!("{memory_hash:016x}"),
        }));
    } else {
        let ending = ending.as_deref().unwrap_or("runs");
        note!(
            "synod vm: after {calls} calls and {} entries of the log the guest {ending}",
            position.entries
        );
        note!(
            "synod vm: hash {hash:016x}; {} KiB of memory, with hash {memory_hash:016x}",
            memory_bytes >> 10
        );
    }
    match args.until.filter(|until| calls < *until) {
        Some(until) if !args.json => {
            Err(Failure::new(Exit::No, format!("the log ends before call {until}")))
        }
        Some(_) => Ok(Exit::No),
        None => Ok(Exit::Done),
    }
}
