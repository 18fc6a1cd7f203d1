//! Hosts with real threads and sockets, whose pictures the tests write in place of the election and
//! the planner.

mod hosts;
mod moves;
mod streams;
