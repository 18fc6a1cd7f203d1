//! Consistency checkers for recorded histories: does one order of all operations explain every
//! response?
//!
//! A history is *linearizable* (Herlihy and Wing, 1990) if each operation can be given one instant
//! between its invocation and its return, such that the operations in the order of these instants
//! are a run of the [`Model`]. [`check()`] looks for such an order, or reports the longest valid
//! prefix.
//!
//! | part | purpose |
//! |---|---|
//! | [`Operation`] | a client's request and response, with their times |
//! | [`Model`] | the sequential specification of a service |
//! | [`registers`], [`maps`], [`lists`], [`queues`] | the models |
//! | [`Verdict`] | legal, illegal with the evidence, or undecided |
//! | `search` | Wing and Gong's search with Lowe's memoization |
//! | `unknown` | heuristics for operations with an unknown outcome |
//! | `timeline` | the operations that may come next |
//! | [`sequential`], [`causal`], [`sessions`] | weaker consistency levels |
//! | [`versions`], `eras` | ordering by unique values, without a search |
//! | `source`, `form` | decoding files to text, and parsing JSON or EDN |
//! | [`mod@file`], [`jepsen`], [`recorded`] | histories as JSON lines, in Jepsen's formats, of any model |
//! | `transactions` | atomic operations on several keys |
//! | [`isolation`] | the anomalies of weaker isolation levels |
//! | `smallest` | shrinking a counterexample |
//! | `vacuous` | legal histories that prove nothing |
//! | [`foreign`] | models defined in other crates |
//! | [`draw`] | a violation as an SVG |
//! | [`multicast`] | delivery guarantees of a group |
//! | [`watch`] | guarantees of watch streams |
//!
//! Rules of evidence:
//!
//! 1. The recorder omits operations that were refused and certainly had no effect.
//! 2. An operation with an unknown outcome has no return: it may take effect at any time after its
//!    invocation, or never.
//! 3. Equal times prove no order: an operation that returns at 7 and one that begins at 7 are
//!    concurrent.
//! 4. Undecided is not legal: a search that exceeds its bound returns [`Verdict::Unknown`].
//!
//! A history over several keys is linearizable if the history of each key is (Herlihy and Wing's
//! locality), so each key is checked separately. If no value is written twice, each read identifies
//! its write, and the order follows without a search. Otherwise the search is exponential in the
//! worst case (the problem is NP-complete). It is fast when few operations of one key overlap.
//!
//! ```
//! use synod_check::registers::{Input, Output, Registers};
//! use synod_check::{DEFAULT_MAX_STEPS, Operation, Verdict, check};
//!
//! let get = || Input::Get { key: "a".into() };
//! let put = Input::Put { key: "a".into(), value: "1".into() };
//! let found = |value: Option<&'static str>| Output::Value { value: value.map(Into::into), revision: None };
//! let history = [
//!     Operation::returned(1, 10..=20, put, Output::Written { revision: None }),
//!     Operation::returned(2, 12..=14, get(), found(Some("1"))),
//!     Operation::returned(3, 15..=16, get(), found(None)),
//! ];
//! let verdict = check(&Registers, &history, DEFAULT_MAX_STEPS);
//! assert!(matches!(verdict, Verdict::Illegal(_)), "the value went back in time");
//! ```
//!
//! Papers: J. M. Wing, C. Gong, *Testing and verifying concurrent objects* (1993); G. Lowe,
//! *Testing for linearizability* (2017); A. Horn, D. Kroening, *Faster linearizability checking via
//! P-compositionality* (2015).

pub mod causal;
mod check;
mod drawing;
mod eras;
pub mod file;
pub mod foreign;
mod form;
mod graph;
pub mod isolation;
pub mod jepsen;
pub mod lists;
pub mod maps;
mod model;
pub mod multicast;
mod operation;
pub mod queues;
pub mod recorded;
mod recording;
pub mod registers;
pub mod regular;
mod relations;
mod search;
mod sequence;
pub mod sequential;
pub mod sessions;
mod smallest;
mod source;
mod text;
mod timeline;
mod transactions;
mod unknown;
mod vacuous;
mod verdict;
pub mod versions;
pub mod watch;
mod whole;

pub use check::{DEFAULT_MAX_STEPS, Progress, check, check_with};
pub use drawing::draw;
pub(crate) use drawing::draw_as;
pub use model::Model;
pub use operation::{Operation, Return};
pub use verdict::{Before, Counterexample, Evidence, Verdict};
