//! The structs and enums of the services and their clients.

shapes! { synod_cache_core:
    struct Addresses {cluster plain peer}
    struct CopyReport {election keys used_bytes}
    struct CopyStatus {epoch is_primary hosts voters in_sync synced offset keys used_bytes lost_keys
        lost_writes}
    enum DutyInput {Status{0 1} Plan{0 1}}
    struct Exchange {}
    struct HostStatus {addresses incarnation safe max_memory_bytes is_stopping version copies
        imports}
    enum Import {Copied Ready Failed}
    struct Map {version safe hosts incarnations shards ranges moves last_shard last_move}
    struct Members {holders draining restarting}
    struct Move {id slots from from_epoch to to_epoch phase sealed_in}
    struct MoveId {0}
    enum Phase {Copying Sealed}
    struct Picture {me map assignments}
    struct Received {0 1}
    struct Report {version copies imports}
    struct Shard {copies founders home}
    struct ShardId {0}
    struct SlotRange {slots shard}
    struct replication::Ack {applied is_complete map_version}
    struct replication::Batch {history offset map_version effects}
    struct replication::History {epoch nonce}
    struct replication::InSync {version replicas}
    struct replication::Position {history offset}
    enum replication::Refused {OtherEpoch Restarted Gap}
    struct replication::Settings {backlog_bytes join_lag_bytes replica_timeout_ms}
    struct replication::Start {position is_full}
}

shapes! { synod_cache_keyspace:
    struct Command {id name kind group arity flags first_key last_key key_step}
    struct Config {seed max_memory_bytes policy max_value_bytes max_reply_bytes}
    enum Id {Get Set Setnx Setex Psetex Getex Getdel Getset Mget Mset Msetnx Incr Decr Incrby Decrby
        Incrbyfloat Append Strlen Getrange Setrange Del Unlink Exists Touch Type Rename Renamenx
        Expire Pexpire Expireat Pexpireat Persist Ttl Pttl Expiretime Pexpiretime Scan Keys Hset
        Hmset Hsetnx Hget Hmget Hgetall Hdel Hexists Hlen Hkeys Hvals Hincrby Hscan Lpush Rpush Lpop
        Rpop Lindex Lrange Ltrim Llen Dbsize Flushdb Flushall Memory Time Ping Echo Eval Evalsha
        Script Function Multi Exec Discard Watch Unwatch Hello Auth Quit Select Client Command Info
        Config Cluster Readonly Readwrite Asking Wait}
    enum Kind {Data Script Server}
    struct MalformedEffects {}
    struct Now {monotonic_ms unix_ms}
    enum Policy {NoEviction AllKeysLru AllKeysLfu AllKeysRandom VolatileLru VolatileLfu
        VolatileRandom VolatileTtl}
    enum Protocol {Resp2 Resp3}
    struct Stats {keys expiring_keys used_bytes hits misses expired evicted}
}

shapes! { synod_cache_scripts:
    struct Call<'static> {keyspace now effects check}
    struct Limits {time memory_bytes}
}

shapes! { synod_cache_server:
    struct Groups {map election exchange}
}

shapes! { synod_cast_server:
    struct Config {member hosts multicast name silence past_messages faults max_queued}
    struct Counts {messages sent received lost overrun refused}
    enum Error {Nobody{member count} TooMany{0} Twice{0 1 2} Unknown{member host error}
        Listen{address error} Join{group via error} Taken{member address} Io{0}}
    struct Faults {delay drop_per_million}
    struct Gone {}
    struct chat::Plan {ordering hosts multicast silence}
    struct chat::Report {sent delivered counts order broken}
    enum chat::Shown {Said{by text} Earlier{by text} Changed{came went} Slow{0} Refused{0}}
    enum files::Arrival {Begun{files bytes from} Progress{0} Whole{name bytes} Failed{name why}
        Ended{whole failed} Broken}
    enum files::Error {File{path error} Twice{0} TooMuch Nobody{found refused} Stopped Join{group
        via error} Listen{listen error} Folder{path error} Io{0}}
    struct files::Network {group via}
    enum files::Progress {Calls{files bytes} Joined{name address} Sent{least receivers}}
    struct files::Receiving {dir place listen name is_once is_synced drop_per_million}
    struct files::Sending {files place to receivers wait patience}
    struct files::Served {name address outcome elapsed repeated_bytes}
    struct files::Summary {files bytes sent_bytes elapsed receivers}
}

shapes! { synod_elect_server:
    enum Algorithm {Raft Paxos Zab Bully Ring Lelann Maximum}
    struct Command {words synod}
    struct Config {id peers algorithm name dir timeout_ms epochs_above stop_ms command}
    enum Ended {ByItself{0} Stopped{0} Killed Never}
    enum Error {Senseless{0} Peers{0} Start{0} Command{0} Ended{0} Stopped{0}}
    enum Event {Led{leader epoch} Leaderless Started{epoch watchdog} Stopped{0}}
    struct LeaderStatus {reign until}
}

shapes! { synod_fs_chunks:
    struct Chunk {handle stamp length holders}
    struct Commit {handle stamp length writes}
    enum Fault {Stale Damaged Fenced NoSource Busy Full Invalid Io{0}}
    struct Handle {0}
    struct Lease {handle version chain base verify}
    struct Mutation {handle base stamp edits verify}
    enum Payload {Inline{0} Pushed{buffer length}}
    enum Position {At{0} Vacant{0} EndWithin{0}}
    struct RequestId {session number}
    struct Stamp {version serial nonce}
    struct Version {0}
    struct Write {id position payload}
}

shapes! { synod_fs_client:
    enum wire::Declined {NotLeader{0} Refused{0} Unknown}
    struct wire::DiskSpace {size_bytes available_bytes}
    struct wire::Hello {cluster node leader}
    struct wire::Inquiry {caller revoked action}
    struct wire::Presented {address is_secure certificate_name authorization}
    struct wire::Push {buffer length checksum onward}
    enum wire::Request {Command{0} Query{0} StaleQuery{0} Push{0} Write{0 1} Prepare{0} Read{0 1 2}
        Within{0 1} DiskSpace Authorize{0}}
}

shapes! { synod_fs_namespace:
    struct Access {owner group mode acl}
    enum Attribute {Copies{0} Access{from to} Modified{0} Accessed{0}}
    enum Change {MakeDirectory{0} Create{access layout replace} Rename{to replace} Delete{recursive}
        Undelete Purge Snapshot{0} Set{0}}
    enum Command {Change{0 1 2} Lease{0} Commit{0} Duty{0 1} Adopt{0 1} Inode{0 1 2} Disk{0 1}}
    struct Deleted {number path status}
    enum Duty {Begin Register{0 1} Repair{0 1} Tick{elapsed_ms trash_ms} Drain{0} Forget{0} Extend
        Disk{0}}
    enum Error {NotFound Exists NotADirectory IsADirectory NotEmpty IntoItself IsRoot ReadOnly
        BadPath BadLayout BadAccess TooManyFiles Full TooFewServers NoHolder Superseded AskLeader
        Malformed}
    struct Health {chunks under_replicated unavailable servers}
    struct Heartbeat {server range damaged}
    struct InodeId {0}
    struct Layout {copies chunk_bytes}
    struct LeaseRequest {id file target failed avoid}
    enum Query {Status{0} Entries{0 1} Usage{0} Chunks{0 1} Trash{0 1} Servers Holdings{0 1} Health
        Repairs{0 1} Roster{0} Reports Survey TrashUsage{0} Inode{0} Disk{0} Locate{0}}
    struct Roster {is_upgraded is_extended members draining restarting}
    struct Server {address rack is_up is_full is_alone}
    struct ServerHealth {server chunks bytes damaged}
    struct Status {id layout size access modified_ms accessed_ms}
    enum Target {Index{0} LastFrom{0}}
    struct Usage {directories files bytes bytes_with_copies}
    enum inode::Kind {File Directory Symlink{0} Fifo Socket BlockDevice{0} CharDevice{0}}
    struct inode::Lock {session owner family mode first last pid}
    enum inode::LockFamily {Posix Flock Upload}
    enum inode::LockMode {Free Shared Exclusive}
    enum inode::Name {In{0 1} Path{0}}
    struct inode::Opened {stat chunks contents}
    struct inode::Owner {name id}
    struct inode::Renewal {session timeout_ms open seen}
    struct inode::ReservationId {0}
    enum inode::Right {Read Write}
    struct inode::SessionId {0}
    struct inode::Stat {status kind uid gid mode links accessed modified changed has_attributes
        is_read_only}
    enum inode::Subject {Id{0} Path{0}}
    struct inode::Time {seconds nanos}
}

shapes! { synod_gossip_server:
    struct Config {name group listen advertise seeds facts period_ms retention}
}

shapes! { synod_kv_client:
    enum Changes {Happened{0} Compacted{compacted}}
    struct ConnectError {attempts}
    struct Deleted {count revision}
    struct Happened {through events}
    enum Joining {Voter Learner Arbiter}
    struct Node {id address report services}
    struct NotAllDeleted {deleted why}
    enum NotOperated {Unreachable{0} NotDone{0} Unknown{0}}
    enum OpenError {Io{0} Timeout Goodbye{0} OtherCluster{0} Garbled{0} NoWelcome}
    enum Operated {Done Refused{refusal leader} Unknown}
    struct Options {cluster timeout_ms open_timeout_ms stall_timeout_ms max_in_flight lease_ms}
    struct Range {revision entries more}
    struct ReadError {0}
    enum Reads {Linearizable LinearizableAnywhere Stale}
    enum Reason {Deadline{0} Refused{0} Rejected{0} SessionLost BadRequest{0} Closed}
    struct Service<'static> {name log changes without}
    enum State {Ready NotReady Arbiter Removed Stranger}
    enum Swap {Stored{revision} Differs{revision}}
    enum Trouble {Silence Unreachable{0} NoLeader Busy TooManySessions{max_sessions}}
    enum WatchError {Compacted{compacted} Refused{0} Deadline Closed}
    struct WatchOptions {keys from filter prev}
    enum WriteError {NotDone{0} Unknown{0}}
}

shapes! { synod_kv_core:
    enum message::Action {Put{key value prev} Get{keys limit} Delete{keys prev}}
    enum message::Answer {Value{revision entry} Range{revision entries more} Changes{revision
        through events} Compacted{revision compacted}}
    struct message::Compare {keys relation target}
    enum message::Done {Put{prev} Get{entries more} Delete{deleted prev}}
    struct message::Entry {value create_revision mod_revision version}
    enum message::Expect {Absent Value{0} Revision{0}}
    enum message::Query {Get{key} Range{start end limit} Changes{keys after limit}}
    enum message::Rejected {NoSession AlreadyAnswered WindowFull{max_unanswered}
        TooManySessions{max_sessions} KeySize{max_bytes} ValueSize{max_bytes} TxnSize{max_actions}
        SetTwice ChangeSize{max_bytes} AnswerSize{max_bytes} Malformed}
    enum message::Relation {Equal NotEqual Less Greater}
    enum message::Span {One{0} Range{start end}}
    enum message::Target {Value{0} Version{0} Created{0} Modified{0}}
    struct message::Txn {compares success failure}
    struct message::TxnDone {revision succeeded results}
    enum mvcc::Alarm {NoSpace Corrupt}
    struct mvcc::Compare {keys relation target}
    struct mvcc::Delete {keys prev}
    struct mvcc::Done {revision output}
    struct mvcc::LeaseInfo {ttl_s remaining_s keys}
    enum mvcc::Op {Range{0} Put{0} Delete{0} Txn{0}}
    struct mvcc::Page {keys count more}
    struct mvcc::Put {key value lease prev}
    struct mvcc::Range {keys revision limit max_bytes order sort_by keys_only count_only
        min_mod_revision max_mod_revision min_create_revision max_create_revision}
    enum mvcc::SortOrder {None Ascend Descend}
    enum mvcc::SortTarget {Key Version Created Modified Value}
    enum mvcc::Target {Value{0} Version{0} Created{0} Modified{0} Lease{0}}
    struct mvcc::Txn {compares success failure}
    enum wire::Filter {All Puts Deletes}
    enum wire::Garbled {Frame{0} Kind{0} Content{0}}
    enum wire::Goodbye {Protocol{speaks} OtherCluster{cluster} TooManyConnections{max} Malformed{0}
        ShuttingDown}
    struct wire::NodeReport {log contact is_ready pid version uptime_ms}
    enum wire::Operation {Change{0} Transfer{0}}
    struct wire::ServiceReport {name log}
}

shapes! { synod_mapreduce_core:
    struct Attempt {task epoch nth}
    enum Failure {Task{0} Fatal{0} Missing{0}}
    struct Output {sizes counters}
    enum Phase {Map Reduce}
    struct Task {phase number}
}

shapes! { synod_mapreduce_runner:
    enum Code {Programs{map combine reduce} Functions Count{0} Top{0 1} Sort{0} Grep{pattern
        is_inverted}}
    enum Items {Words Lines Field{0 1} Matches{0}}
    enum Kind {Usage Failed Cancelled System}
    struct Launch {jobs worker}
    struct Order {field separator is_numeric is_reversed is_unique}
    enum State {Running Interrupted Done Failed Cancelled}
    struct portable::Segment {made_by path range}
    struct status::Failed {attempt why}
    struct status::Phase {tasks done bytes bytes_done}
    struct status::Worker {number pid attempt percent elapsed_ms is_slow}
}

shapes! { synod_paxos_server:
    struct Config {id peers dir learning}
    enum Error {Peers{0} Config{0} Listen{address error} Start{0}}
    enum Way {Everyone One Few}
    enum console::Answer {Seen{0} Chosen{0} Refused{0} Status{0}}
    enum console::Question {Propose{0} Status}
    struct console::Status {chosen promised accepted words}
    struct seen::Seen {at_us node what}
    enum seen::What {Heard{from message} Said{to message} Wrote{0} GivesWay{for_us} Chosen{value
        own} Refused{token why}}
}

shapes! { synod_store_core:
    struct Answer {entries cursor guarantee}
    struct Call {keyspace operation tuning}
    enum Command {Follow{0} Create{0}}
    struct Config {node tick_ms timeout_ms repair_ms round_ms max_skew_ms partition_bits page_rows
        max_hints rules}
    enum Conflicts {Siblings LastWriterWins}
    struct DiskIncarnation {0}
    struct Entry {key values context}
    enum Error {Invalid{0} Unavailable{0} Unknown{0}}
    enum Event {Answered{0 1} Status{0 1} Propose{0}}
    enum Fault {Full Broken{0}}
    enum Guarantee {Regular LastWriterWins Eventual Sloppy}
    struct Holdings {life keys tombstones hints}
    enum Job {Read{0} Peek{0} Write{0 1} WriteHint{0 1 2} Merge{0} Hint{0 1} Hints{0} Unhint{0}
        Scan{0 1} Digest{0 1} Compare{0 1} List{0} Fetch{0 1}}
    struct Keyspace {name n conflicts}
    enum Level {Quorum All Count{0}}
    struct Members {holders others}
    enum Message {Hello{0} Ask{id epoch job} Reply{0 1}}
    struct NodeView {node trouble holdings is_repaired}
    enum Operation {Get{0} Put{key value context} Scan{prefix cursor}}
    enum Outcome {Refused{0} Stored Row{0} Clock{0} Rows{0 1} Checksums{0 1} Digest{0}
        Difference{finer rows}}
    enum Refusal {Down OtherEpoch OtherRing OtherLife NotReady Busy DiskLow DiskFailed Crowded}
    enum Request {Call{0} Status Ring{0} Lead{0} Surroundings{wall_us is_disk_low}}
    struct Ring {founder epoch round partition_bits nodes lost next keyspaces}
    struct Tuning {w r is_sloppy}
    struct View {node ring nodes}
}

shapes! { synod_store_sim:
    struct staleness::Staleness {stale write read}
}
