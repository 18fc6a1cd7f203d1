//! The figures of the gossip papers, measured on our engines in the simulator. Tests and `synod
//! sim` make the same runs.
//!
//! | part | measures |
//! |---|---|
//! | [`rumor`] | the spread and cost of one rumor among 1000 sites |
//! | [`tables`] | those results compared with tables 1 to 3 of Demers et al. |
//! | [`detection`] | SWIM's crash detection time and false-positive rate |

pub mod detection;
pub mod rumor;
pub mod tables;
