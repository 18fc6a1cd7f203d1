//! MapReduce on one machine: any program, Rust functions, or built-in jobs, over files of any size.
//!
//! Every core works, in a process of its own; whatever dies is done again; what is done is kept, so that an interrupted
//! job goes on where it was. The coordinator is the pure state machine of [`synod_jobs`].
//!
//! # A job in Rust
//!
//! The program that runs a job is its own worker: [`run`] starts more of it.
//!
//! ```no_run
//! use synod_mapreduce::{Code, Emit, Failed, MapReduce, Spec, Values};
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
//! fn main() -> Result<(), synod_mapreduce::JobError> {
//!     let spec = Spec::new(Code::Functions, vec!["books/*.txt".into()], Some("counts".into()));
//!     let done = synod_mapreduce::run(spec, || Box::new(Words))?;
//!     println!("{} bytes in counts/mr-out-*", done.output_bytes);
//!     Ok(())
//! }
//! ```
//!
//! # Parts
//!
//! | module | what it does |
//! |---|---|
//! | `spec`, `prepare`, `plan`, `replan` | what is asked for, checked and cut into tasks |
//! | `hadoop` | Hadoop Streaming's settings, key options and shipped files |
//! | `local`, `page`, `status`, `folder` | the coordinator: its workers, its records, what people see |
//! | `worker`, `work` | one task at a time |
//! | `input`, `sort` | reading splits; sorting within a bound of memory |
//! | `remote` | input and output in synod's file system |
//! | `functions`, `builtin` | Rust code as map and reduce, the user's or ours |

mod builtin;
mod command;
mod error;
mod failure;
mod folder;
mod functions;
mod hadoop;
mod host;
mod input;
mod local;
mod page;
mod plan;
mod prepare;
mod remote;
mod replan;
mod retry;
mod run;
mod sort;
mod spec;
pub mod status;
mod stored_path;
mod work;
mod worker;

pub use error::{JobError, Kind};
pub use folder::{Job, Jobs};
pub use functions::{Emit, Failed, MapReduce};
pub use run::{Launch, run};
pub use sort::source::Values;
pub use spec::{Code, Items, Order, Spec};
pub use status::{State, Status};
