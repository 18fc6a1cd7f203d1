//! The paper of each protocol, the paper's names, and the ways in which synod differs from it.

use synod_lab::Textbook;

pub const RAFT_MESSAGES: &[(&str, &str)] = &[
    ("prevote", "PreVote"),
    ("prevotereply", "PreVote reply"),
    ("vote", "RequestVote"),
    ("votereply", "RequestVote reply"),
    ("append", "AppendEntries"),
    ("appendreply", "AppendEntries reply"),
    ("heartbeatreply", "heartbeat reply"),
    ("install", "InstallSnapshot"),
    ("timeoutnow", "TimeoutNow"),
    ("readindex", "ReadIndex"),
    ("readindexreply", "ReadIndex reply"),
];

pub const RAFT_FIELDS: &[(&str, &str)] = &[
    ("epoch", ""),
    ("epoch_label", "currentTerm"),
    ("vote", "votedFor"),
    ("votes", "votes received"),
    ("leader", "leaderId"),
    ("last", "lastLogIndex"),
    ("commit", "commitIndex"),
    ("applied", "lastApplied"),
    ("snapshot", "lastIncludedIndex"),
    ("applies", "state machine"),
    ("priorities", ""),
    ("entries", "log[]"),
    ("entries.epoch", ""),
    ("entries.epoch_label", "term"),
    ("peers", "followers"),
    ("peers.next", "nextIndex"),
    ("peers.match", "matchIndex"),
];

pub(crate) const RAFT: Textbook = Textbook::new(
    "Ongaro and Ousterhout, In Search of an Understandable Consensus Algorithm (2014)",
    "https://raft.github.io/raft.pdf",
    &[
        "With pre-vote on, a node asks whether it could win before it starts a term, voters ignore candidates while their leader is alive, a candidate that has lost becomes a follower, and timeouts adapt. Turn pre-vote off under Setup for the elections of figure 2.",
        "The default election timeout is 300 to 600 ms. The paper suggests 150 to 300 ms, which you can set under Setup.",
        "A new leader appends a no-op entry at once (§8), so the first write has index 2.",
        "A heartbeat has no prevLogIndex. The logs are compared by the AppendEntries that carry entries, or that probe.",
        "A refused AppendEntries names the conflicting term, so the leader goes back a term at a time (end of §5.3).",
        "A follower never deletes an entry that it knows to be committed, until a restart makes it forget its commitIndex. This matters only while a safety rule is off.",
        "A leader steps down if no majority answers within an election timeout.",
        "Sentences write the entry at index 2 from term 1 as 2@1.",
    ],
)
.fields(RAFT_FIELDS)
.messages(RAFT_MESSAGES);

const PAXOS_MADE_SIMPLE: &str = "Lamport, Paxos Made Simple (2001)";
const PAXOS_URL: &str = "https://lamport.azurewebsites.net/pubs/paxos-simple.pdf";
const BALLOTS: &str = "The paper's proposal number is called a ballot here. Ballot 2.n1 is round 2 of n1, so no two nodes use the same one.";

pub(crate) const MULTI_PAXOS: Textbook = Textbook::new(
    PAXOS_MADE_SIMPLE,
    PAXOS_URL,
    &[
        BALLOTS,
        "Every node is proposer, acceptor and learner. The paper's instances are the slots of the log (§3).",
        "The paper leaves the choice of a leader open. Here it uses heartbeats and random timeouts.",
        "A change of members takes effect at the next slot, and later writes wait for it. The paper delays it by α slots.",
    ],
)
.fields(&[
    ("epoch", ""),
    ("epoch_label", "promised ballot"),
    ("vote", "promised to"),
    ("votes", "promises received"),
    ("last", "last accepted slot"),
    ("commit", "chosen up to"),
    ("applied", "applied up to"),
    ("applies", "state machine"),
    ("priorities", ""),
    ("entries", "accepted values"),
    ("entries.index", "slot"),
    ("entries.epoch", ""),
    ("entries.epoch_label", "ballot"),
    ("entries.committed", "chosen"),
    ("peers", "acceptors"),
])
.messages(&[
    ("heartbeatreply", "heartbeat reply"),
    ("readindex", "read index"),
    ("readindexreply", "read index reply"),
]);

pub(crate) const BASIC_PAXOS: Textbook = Textbook::new(
    PAXOS_MADE_SIMPLE,
    PAXOS_URL,
    &[
        BALLOTS,
        "An acceptor answers a lower ballot with a refusal. The paper also allows it to stay silent.",
        "The two proposers are learners too. A learner that has no outcome asks the acceptors from time to time.",
    ],
);

const ZXIDS: &str = "A zxid is written as epoch.counter: 2.1 is the first write of epoch 2. ZooKeeper packs both into 64 bits, as 0x200000001.";

pub(crate) const ZAB: Textbook = Textbook::new(
    "Junqueira, Reed and Serafini, Zab: High-performance broadcast for primary-backup systems (2011)",
    "https://doi.org/10.1109/DSN.2011.5958223",
    &[
        ZXIDS,
        "States and messages have ZooKeeper's names. The paper leaves the election open; this is ZooKeeper's.",
        "The leader does not fetch a newer history from a follower, as the paper's does. It gives up, and a new election follows.",
        "One ACK or COMMIT covers all proposals up to its zxid.",
        "A read waits until a quorum confirms the leader. ZooKeeper answers reads locally, so they may be stale.",
    ],
)
.fields(&[
    ("role", ""),
    ("epoch", ""),
    ("epoch_label", ""),
    ("last", ""),
    ("commit", ""),
    ("applied", ""),
    ("priorities", ""),
    ("votes", "epoch accepted by"),
    ("snapshot", "entries in the snapshot"),
    ("applies", "state machine"),
    ("entries", "history"),
    ("entries.epoch", ""),
    ("entries.epoch_label", ""),
    ("peers", "followers"),
])
.messages(&[
    ("looking", "LOOKING"),
    ("following", "FOLLOWING"),
    ("leading", "LEADING"),
    ("observing", "OBSERVING"),
    ("followerinfo", "FOLLOWERINFO"),
    ("newepoch", "NEWEPOCH"),
    ("ackepoch", "ACKEPOCH"),
    ("diff", "DIFF"),
    ("trunc", "TRUNC"),
    ("snap", "SNAP"),
    ("newleader", "NEWLEADER"),
    ("acknewleader", "ACK of NEWLEADER"),
    ("uptodate", "UPTODATE"),
    ("request", "REQUEST"),
    ("requested", "REQUEST reply"),
    ("propose", "PROPOSAL"),
    ("inform", "INFORM"),
    ("ack", "ACK"),
    ("commit", "COMMIT"),
    ("ping", "PING"),
    ("pong", "PING reply"),
])
.timers(&[
    ("election(finalize)", "finalize wait"),
    ("election(notify)", "repeat vote"),
    ("limit", "timeout"),
    ("inform", "FOLLOWERINFO retry"),
]);

const EPOCHS: &str = "Each leader has an epoch, so that a late announcement cannot win. Each node owns its own epochs, so their numbers have gaps.";
const HEARTBEATS: &str = "The leader sends heartbeats, and a node starts an election when they stop. The message counter leaves them out.";

pub(crate) const BULLY: Textbook = Textbook::new(
    "Garcia-Molina, Elections in a Distributed Computing System (1982)",
    "https://doi.org/10.1109/TC.1982.1675885",
    &[
        "The messages have the names of later textbooks: ELECTION, OK and COORDINATOR.",
        EPOCHS,
        HEARTBEATS,
    ],
)
.fields(&[("known", "highest known epoch")])
.timers(&[("patience", "timeout")]);

pub(crate) const RING: Textbook = Textbook::new(
    "Chang and Roberts, An Improved Algorithm for Decentralized Extrema-Finding in Circular Configurations of Processes (1979)",
    "https://doi.org/10.1145/359104.359108",
    &[
        "The paper has no failures. Here each token is acknowledged, a silent successor is skipped, and a round that does not end is repeated.",
        EPOCHS,
        HEARTBEATS,
    ],
)
.fields(&[("best", "highest id seen")])
.timers(&[("patience", "timeout"), ("taking", "acknowledgement")]);

pub(crate) const FAST_LEADER_ELECTION: Textbook = Textbook::new(
    "Medeiros, ZooKeeper's atomic broadcast protocol: Theory and practice (2012)",
    "http://www.tcs.hut.fi/Studies/T-79.5001/reports/2012-deSouzaMedeiros.pdf",
    &[
        ZXIDS,
        "Only the election runs here, so all histories stay in epoch 1. The system ZAB shows what follows it.",
        "An observer waits until a leader confirms that it leads. ZooKeeper's observers follow the server that a quorum of voters names, even while those still look.",
        "The wait for a better vote has a fixed end. In ZooKeeper, each message starts it again.",
    ],
)
.fields(&[
    ("role", ""),
    ("round", "logicalclock"),
    ("zxid", "lastZxid"),
    ("vote", "proposedLeader"),
    ("vote_zxid", "proposedZxid"),
])
.timers(&[("finalize", "finalize wait"), ("notify", "repeat vote")]);

pub(crate) const REDIS: Textbook = Textbook::new(
    "The Redis Cluster specification",
    "https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/",
    &[
        "An election raises the epoch by one, as in Redis. Inside, synod pairs that number with the candidate's id.",
        "All shards begin in epoch 1. Redis gives each primary a different configEpoch.",
        "There is no FAIL message. Each heartbeat lists the suspected primaries, and every node counts for itself.",
        "Only the election is synod's code. Replicas copy their primary's writes without messages.",
    ],
)
.fields(&[("reign", ""), ("voted", ""), ("epoch", ""), ("progress", ""), ("suspects", "PFAIL"), ("failed", "FAIL")])
.messages(&[("request", "FAILOVER_AUTH_REQUEST"), ("vote", "FAILOVER_AUTH_ACK"), ("update", "UPDATE")])
.timers(&[("stand", "election"), ("return", "rejoin"), ("age", "data age"), ("mandate", "manual failover")]);

pub(crate) const MONGODB: Textbook = Textbook::new(
    "The MongoDB manual, Replica Set Elections",
    "https://www.mongodb.com/docs/manual/core/replica-set-elections/",
    &[
        "This is synod's Raft with priorities. MongoDB calls the leader the primary, and the pre-vote a dry run.",
        "The leader sends entries to the others. MongoDB's secondaries fetch them.",
        "The leader hands over to a member of higher priority. In MongoDB, that member calls an election itself.",
    ],
)
.fields(RAFT_FIELDS)
.messages(RAFT_MESSAGES);

const EPIDEMICS: &str =
    "Demers and others, Epidemic Algorithms for Replicated Database Maintenance (1987)";
const EPIDEMICS_URL: &str = "https://doi.org/10.1145/41840.41841";

pub(crate) const ANTI_ENTROPY: Textbook = Textbook::new(
    EPIDEMICS,
    EPIDEMICS_URL,
    &[
        "The picture follows one key, and a node loses its database in a crash.",
        "A comparison takes up to three messages: digest, difference and update. The paper treats it as one step.",
    ],
);

pub(crate) const RUMORS: Textbook = Textbook::new(
    EPIDEMICS,
    EPIDEMICS_URL,
    &[
        "The paper's tables are averages for 1,000 nodes. One run with at most 50 nodes may be far from them.",
    ],
);

pub(crate) const MAXIMUM: Textbook = Textbook::new(
    EPIDEMICS,
    EPIDEMICS_URL,
    &[
        "The paper describes the spreading, and has no election. The update that spreads here is a claim: a node's id, and a beat that only this node raises.",
        "A node keeps only the claim with the highest id. Cassandra keeps a beat for every node.",
        EPOCHS,
    ],
)
.fields(&[("best", "highest id known")])
.timers(&[("patience", "timeout")]);

pub(crate) const SWIM: Textbook = Textbook::new(
    "Das, Gupta and Motivala, SWIM: Scalable Weakly-consistent Infection-style Process Group Membership Protocol (2002)",
    "https://doi.org/10.1109/DSN.2002.1028914",
    &[
        "A report of a death only starts a suspicion, which the member can still refute. In the paper it is final.",
        "News also travels in messages of its own, and a suspicion ends sooner when others confirm it.",
        "Dead members are contacted from time to time, so that a partition heals.",
    ],
);

pub(crate) const MULTICAST: Textbook = Textbook::new(
    "Birman, Schiper and Stephenson, Lightweight Causal and Atomic Group Multicast (1991)",
    "https://doi.org/10.1145/128738.128742",
    &[
        "The paper assumes reliable links. Here a receiver asks for a lost packet with a NACK.",
        "The first member of the view is the sequencer of the total order. The paper calls it the token holder.",
    ],
);

pub(crate) const GFS: Textbook = Textbook::new(
    "Ghemawat, Gobioff and Leung, The Google File System (2003)",
    "https://research.google.com/archive/gfs-sosp2003.pdf",
    &[
        "This is a model of sections 3 and 4.1 for teaching. synod's own file system differs from it, and is the system \"File system\".",
        "A chunk holds four units, and a value takes one or two. The paper limits a record to a quarter of a chunk.",
        "Every chunk is on all three chunkservers, so a mutation fails while one is down. Versions, stale copies and repair are shown in \"File system\".",
        "Clients do not cache the primary, so each mutation begins at the master, and renews the lease for 60 s.",
        "A chunk's primary never changes, and the master logs the end of each lease. In the paper, another replica may get the lease once it has expired.",
    ],
);
