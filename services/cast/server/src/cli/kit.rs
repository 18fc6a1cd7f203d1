//! File transfers in the test tools.

use crate::files::sim;
use synod_harness::sim::Subject;
use synod_harness::trial;
use synod_kit::Kit;

/// The service's entries for the test tools.
pub static KIT: Kit = Kit { simulations: &[(90, SIMULATIONS)], ..Kit::EMPTY };

static SIMULATIONS: &[Subject] =
    &[Subject::Alone(trial!("cast", "Files to many receivers, over slow and lossy links", sim))];
