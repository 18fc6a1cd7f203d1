//! `synod sim elections`: the cost of elections, in messages and in time without a leader.

use clap::Args;
use comfy_table::ContentArrangement;
use indicatif::{ProgressBar, ProgressStyle};
use synod_cli::exit::Exit;
use synod_cli::outln;
use synod_cli::output::{print_json, table};
use synod_trials::elections::Costs;

#[derive(Args, Debug)]
pub(crate) struct ElectionsArgs {
    /// The cluster sizes for which messages are counted
    #[arg(long, value_name = "N,...", value_delimiter = ',', default_value = "3,5,7", value_parser = clap::value_parser!(u64).range(3..=50))]
    nodes: Vec<u64>,
    /// Number of Raft leader crashes per timeout range; the other times are means of a tenth as
    /// many
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    seeds: u64,
    /// Print JSON, for programs
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &ElectionsArgs) -> Exit {
    let bar = match args.json {
        true => ProgressBar::hidden(),
        false => ProgressBar::new(Costs::ROWS as u64),
    };
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} rows, {elapsed}");
    bar.set_style(style.expect("the template is valid"));
    let costs = Costs::measure(&args.nodes, args.seeds, || bar.inc(1));
    bar.finish_and_clear();
    if args.json {
        print_json(&costs.as_json());
        return Exit::Done;
    }
    let figures = costs.figures().map(|figures| {
        let headings: Vec<_> = figures.headings.iter().map(String::as_str).collect();
        let mut rendered = table(&headings);
        rendered.set_content_arrangement(ContentArrangement::Dynamic).add_rows(figures.rows);
        format!("{}\n\n{rendered}", figures.title)
    });
    outln!("{}", figures.join("\n\n"));
    Exit::Done
}
