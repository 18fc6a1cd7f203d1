//! All tests of the classic systems, in one program.

mod free_play;
mod narration;
mod scenarios;
