//! MapReduce on one machine or on a [cluster]: any program, Rust functions, or built-in jobs, over files of any size.
//!
//! A job runs one worker process per core. The tasks of a dead worker are run again. Results are
//! recorded, so an interrupted job can be resumed. The coordinator is the pure state machine of [`synod_mapreduce_core`].
//!
//! # A job in Rust
//!
//! The program that runs a job is its own worker: [`run`] starts further copies of it.
//!
//! ```no_run
//! use synod_mapreduce_runner::{Code, Emit, Failed, MapReduce, Spec, Values};
//!
//! struct Words;
//!
//! impl MapReduce for Words {
//!     fn map(&mut self, line: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
//!         for word in line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()) {
//!             out.emit(word, "1");
//!         }
//!         Ok(())
//!     }
//!
//!     fn reduce(&mut self, word: &[u8], ones: &mut Values<'_>, out: &mut Emit<'_>) -> Result<(), Failed> {
//!         out.emit(word, ones.sum().to_string());
//!         Ok(())
//!     }
//!
//!     fn combines(&self) -> bool {
//!         true
//!     }
//! }
//!
//! fn main() -> Result<(), synod_mapreduce_runner::JobError> {
//!     let spec = Spec::new(Code::Functions, vec!["books/*.txt".into()], Some("counts".into()));
//!     let done = synod_mapreduce_runner::run(spec, || Box::new(Words))?;
//!     println!("{} bytes in counts/mr-out-*", done.output_bytes);
//!     Ok(())
//! }
//! ```
//!
//! # Parts
//!
//! | module | contents |
//! |---|---|
//! | `spec`, `prepare`, `plan`, `replan` | the job's specification, its validation, and its division into tasks |
//! | [`hadoop`], [`store`] | Hadoop Streaming's settings and formats; the file operations of `hadoop fs` |
//! | `local`, `page`, `status`, `folder` | the coordinator process: worker pool, records, status page and status file |
//! | `join`, `stalls` | joining outputs so that they list in order; naming attempts that do not advance |
//! | `worker`, `link`, `work` | the worker process, its socket, and the execution of one task |
//! | `input`, `sort` | reading splits; sorting within a bound of memory |
//! | [`cluster`] | submitting a job to a cluster, and executing its steps there |
//! | [`portable`] | a job as one file, and single attempts on any machine |
//! | `remote` | input and output in synod's file system |
//! | [`spark`] | the same jobs on a Spark cluster |
//! | `functions`, `builtin` | map and reduce in Rust: the user's functions and the built-in jobs |

mod builtin;
pub mod cluster;
mod command;
mod error;
mod failure;
mod folder;
mod functions;
pub mod hadoop;
mod input;
mod join;
mod link;
mod local;
mod page;
mod plan;
pub mod portable;
mod prepare;
mod remote;
mod replan;
mod retry;
mod run;
mod sort;
pub mod spark;
mod spec;
mod stalls;
pub mod status;
pub mod store;
mod stored_path;
mod work;
mod worker;

pub use builtin::tabular::{TableFormat, TableOptions};
pub use error::{JobError, Kind};
pub use folder::{Job, Jobs};
pub use functions::{Emit, Failed, MapReduce};
pub use remote::find_nodes_with;
pub use run::{Launch, run};
pub use sort::source::Values;
pub use spec::{Code, Items, Order, Spec};
pub use status::{State, Status};
