//! The ring elections of Chang-Roberts and LeLann: tokens circulate, and the participant with the
//! highest id leads.
//!
//! All nodes form a ring. A node whose leader times out sends a token with its own id to its
//! successor. With Chang-Roberts, a node with a higher id stops the token, so only the highest
//! token returns. With LeLann, all tokens travel the whole ring, so each node has seen all ids when
//! its own token returns. The node that finds itself the highest leads, and announces this around
//! the ring.
//!
//! # Roles
//!
//! | role | what it does |
//! |---|---|
//! | waiting | has just started, and waits for an existing leader's heartbeat |
//! | electing | takes part in a round |
//! | following | receives its leader's heartbeats |
//! | leading | sends heartbeats |
//!
//! # Messages
//!
//! | message | from | to | meaning |
//! |---|---|---|---|
//! | [`Message::Pass`], a candidate | a node | its successor | a candidate of this round |
//! | [`Message::Pass`], a leader | a node | its successor | the new leader, to be passed on |
//! | [`Message::Taken`] | the successor | the sender | acknowledges a token |
//! | [`Message::Heartbeat`] | the leader | all others | the leader is alive |
//!
//! When all n nodes begin at once, Chang-Roberts takes 2n-1 to n(n+1)/2 passes, and n(1 + 1/2 + … +
//! 1/n) on average over all orders. LeLann takes n². Another n passes announce the leader.
//! Acknowledgements and heartbeats are not counted.
//!
//! # Failures
//!
//! * A successor is skipped if it acknowledges none of several attempts, or if its link closes. It
//!   rejoins the ring when a message or a token from it arrives.
//! * If a token is lost with the node that held it, all participants time out and begin the next
//!   round. Rounds are numbered on the same scale as epochs, and tokens of earlier rounds are
//!   ignored.
//! * Nodes that begin at once after the same leader begin the same round. Their tokens compete in
//!   it, so there is no second election.
//!
//! # Guarantees
//!
//! 1. **One leader per epoch**: no two nodes ever lead in the same one.
//! 2. **Epochs rise**: a node that leads or follows in an epoch never returns to a lower one, even
//!    after a restart.
//! 3. **The highest wins**: the leader has passed on no higher candidate in that round.
//!
//! Liveness: once messages arrive within [`Config::delay_ms`] and nodes stay up or down, all nodes
//! follow one leader.
//!
//! **There can be several leaders at a time.** In a partition, each part closes its own ring and
//! elects its own leader. When they reconnect, the leader with the higher epoch remains. The leader
//! need not be the highest live node either, because a node that starts late does not take over.
//!
//! # Durable state
//!
//! The highest epoch in which a node led or followed. Rounds are not durable: a restarted node
//! joins the round whose token it receives.
//!
//! # Papers
//!
//! LeLann, "Distributed systems: towards a formal approach" (1977); Chang and Roberts, "An improved
//! algorithm for decentralized extrema-finding in circular configurations of processes" (1979).
//!
//! Read on: [`Config`], [`Message`], `lap.rs`, `passing.rs`, `node.rs`, [`Rules`], [`Safety`],
//! [`View`].

mod config;
mod invariants;
mod lap;
mod message;
mod narrate;
mod node;
mod passing;
mod rules;
mod view;

pub use config::{Config, Variant};
pub use invariants::Safety;
pub use message::{Message, Token};
pub use node::{Ring, Timer};
pub use rules::{MEANINGS, RULES, Rules};
pub use view::{Role, View};
