//! Golden scripts: scenarios of a replicated log, written and read by hand.
//!
//! A script is a text file of blocks separated by blank lines. Each block has commands, a line of
//! `----`, and their output. Nothing happens without a command: messages wait in their link, timers
//! fire on command, and held disks sync on command. A script can therefore be followed line by
//! line, and a change of behaviour shows up as a change of its text.
//!
//! ```text
//! # Two of three are enough.
//! nodes 3
//! tick n1 election
//! ----
//! n1 -> n2 PreVote t1 last 0@0
//! n1 -> n3 PreVote t1 last 0@0
//!
//! quiet settle
//! expect n1 leader epoch=1
//! ----
//! n1 leader in epoch 1, led by n1
//! …
//! ```
//!
//! With `SYNOD_REWRITE=1` in the environment, [`check`] writes the output into the file instead of
//! comparing. `expect` commands must hold even then. The protocol's invariants are checked after
//! every step. Randomness is seeded by node id and restart count. Only `tick` and `wait` advance
//! time.
//!
//! # Vocabulary
//!
//! The commands are those of the [lab](synod_lab), and run on the same simulator. Scripts cannot go
//! back, and their messages take no time. These are the most useful commands.
//!
//! Nodes are `n1`, `n2`, …; a link is `n1->n2`, with `*` for any node. `#k` selects the k-th
//! message in flight on each link. Without it, a command applies to all messages that were in
//! flight before it.
//!
//! | command | meaning |
//! |---|---|
//! | `engine raft` | names the log that the script is for; optional, and the first command |
//! | `narrate` | from here on, output is in sentences |
//! | `datagrams` | from here on, messages are datagrams: they survive crashes, and there are no link notifications |
//! | `nodes 3 [option=5 …]` | a new cluster of n1, n2, n3, all started, all links open |
//! | `join n4` | a new node that waits to be added, started, all its links open |
//! | `given n1 epoch=7 log=1,1,4,4` | n1 restarts in this epoch, with entries of these epochs |
//! | `tick n1 [timer]` | fires this timer, or the only one that is set |
//! | `wait 500ms` | time passes: messages arrive at once, timers fire as they come due |
//! | `deliver [n1->n2 [#1]]` | messages arrive, in the order they were sent |
//! | `drop [n1->n2 [#1]]` | messages are lost |
//! | `delay n1->n2 [#1] 200ms` | messages arrive only after this time, unless delivered explicitly |
//! | `duplicate [n1->n2 [#1]]` | messages in flight will arrive twice |
//! | `settle [n1 n2 …]` | messages arrive until none is in flight, between all or these nodes |
//! | `partition n1 n2 \| n3` | closes the links between the sides |
//! | `chain n1 n2 n3` | each node is connected only to its neighbours in this row |
//! | `star n1` | only the links to and from n1 stay open |
//! | `cut n1->n2` | from here on, messages from n1 to n2 are lost silently |
//! | `heal` | restores all links |
//! | `pause n1` | n1 stops processing, and its inputs queue up |
//! | `resume n1` | n1 continues and processes its queued inputs at once |
//! | `crash n1 [keeps 1]` | n1 crashes and loses its held effects and unsynced records; `keeps 1` retains the first such record |
//! | `restart n1` | a crashed node starts from its durable records |
//! | `hold n1` | from here on, the disk of n1 syncs only on command |
//! | `sync n1` | the disk syncs once |
//! | `release n1` | the disk syncs, and from here on syncs automatically |
//! | `propose n1 a b` | the local user proposes commands, in one batch; requests are #1, #2, … |
//! | `read n1` | the local user requests a linearizable read |
//! | `change n1 add n4 [remove n3 …]` | the local user requests a membership change; also `promote`, `demote` |
//! | `transfer n1 [n2]` | the local user of n1 requests a leadership transfer to n2, or to the best candidate |
//! | `cancel n1 #1` | the local user cancels the request |
//! | `snapshot n1` | completes the snapshot that n1 requested |
//! | `show [n1 …]` | prints the state of the nodes and the epochs of their entries |
//! | `expect n1 … fact …` | each fact holds for each node, or the script fails |
//!
//! Facts are `leader`, `follower`, `candidate`, `down`, and `epoch=2`, `leader=n1` (the node's
//! leader, or `none`), `last=5`, `commit=4`, `applied=4`, `snapshot=3`, `log=1,1,2` (epochs of the
//! retained entries), `applies=a,b` (commands applied, in order), `members=n1,n2`. `quiet` before a
//! command hides all its output except events for local users. With narration, it hides everything.
//!
//! The same election with narration:
//!
//! ```text
//! engine raft
//! narrate
//! nodes 3
//! tick n1 election
//! settle
//! ----
//! n1 timed out without a leader and asked n2 and n3 for pre-votes for term 1.
//! …
//! ```
//!
//! Scripts can run any log that implements [`Scripted`](synod_consensus::Scripted).
//!
//! Read on: [`check`], [`play`], `command.rs`, `run.rs`.

/// Defines one test of this log for each script `tests/scripts/NAME.txt`.
#[macro_export]
macro_rules! scripts {
    ($Log:ty: $($(#[$doc:meta])* $name:ident)+) => {
        $(
            $(#[$doc])*
            #[test]
            fn $name() {
                let file = concat!("tests/scripts/", stringify!($name), ".txt");
                let script = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
                if let Err(error) = $crate::check::<$Log>(script) {
                    panic!("{error}");
                }
            }
        )+
    };
}

mod book;
mod command;
mod error;
mod output;
mod run;

pub use book::{Played, check, compare, engine, play, play_on, rewrite};
pub use command::understand;
pub use error::ScriptError;
