//! Tests of the commands with real programs in Python and Go. `course/verify` has the long ones.

mod course;
mod files;
mod lab;
mod programs;
mod rust;
mod verdicts;
