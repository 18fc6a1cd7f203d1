//! A program that runs jobs, and is its own worker:
//!
//! ```sh
//! cargo run --release -p synod-sdk -F examples --example jobs -- words 'books/*.txt' counts
//! ```
//!
//! `words` are the functions below; `count` and `sort` are built in; `map` runs the program that comes after the output.
//! `MEMORY` bounds the memory for sorting, in bytes.

use std::path::PathBuf;

use synod_sdk::client::jobs::{
    Code, Emit, Failed, Items, JobError, MapReduce, Order, Spec, Values, run_local,
};

/// Counts the occurrences of each word.
struct Words;

impl MapReduce for Words {
    fn map(&mut self, line: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
        for word in line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()) {
            out.emit(word, "1");
        }
        Ok(())
    }

    fn reduce(
        &mut self,
        word: &[u8],
        ones: &mut Values<'_>,
        out: &mut Emit<'_>,
    ) -> Result<(), Failed> {
        out.emit(word, ones.sum().to_string());
        Ok(())
    }

    fn combines(&self) -> bool {
        true
    }
}

fn main() -> Result<(), JobError> {
    let words: Vec<_> = std::env::args().skip(1).collect();
    let (code, input, output) = match &words[..] {
        [what, input, output] if what == "words" => (Code::Functions, input, output),
        [what, input, output] if what == "count" => (Code::Count(Items::Words), input, output),
        [what, input, output] if what == "sort" => (Code::Sort(Order::default()), input, output),
        [what, input, output, map, reduce @ ..] if what == "map" => {
            let (map, reduce) = (map.clone(), reduce.first().cloned());
            (Code::Programs { map, combine: None, reduce }, input, output)
        }
        _ => {
            eprintln!("jobs words|count|sort|map INPUT OUTPUT [MAP [REDUCE]]");
            std::process::exit(2);
        }
    };
    let mut spec = Spec::new(code, vec![input.clone()], Some(PathBuf::from(output)));
    spec.memory_bytes = std::env::var("MEMORY").ok().and_then(|bytes| bytes.parse().ok());
    if matches!(&spec.code, Code::Programs { reduce: None, .. }) {
        spec.reduces = Some(0);
    }
    let done = run_local(spec, || Box::new(Words))?;
    println!("{} bytes after {} ms", done.output_bytes, done.elapsed_ms);
    Ok(())
}
