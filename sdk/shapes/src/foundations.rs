//! The structs and enums of the core, the drivers and the checkers.

type AnyLog = synod_raft::Raft;

shapes! { synod_check:
    struct Before {operation because}
    struct Counterexample {about evidence}
    enum Evidence {Stuck{order candidates state} Cycle{0} Told{0}}
    struct Operation<(), ()> {client invoked input returned}
    struct Progress {keys decided}
    struct Return<()> {at output}
    enum Verdict {Ok Illegal{0} Unknown{about why}}
    enum causal::Level {Weak Convergent Memory}
    struct file::ReadError {line why}
    enum lists::Input {Append{key element} Read{key}}
    enum lists::Output {Appended List{0}}
    struct maps::Entry {key value revision}
    enum maps::Input {One{0} Many{range}}
    enum maps::Output {One{0} Many{entries}}
    enum maps::Part {One{0} Span{0}}
    struct maps::Range {from to limit}
    struct multicast::Broken {rule detail}
    struct multicast::Event {process does}
    enum multicast::Rule {Integrity Validity Agreement Uniform Fifo Causal Total}
    enum multicast::Step {Send{message to} Deliver{message} Crash}
    enum queues::Input {Enqueue{key value} Dequeue{key}}
    enum queues::Output {Enqueued Dequeued{0} Empty}
    struct queues::Queues {}
    enum recorded::Consistency {Linearizable Sequential Causal{0} Session{0} Delivery{0}}
    enum recorded::Format {Synod Jepsen}
    enum recorded::History {Registers{0} Maps{0} Lists{0} Queues{0} Multicast{0}}
    struct recorded::Judgement {verdict key operations story svg}
    enum recorded::Kind {Register Cas Append Kv Queue Multicast}
    struct recorded::Report {verdict story svg}
    struct recorded::Size {operations clients keys}
    struct recorded::Written {lines process operation}
    enum registers::Input {Get{key} Put{key value} Append{key value} Delete{key} Cas{key expect
        value}}
    enum registers::Output {Value{value revision} Written{revision} Absent Differs}
    struct registers::Registers {}
    enum regular::Act {Read LastRead Write{value replaces}}
    struct regular::Input {key act overlaps}
    struct regular::Output {0}
    struct regular::Unordered {}
    enum sessions::Guarantee {ReadYourWrites MonotonicReads MonotonicWrites WritesFollowReads}
    enum versions::Change {Replace Add Either}
    struct versions::Seen {key reads writes after shown_by is_void}
    enum versions::Unclear {Ambiguous{0} Impossible{0}}
    enum versions::Version {Initial Of{0}}
    struct versions::Versions {seen is_complete change}
    struct watch::Batch {through events}
    struct watch::Broken {rule detail}
    struct watch::Event {revision key value prev is_create}
    enum watch::Rule {Filter Ordered Unique Atomic Bookmarkable Reliable Resumable Faithful PrevKv
        IsCreate}
    struct watch::Watched<'static> {from wants prev told}
    struct watch::Write {revision key value}
}

shapes! { synod_codec:
    enum frame::FrameError {Size{length max_payload_bytes} Checksum Format{0}}
}

shapes! { synod_consensus:
    enum BadChange {Unchanged NoMember{0} IsMember{0} NoVoters TooMany OtherLife{0} Founder{0}
        Arbiter{0} TooManyArbiters NoArbiters TooOld{0}}
    enum Change {Add{node contact} Promote{0} Demote{0} Remove{0} Prioritise{node priority}
        AddArbiter{node contact}}
    struct Contact {incarnation address client_address}
    struct Epoch {0}
    enum Event {Committed{batch own} Install{0} ReadReady{index tokens} Refused{token refusal}
        Unknown{token} Transferred{token} Members{0} Leadership{role leader epoch}}
    struct Index {0}
    struct Member {node seat priority contact}
    enum MemberRole {Learner Voter Incoming Outgoing Demoted Arbiter}
    enum Outcome<()> {Done{0} Refused{0} Unknown}
    enum Output {Snapshot{index blob} SnapshotFailed Log{0} LogFailed}
    enum Payload {Noop Command{0} Members{0}}
    struct Peer {node matched installs heard}
    enum Refusal {NotLeader{leader} Busy TooLarge{max_bytes} DiskFull{node reserve_bytes} Cancelled
        ChangePending NotCaughtUp{node behind} TooFewVoters BadChange{0} NoSuccessor}
    enum Request {Propose{0} Read Change{0} Transfer{0} Compact}
    struct RestoreError {0}
    enum Role {Leader Follower Candidate}
    struct Snapshot {index epoch blob}
    struct Status {node role leader epoch last commit applied snapshot members members_settled
        peers}
    enum Task {Snapshot ReadLog{first last}}
    struct beside::BesideConfig<(), (), ()> {log other asks}
    enum beside::Of<(), ()> {Log{0} Other{0}}
    struct beside::OfLog<()> {0}
}

shapes! { synod_engine:
    struct Blob {id size_bytes checksum}
    enum Class {Ordered{lane} Datagram}
    struct ClusterId {0}
    struct Corrupt {0}
    enum Effect<AnyLog> {Persist{0} Send{to message when} SetTimer{timer after} CancelTimer{0}
        StartTask{id task when} AbortTask{0} Emit{event when}}
    struct GroupId {0}
    struct Incarnation {0}
    enum Input<AnyLog> {Start Message{from message} Timer{0} Request{token request} Cancel{0}
        Link{peer state} TaskDone{id output} Applied{0} Flush}
    enum LinkState {Opened Closed}
    enum NoRecord {}
    struct NodeId {0}
    struct Position {0}
    struct Scene<'static, AnyLog> {node before input effects after}
    struct Sound {}
    struct Stepped<'static, AnyLog> {node now effects after}
    struct TaskId {0}
    enum To {Node{0} Others}
    struct Token {0}
    struct Unchecked {}
    struct UnknownRule<'static> {0}
    struct Violation {invariant detail}
    enum When {Held Now}
}

shapes! { synod_explore:
    struct Ask<AnyLog> {request words node is_for}
    struct Budget {timeouts crashes losses duplicates stalls}
    enum End {Broken{0} Late{0} Stuck}
    struct Findings {states steps depth followed is_complete reached broken}
    struct Followed {told end}
    struct Goal<()> {is_reached of}
    struct Impossible {command possible}
    struct Limits {jobs states time}
    enum Network {Links Lanes Datagrams}
    struct Scope<AnyLog, ()> {nodes invariants asks network budget is_settled is_timed applied goal}
    struct Trail {commands end}
}

shapes! { synod_lifecycle:
    struct FeatureLevel {0}
}

shapes! { synod_log:
    struct Bounds {max_append_bytes max_in_flight_appends max_in_flight_bytes max_command_bytes
        max_uncommitted_bytes max_unapplied_entries max_unapplied_bytes max_pending_reads
        max_forwarded_bytes snapshot_growth snapshot_every_bytes snapshot_every keep_log_bytes
        max_cached_log_bytes max_log_bytes}
    struct EntryId {epoch index}
    struct Lease {max_drift_percent}
    struct Part {node initial_voters incarnation}
    struct ReadId {life number}
    enum ReadResult {Index{0} Busy NotLeader}
    struct SnapshotBounds {growth every_bytes every max_log_bytes}
    struct Timing {election_timeout_min_ms election_timeout_max_ms heartbeat_ms lease}
}

shapes! { synod_net:
    enum Arrival {Accepted{0} LacksTls{0}}
    enum Outcome {NotSent Unavailable Denied Refused Unknown}
}

shapes! { synod_queue:
    enum Answer {GoOn Stop AskLeader Size{0 1}}
    enum Command {Push{0} Take{0} Done{0} Begin{0} Expire{0 1}}
    struct Done {client number attempt}
    struct Offer {task attempt work silence_ms}
    struct Push {client number work}
    enum Query {Working{0} Size}
    enum Response {Pushed{0} Offered{0} Empty Done Over Full Late Noted}
    enum Step {Pushed Offered{0} Held{0} Done{0} Over{0} Gone}
    struct Take {client number silence_ms}
}

shapes! { synod_quorum:
    enum Outcome {Won Lost Open}
}

shapes! { synod_replica:
    enum Action<(), ()> {Work{0} Answer{0 1} Members{0} Leadership{0} Nothing}
    enum Answer<()> {Written{0} Read{0} Operated{0}}
    enum Asked<()> {Write{0} Read{0} Change{0} Transfer{0}}
    enum Effect<()> {Started{0} Output{0} Ended Propose{0} Confirm{0}}
    struct Leadership {role leader epoch}
    struct NotLeader {}
    enum Work<(), ()> {Commit{batch own} Read{index reads} Install{0} Lead{0}}
}

shapes! { synod_runtime:
    enum Call<(), ()> {Propose{command reply} Read{query reply} Local{query reply} Consult{look
        reply} Operate{operation reply}}
    enum Disk {Ample Low}
    enum IdentityError {Locked{dir pid} Cluster{dir found expected} Node{dir found expected}
        Engine{dir found expected} Version{dir found} Damaged{file why} LogGone{dir} NotWritable{dir
        error} Io{path error}}
    struct Limits {max_command_bytes max_queued_requests max_queued_request_bytes
        max_unanswered_requests max_undurable_bytes max_unapplied apply_threads max_message_bytes
        max_outbox_bytes max_inbox_bytes max_blob_bytes max_inputs_per_turn
        max_command_bytes_per_turn max_handshakes handshake_timeout_ms redial_min_ms redial_max_ms
        link_timeout_ms departure_ms bulk_timeout_ms disk_reserve_bytes disk_watch_ms
        stall_handover_ms log_segment_bytes log_trim_above_bytes log_spare_segments}
    struct NodeConfig {node cluster engine dir listen peers joins limits free_space log_disk
        peer_version}
    struct NodeStatus {log incarnation disk peers lease}
    enum Operation {Change{0} Transfer{0}}
    struct PeerStatus {node version}
    struct PeerVersion {0}
    struct Seed<AnyLog, ()> {group engine empty}
    enum StartError {Identity{0} Limits{0} Version{0} Groups Listen{address error} Log{0} Replay{dir
        why} Damaged{dir blob why} Io{path error}}
    enum StopReason {Shutdown Damaged{0} Fatal{0}}
    enum force::ForceError {Identity{0} Log{0} Refused{0} Records{0} Io{path error}}
    struct repair::Checkup {identity records torn damage}
    struct repair::Damage {file offset why}
    struct repair::Renewed {identity aside}
    enum repair::RepairError {Identity{0} Log{0} Io{path error}}
    struct restore::Restored<'static> {group service state}
    enum solo::BadPeers {Twice{0} NoPort{node place} Stranger{0} Unknown{place why} Nowhere{0}}
    struct solo::Busy {}
    struct solo::Config {node cluster dir listen peers limits log_disk}
    struct solo::Counts {received sent unsent dropped garbage strange}
    struct solo::Limits {max_datagram_bytes max_queued_requests max_inputs_per_turn
        max_undurable_bytes max_held log_segment_bytes max_log_bytes}
    struct solo::Peers {names addresses}
    enum solo::Sight<'static, AnyLog> {Heard{from message} Said{to message} Persisted{0}}
}

shapes! { synod_sim:
    enum Attempt {Fails{0} Passes Stop}
    struct Caller {client call}
    enum Chance {Drawn Recorded Replayed{0}}
    struct ClientId {0}
    struct Counts {delivered lost duplicated sessions_lost partitions clogs swizzles crashes pauses
        clock_steps stalls full_disks wipes syncs failed_syncs records_lost}
    struct Decisions {config seed ended streams}
    enum DecisionsError {Format{0} Missing{0} Number{stream word source} TooLong{stream}}
    enum Kind {Ok Undecided Liveness Crash Nondeterministic Safety}
    struct Marks<()> {of recall}
    struct Mix {name delay jitter late late_by late_answers_only loss duplicate session_loss notice
        reconnect partition shapes_ppm clog swizzle crash pause busy batch drift_ppm beyond_ppm
        suspend_ppm step sync stall full failing_sync lie}
    struct Odds {runs_ppm low_ppm high_ppm}
    struct Often {runs_ppm gap length}
    struct Plan {seed mix transport max_events max_time give_up_after checkpoint_every trace
        keep_steps chance}
    struct Recurring {gap length}
    struct Report {seed mix verdict events elapsed trace_hash sometimes counts}
    struct Run {report trace decisions steps}
    struct Span {low high}
    struct Step {at node what}
    struct Summary {runs events failures sometimes counts mixes}
    struct Swarm {seeds jobs max_failures until}
    struct Tally {runs failures events delivered virtual_seconds wall_ms}
    enum Transport {Sessions Datagrams}
    enum Verdict {Sound Violated{0} Corrupt{0 1} Panicked{0} Stuck{0} Undecided{0} Parted{0}}
    enum Wipe {Repaired Emptied}
    enum replicated::Answer<(), ()> {Written{0} Read{0} Changed{0} Transferred{0} Stale{life applied
        answer} Told{role leader epoch members}}
    enum replicated::Call<()> {Write{0} Read{0} Change{0} Transfer{0} Stale{0} Ask}
    enum replicated::FrontedAnswer<(), (), ()> {Replica{0} Front{0}}
    enum replicated::FrontedCall<(), ()> {Replica{0} Front{0}}
    struct replicated::Replicated<()> {empty lag cancel_ppm}
}

shapes! { synod_tls:
    struct Certificate {name serial expires}
    enum Credential {Password{0 1} Token{0}}
    struct Files {ca own revoked}
    enum Mode {Accept Require}
    enum Refused {Gone Plain{0} Handshake{0}}
    struct authority::Issued {name certificate is_revoked}
    enum authority::Subject<'static> {Node{0} User}
}

shapes! { synod_wal:
    struct Cut {file offset}
    enum OpenError {Options{0} Damaged{file offset why} Version{file found} Io{doing file error}}
}
