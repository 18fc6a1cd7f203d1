//! Majority and joint quorums, and the counting of votes and acknowledgements.
//!
//! Any two majorities of the same voters share a node, which carries a decision from one leader to
//! the next. [`Voters`] is a set of voters, and [`Tally`] counts their votes. [`Voters::reached`]
//! computes the position that a majority has acknowledged. While the voters change, two sets decide
//! together: [`Quorum`].

mod joint;
mod tally;
mod voters;

pub use joint::Quorum;
pub use tally::{Outcome, Tally};
pub use voters::Voters;
