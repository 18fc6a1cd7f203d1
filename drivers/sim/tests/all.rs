//! All tests of the simulator, in one program: [`toy`] and [`solo`] are small engines to run.

mod contract;
mod determinism;
mod faults;
mod replicated;
mod slow_links;
mod solo;
mod toy;
