//! All tests of the protocols' systems, in one program.

mod free_play;
mod logs;
mod scenarios;
mod teaching;
mod textbook;
