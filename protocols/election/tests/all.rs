//! All tests of the elections, in one program.

mod elections;
mod fle;
mod keeper;
mod scripts;
