//! Renders a report as a self-contained HTML page with charts.

use std::fmt::{self, Write};
use std::time::Duration;

use synod_io::duration;
use synod_io::html::Escaped;

use super::Report;
use super::chart::charts;
use crate::torture::timeline::Flips;
use crate::torture::verdict::Verdict;

const STYLE: &str = "body{font:14px/1.5 sans-serif;max-width:1100px;margin:2em auto;padding:0 1em;\
    color:#222}table{border-collapse:collapse;margin:1em 0}td,th{padding:.2em .8em;text-align:left;\
    border-bottom:1px solid #ddd}.ok{color:#176b2c}.bad{color:#a11}\
    pre{background:#f6f6f6;padding:1em;overflow:auto}svg{display:block;margin:1em 0}";

pub(super) fn render(report: &Report) -> String {
    let mut html = String::new();
    write_page(&mut html, report).expect("writing to a string cannot fail");
    html
}

fn write_page(html: &mut String, report: &Report) -> fmt::Result {
    let title = format!("synod torture {}", report.title());
    let (verdict, totals) = (report.verdict(), report.totals());
    let class = if *verdict == Verdict::Ok { "ok" } else { "bad" };
    writeln!(
        html,
        "<!doctype html><meta charset=\"utf-8\"><title>{title}</title><style>{STYLE}</style>\n\
         <h1>{title}</h1>\n<p><b class=\"{class}\">{}</b> after {} in {} rounds; seed {}, synod {}.</p>",
        verdict.word(),
        duration::format(report.elapsed()),
        totals.rounds,
        report.seed,
        Escaped(&report.synod),
    )?;
    if !verdict.details().is_empty() {
        writeln!(html, "<pre>{}</pre>", Escaped(verdict.details()))?;
    }
    let gap = report.record.longest_gap;
    let gap = format!("{}, from {} on", seconds(gap.ms), at(gap.from_ms));
    table(
        html,
        &["", "in all rounds"],
        [
            ["operations done".to_owned(), totals.done.to_string()],
            ["without effect".to_owned(), totals.not_done.to_string()],
            ["with unknown outcome".to_owned(), totals.unknown.to_string()],
            ["checked".to_owned(), totals.judged.to_string()],
            ["longest time without a completed write".to_owned(), gap],
            ["slowest recovery".to_owned(), seconds(totals.slowest_recovery_ms)],
        ],
    )?;
    html.push_str(&charts(&report.record, report.elapsed_ms));
    let counts = report.record.counts();
    let enabled = report.kinds.iter().map(|kind| {
        let count = counts.get(kind).copied().unwrap_or_default();
        [kind.to_string(), count.to_string(), kind.description().to_owned()]
    });
    let skipped =
        report.skipped.iter().map(|(kind, why)| [kind.to_string(), "skipped".into(), why.clone()]);
    table(html, &["fault", "count", "description"], enabled.chain(skipped))?;
    if report.record.greeds().next().is_some() {
        table(html, &["greed"], report.record.greeds().map(|(what, _)| [what.to_owned()]))?;
    }
    let flips = report.record.flips();
    if !flips.is_empty() {
        table(html, &Flips::HEADINGS, flips.iter().map(|(name, flips)| flips.row(name)))?;
    }
    let rounds = report.rounds.iter().map(|round| {
        [
            round.number.to_string(),
            at(round.from_ms),
            seconds(round.recovery_ms),
            round.operations.to_string(),
            round.unknown.to_string(),
            round.verdict.word().to_owned(),
        ]
    });
    table(html, &["round", "start", "recovery", "checked", "unknown", "verdict"], rounds)
}

fn table<const N: usize>(
    html: &mut String,
    head: &[&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> fmt::Result {
    write!(html, "<table><tr>")?;
    head.iter().try_for_each(|cell| write!(html, "<th>{cell}"))?;
    for row in rows {
        write!(html, "<tr>")?;
        row.iter().try_for_each(|cell| write!(html, "<td>{}", Escaped(cell)))?;
    }
    writeln!(html, "</table>")
}

fn seconds(ms: u64) -> String {
    format!("{:.1} s", ms as f64 / 1_000.0)
}

fn at(ms: u64) -> String {
    duration::format(Duration::from_millis(ms))
}
