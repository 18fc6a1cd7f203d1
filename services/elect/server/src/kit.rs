//! Leader election in the test tools.

mod bench;
pub mod succession;

use synod_kit::Kit;
use synod_kit::command;
use synod_kit::command::Command;

/// The service's entries for the test tools.
pub static KIT: Kit = Kit { benchmarks: &[(910, ELECT_BENCH)], ..Kit::EMPTY };

const ELECT_BENCH: Command = command!(
    "elect",
    "Kill the leaders of `synod elect`, and measure the time to detect and replace them",
    bench::SuccessionArgs,
    bench::run
);
