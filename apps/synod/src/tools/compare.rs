//! `synod sim compare`: the replicated logs side by side, as Markdown.

use clap::Args;
use serde_json::{Map, Value};
use synod_cli::exit::Exit;
use synod_cli::outln;
use synod_cli::output::print_json;
use synod_harness::compare::{self, key};

#[derive(Args, Debug)]
pub(crate) struct CompareArgs {
    /// Number of leader crashes; each partition is tried a tenth as often
    #[arg(long, default_value_t = compare::SEEDS, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    seeds: u64,
    /// Print JSON, for programs
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &CompareArgs) -> Exit {
    let tables = compare::tables(args.seeds);
    if args.json {
        let tables = tables.iter().map(|table| (key(table.title), table.as_json()));
        print_json(&Value::Object(tables.collect::<Map<_, _>>()));
    } else {
        for table in tables {
            outln!("## {}\n\n{table}", table.title);
        }
    }
    Exit::Done
}
