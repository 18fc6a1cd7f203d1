//! `synod torture`: repeatedly injects faults into the real processes of a service, and checks what
//! its clients saw.

mod subjects;

use std::fs::File;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use clap::Args;
use indicatif::ProgressBar;
use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{print_json, table};
use synod_cli::{block_on, outln};
use synod_cluster::config::Cluster;
use synod_engines::EngineName;
use synod_harness::workload::Server;
use synod_io::duration;
use synod_kit::command::{named, server};
use synod_kit::torture::{
    Error, Flips, Kind, Outcome, Plan, Report, Subject, Timeline, Torture, Verdict, file, page,
};
use synod_trace::torture_log;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::VERSION;
use subjects::ServiceFlags;

const DRAW_INTERVAL: Duration = Duration::from_millis(250);

/// A rate at which clients make practically no pause between calls.
const UNLIMITED_RATE: u64 = 100_000;

#[derive(Args, Clone, Debug)]
pub(crate) struct TortureArgs {
    /// The service to test
    #[arg(value_parser = subjects::parser(), default_value = subjects::all()[0].name, conflicts_with = "resume")]
    service: &'static Subject,
    /// The replicated log of the nodes [default: raft]
    #[arg(long, value_enum, conflicts_with_all = ["attach", "resume"])]
    engine: Option<EngineName>,
    /// Number of nodes [default: 3]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=9), conflicts_with_all = ["attach", "resume"])]
    nodes: Option<u64>,
    #[command(flatten)]
    flags: ServiceFlags,
    /// Use a running cluster, given by its cluster.toml or as `host:port,host:port`. The only fault is then leadership
    /// transfer
    #[arg(long, value_name = "FILE|ADDRESSES", value_delimiter = ',')]
    attach: Vec<String>,
    /// Run the nodes from this synod program, of release 0.1.6 or later
    #[arg(long, value_name = "FILE", conflicts_with = "attach")]
    program: Option<PathBuf>,
    /// The directory for the nodes' data and the report
    #[arg(long, default_value = "synod-torture")]
    dir: PathBuf,
    /// Continue the run in --dir until its total time reaches --duration
    #[arg(long)]
    resume: bool,
    /// The total duration: 90s, 10m, 2h, 1h30m
    #[arg(long, default_value = "5m", value_parser = duration::parse, conflicts_with = "bits")]
    duration: Duration,
    /// Duration of the faults in each round, before repair and checking, in seconds
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    round_seconds: u64,
    /// Time in which the service must recover after a round, in seconds [default: 60; fs: 150]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    recovery_seconds: Option<u64>,
    /// Seed for the schedule of faults and the requests of clients
    #[arg(long, default_value_t = 0, conflicts_with = "resume")]
    seed: u64,
    /// The faults to inject [default: all that the service supports, except those that are off by default]
    #[arg(long, value_parser = named(&Kind::ALL), value_delimiter = ',', value_name = "FAULTS")]
    faults: Vec<Kind>,
    /// For all: only these greeds. Each is a service, a resource (disk, memory, responses, connections, link), or
    /// SERVICE:RESOURCE
    #[arg(long, value_delimiter = ',')]
    greeds: Vec<String>,
    /// Number of clients, each with one call in flight [default: 12; tasks and vm: 4; job: 2; all: 3 per service]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    clients: Option<u64>,
    /// Target number of calls per second over all clients; not for job [default: 300; fs: 100; tasks: 5; all: 30 per service]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    rate: Option<u64>,
    /// Number of keys or files in use at a time, for kv, store, cache, fs and zookeeper [default: 40]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    keys: Option<u64>,
    /// Print one JSON object per round and one at the end
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &TortureArgs) -> Result<Exit> {
    block_on(torture(args)).map_err(|failure| failure.in_json(args.json))
}

async fn torture(args: &TortureArgs) -> Result<Exit> {
    let stop = count_stop_signals()?;
    let mut torture = Torture::begin(plan(args)?).await.map_err(failure)?;
    start_logging(&args.dir)?;
    print_start(args, torture.report());
    let bar = match !args.json && std::io::stderr().is_terminal() {
        true => ProgressBar::new_spinner(),
        false => ProgressBar::hidden(),
    };
    while torture.has_next_round() && *stop.borrow() == 0 {
        let drawing = tokio::spawn(draw(bar.clone(), torture.timeline().clone(), args.duration));
        let mut twice = stop.clone();
        let outcome = tokio::select! {
            outcome = torture.round(stop.clone()) => outcome.map_err(failure)?,
            _ = twice.wait_for(|times| *times > 1) => {
                let what = "interrupted in the middle of a round, which was not checked";
                return Err(Failure::new(Exit::NotDone, what));
            }
        };
        drawing.abort();
        bar.suspend(|| print_round(args, outcome));
    }
    bar.finish_and_clear();
    let report = torture.end().await;
    print_summary(args, &report);
    Ok(exit(report.verdict()))
}

fn exit(verdict: &Verdict) -> Exit {
    match verdict {
        Verdict::Ok => Exit::Done,
        Verdict::Violation(_) => Exit::Violation,
        Verdict::Undecided(_) => Exit::Undecided,
        Verdict::Stalled(_) => Exit::Stalled,
        Verdict::Died(_) => Exit::Fatal,
    }
}

fn failure(error: Error) -> Failure {
    match error {
        Error::Cluster(error) => error.into(),
        Error::Unreachable(what) => Failure::unreachable(what),
        Error::NotWell(what) => Failure::new(Exit::NotDone, what),
        Error::Untold(what) => Failure::new(Exit::Untold, what),
    }
}

/// Refuses the flags that `service` does not use. The library checks --faults and --attach.
fn check_flags(args: &TortureArgs, service: &Subject) -> Result<()> {
    let unsupported = [
        ("--engine", args.engine.is_some() && !service.runs_on_nodes),
        ("--nodes", args.nodes.is_some() && !service.runs_on_nodes),
        ("--rate", args.rate.is_some() && service.rate.is_none()),
        ("--keys", args.keys.is_some() && !service.has_keys),
        ("--greeds", !args.greeds.is_empty() && !service.faults.contains(&Kind::Greed)),
    ];
    let Some((flag, _)) = unsupported.into_iter().find(|(_, is_given)| *is_given) else {
        return Ok(());
    };
    Err(Failure::usage(format!("torture {} does not support {flag}", service.name)))
}

/// The service of the run in `dir`.
fn resumed_service(dir: &Path) -> Result<&'static Subject> {
    let name = Report::read(dir).map_err(failure)?.service;
    subjects::all().into_iter().find(|subject| subject.name == name).ok_or_else(|| {
        Failure::usage(format!("{} cannot be read: unknown service `{name}`", file(dir).display()))
    })
}

fn plan(args: &TortureArgs) -> Result<Plan> {
    let service = match args.resume {
        true => resumed_service(&args.dir)?,
        false => args.service,
    };
    check_flags(args, service)?;
    let kinds = match args.faults.is_empty() {
        true => args.flags.default_faults().unwrap_or_else(|| service.default_faults()),
        false => args.faults.clone(),
    };
    let attached = match &args.attach[..] {
        [file] if Path::new(file).exists() => {
            Cluster::read(Path::new(file))?.nodes.iter().map(server).collect()
        }
        addresses => {
            let server = |client: &String| Server { client: client.clone(), http: None };
            addresses.iter().map(server).collect()
        }
    };
    Ok(Plan {
        dir: args.dir.clone(),
        version: args.program.as_ref().map_or(VERSION.into(), |path| path.display().to_string()),
        program: args.program.clone(),
        resume: args.resume,
        service,
        flags: args.flags.values(),
        engine: args.engine.unwrap_or_default(),
        nodes: args.nodes.unwrap_or(3),
        attached,
        kinds,
        greeds: args.greeds.clone(),
        seed: args.seed,
        time: args.duration,
        round: Duration::from_secs(args.round_seconds),
        bound: args.recovery_seconds.map_or(service.recovery_time, Duration::from_secs),
        clients: args.clients.unwrap_or(service.clients),
        rate: args.rate.or(service.rate).unwrap_or(UNLIMITED_RATE),
        keys: args.keys.unwrap_or(40),
    })
}

/// Logs the faults to a file beside the logs of the nodes. `synod log` merges them.
fn start_logging(dir: &Path) -> Result<()> {
    let path = torture_log(dir);
    let file = File::options().append(true).create(true).open(&path).map_err(|error| {
        Failure::new(Exit::Data, format!("cannot write {}: {error}", path.display()))
    })?;
    tracing_subscriber::fmt().with_ansi(false).with_writer(Mutex::new(file)).init();
    Ok(())
}

/// Counts SIGINT and SIGTERM. The first ends the round with its checks, the second ends the run at once.
fn count_stop_signals() -> Result<watch::Receiver<u32>> {
    let cannot = |error| Failure::new(Exit::Fatal, format!("cannot listen for signals: {error}"));
    let mut terminate = signal(SignalKind::terminate()).map_err(cannot)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(cannot)?;
    let (sender, count) = watch::channel(0);
    tokio::spawn(async move {
        loop {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            sender.send_modify(|times| *times += 1);
        }
    });
    Ok(count)
}

/// Draws the progress line until it is aborted.
async fn draw(bar: ProgressBar, timeline: Timeline, time: Duration) {
    loop {
        let (done, faults) = timeline.progress();
        let faults: Vec<String> = faults.iter().map(ToString::to_string).collect();
        bar.set_message(format!(
            "{} of {}, {done} operations per second; {}",
            duration::format(timeline.now()),
            duration::format(time),
            faults.join(", ")
        ));
        bar.tick();
        tokio::time::sleep(DRAW_INTERVAL).await;
    }
}

fn print_start(args: &TortureArgs, report: &Report) {
    if args.json {
        return;
    }
    let kinds: Vec<String> = report.kinds.iter().map(ToString::to_string).collect();
    let bits = args.flags.values().get("bits").map(|bits| format!("{bits} flipped bits"));
    outln!(
        "{}, for {}, seed {}; faults: {}",
        report.title(),
        bits.unwrap_or_else(|| duration::format(args.duration)),
        report.seed,
        kinds.join(", ")
    );
    for (kind, why) in &report.skipped {
        outln!("skipped: {kind}: {why}");
    }
}

fn print_round(args: &TortureArgs, round: &Outcome) {
    if args.json {
        let mut event = json!(round);
        event["event"] = json!("round");
        print_json(&event);
        return;
    }
    let Outcome { number, recovery_ms, operations, unknown, verdict, .. } = round;
    outln!(
        "round {number}: {operations} operations, {unknown} with unknown outcome, recovered after {:.1} s: {}",
        *recovery_ms as f64 / 1_000.0,
        verdict.word()
    );
}

fn print_summary(args: &TortureArgs, report: &Report) {
    let (totals, verdict, gap) = (report.totals(), report.verdict(), report.record.longest_gap);
    if args.json {
        let mut event: Value = json!(totals);
        event["event"] = json!("end");
        event["verdict"] = json!(verdict.word());
        event["told"] = json!(verdict.details());
        event["elapsed_ms"] = json!(report.elapsed_ms);
        event["longest_gap_ms"] = json!(gap.ms);
        event["faults"] = json!(report.record.counts());
        if report.kinds.contains(&Kind::Greed) {
            let greed = |(what, met_limit)| json!({ "what": what, "met_limit": met_limit });
            event["greeds"] = report.record.greeds().map(greed).collect();
        }
        event["flips"] = json!(report.record.flips());
        event["skipped"] = json!(report.skipped);
        event["report"] = json!(file(&args.dir));
        print_json(&event);
        return;
    }
    let mut rows = table(&["fault", "count"]);
    for (kind, count) in report.record.counts() {
        rows.add_row([kind.to_string(), count.to_string()]);
    }
    outln!("\n{rows}\n");
    let flips = report.record.flips();
    if !flips.is_empty() {
        let mut rows = table(&Flips::HEADINGS);
        rows.add_rows(flips.iter().map(|(name, flips)| flips.row(name)));
        outln!("{rows}\n");
    }
    for (what, _) in report.record.greeds() {
        outln!("{what}");
    }
    outln!(
        "{} done, {} not done, {} unknown; longest time without a write {:.1} s; slowest recovery {:.1} s",
        totals.done,
        totals.not_done,
        totals.unknown,
        gap.ms as f64 / 1_000.0,
        totals.slowest_recovery_ms as f64 / 1_000.0
    );
    let colour = match verdict {
        Verdict::Ok => anstyle::AnsiColor::Green,
        _ => anstyle::AnsiColor::Red,
    };
    let style = colour.on_default().bold();
    outln!(
        "{style}{}{style:#} after {} in {} rounds; the report is {}",
        verdict.word(),
        duration::format(report.elapsed()),
        totals.rounds,
        page(&args.dir).display()
    );
    if !verdict.details().is_empty() {
        outln!("{}", verdict.details());
    }
}
