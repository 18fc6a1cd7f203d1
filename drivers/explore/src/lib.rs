//! Runs small clusters of engines in every possible order of events.
//!
//! The simulator samples histories at random. The explorer checks all of them, within a [`Budget`]
//! of timeouts, crashes, losses, duplicates and disk stalls. A failure is reported as the shortest
//! history that leads to it, written as a scenario ([`Trail`]). If the search finds none, no
//! history of this size fails.
//!
//! # Steps and states
//!
//! A step begins when a message arrives, a timer fires, a user makes a request, or a node crashes
//! or starts. The node processes the input, flushes, and continues while its own effects produce
//! more inputs. Two states are equal if they agree in the
//! [fingerprints](synod_engine::Engine::fingerprint) of their engines, the messages in flight, the
//! timers, the requests made, the written records, and the invariant checker's history.
//!
//! # Limitations
//!
//! - Randomness is not explored: an engine's draws are always the same. Timeouts need no randomness
//!   here, since any of them may fire first.
//! - Tasks never finish.
//! - Fingerprints have 64 bits. With ten million states, one search in 300,000 has a collision.
//!
//! The search itself is done by [stateright](https://docs.rs/stateright).
//!
//! Read on: [`Scope`], [`Exploration`], `moves.rs`, `turn.rs`, `search.rs`.

mod calm;
mod cluster;
mod moves;
mod scope;
mod search;
mod state;
mod timers;
mod trail;
mod turn;
mod twins;

pub use scope::{Ask, Budget, Explored, Folds, Goal, Network, Scope};
pub use search::{Exploration, Findings, Limits};
pub use trail::{End, Followed, Impossible, Trail};
