//! The structs and enums of the protocols.

shapes! { synod_detector:
    struct Config {node address seeds period_ms timeout_ms relays suspicion_periods
        unconfirmed_factor confirmations max_slowdown gossip_ms fanout retransmits sync_periods
        max_packet_bytes max_members max_departed rules}
    enum Event {Changed{0} Forgot{0} Namesake{0} Left}
    enum Health {Alive Suspect Dead Left}
    enum Kind {Ping{0} Ack{0} PingRequest{probe target} Nack{0} Gossip Sync{first checksums}
        SyncReply{members next}}
    struct Member {node incarnation health address}
    struct Message {kind updates}
    enum Request {Meet{0} Leave}
    enum Timer {Period Timeout Relay{0} Gossip}
    struct Update {member accusers}
    struct View {incarnation slowdown alive suspect}
}

shapes! { synod_election:
    struct Begun {0}
    enum Event {Led{0} Leaderless}
    struct Leadership {epoch leader}
    enum Request {Elect}
    struct bully::Config {node candidates heartbeat_ms silence_ms delay_ms rules}
    enum bully::Message {Election{known} Ok{known} Coordinator{epoch} Heartbeat{epoch}}
    enum bully::Role {Asking Yielding Following{0} Leading{0}}
    enum bully::Timer {Patience}
    struct bully::View {role known}
    enum failover::Cause {Failed HandOver Force}
    struct failover::Config {node shards candidates heartbeat_ms timeout_ms stand_ms data_age_ms
        mandate_ms rules}
    enum failover::Event {Led{0} Stop Leaderless}
    enum failover::Message {Heartbeat{known reign progress misses} Update{0} AuthRequest{epoch reign
        cause} AuthAck{epoch} HandOver Stopped{epoch progress}}
    struct failover::Progress {epoch offset}
    enum failover::Request {Reached{0} Stopped{0} TakeOver Force}
    enum failover::Role {Returning{hears_majority} Leading Stopping{heir} Following Orphaned{rank}
        Standing{epoch votes}}
    struct failover::Shard {nodes has_slots}
    enum failover::Timer {Heartbeat Silence{0} Return Stand Age Mandate Truce{0}}
    struct failover::View {role reign progress}
    struct failover::hosted::Assignment {shard serial epoch primary role lease copies in_sync
        recorded handover_to loss voters}
    struct failover::hosted::Assignments {0}
    struct failover::hosted::CopyReport {shard serial progress wanted caught_up handover_ready}
    struct failover::hosted::Heartbeat {}
    struct failover::hosted::InSync {version replicas}
    struct failover::hosted::Layout {version hosts is_safe shards}
    enum failover::hosted::Loss {Everything RecentWrites}
    enum failover::hosted::Message {Heartbeat{0} Grants{0} AuthRequest{shard epoch term}
        AuthAck{shard epoch stamp}}
    struct failover::hosted::Placement {shard founders hosts}
    struct failover::hosted::Report {now copies}
    enum failover::hosted::Request {Layout{0} Report{0}}
    enum failover::hosted::Role {None Idle Replica Primary}
    struct fle::Config {node voters finalize_ms notify_min_ms notify_max_ms rules}
    enum fle::Event {Elected{state vote round}}
    struct fle::Notification {state round vote asks}
    enum fle::Request {Look{epoch zxid voters} Settle{leader epoch}}
    struct fle::Round {0}
    enum fle::State {Looking Following Leading Observing}
    enum fle::Timer {Finalize Notify}
    struct fle::View {state round vote is_closing}
    struct fle::Vote {epoch zxid leader}
    struct maximum::Claim {node beat epoch}
    struct maximum::Config {node candidates direction round_ms settle_ms silence_ms rules}
    enum maximum::Direction {Push Pull PushPull}
    struct maximum::Message {known claim asks}
    enum maximum::Timer {Round Patience}
    struct maximum::View {best reign}
    struct ring::Config {node candidates order variant heartbeat_ms silence_ms delay_ms tries rules}
    enum ring::Message {Pass{0} Taken{0} Heartbeat{epoch}}
    enum ring::Role {Waiting Electing Following{0} Leading{0}}
    enum ring::Timer {Patience Taking}
    enum ring::Token {Candidate{round node} Leader{0}}
    enum ring::Variant {ChangRoberts LeLann}
    struct ring::View {role round best successor}
}

shapes! { synod_gossip:
    struct Config {node members direction judgement stop round_ms staggered max_rumor_bytes
        max_packet_bytes max_rumors rules}
    enum Direction {Push Pull PushPull}
    enum Event {Started{token rumor} Refused{token refusal} Heard{0} Forgot{0}}
    enum Judgement {Blind Feedback}
    enum Message {Call{rumors pull} Answer{rumors} Feedback{verdicts}}
    enum Refusal {Busy TooLarge{max_bytes}}
    enum Request {Start{0}}
    struct Rumor {id content}
    struct RumorId {origin number}
    enum Stop {Coin{0} Counter{0}}
    enum Timer {Round}
    struct Verdict {id news}
    struct View {hot cold}
    enum anti_entropy::Compare {Stamps Checksum Tree{0}}
    struct anti_entropy::Config {node peers direction partner compare round_ms mail_attempts
        max_mail active_rounds dormant_rounds retention_sites max_entry_bytes max_entries
        max_packet_bytes max_burst rules}
    enum anti_entropy::Content {Value{0} Certificate{rounds_left retention_sites}}
    struct anti_entropy::Entry {key stamp content}
    enum anti_entropy::Event {Written{0 1} Refused{0 1} Learned{0} Expired{0}}
    enum anti_entropy::Message {Mail{0} Receipt{0 1} Checksums{0 1} Digest{0 1} Difference{newer
        wanted} Update{0}}
    enum anti_entropy::Partner {Random RoundRobin Doubling}
    enum anti_entropy::Refusal {TooLarge{0} Full{0}}
    enum anti_entropy::Request {Write{key value time} AddPeer{0} RemovePeer{0}}
    struct anti_entropy::Section {range stamps}
    struct anti_entropy::Stamp {time nonce}
    struct anti_entropy::View {values certificates dormant mail}
    struct tree::Comparison {rows absent crowded next left_off}
}

shapes! { synod_multicast:
    struct Config {node members heartbeat_ms silent_heartbeats min_members max_members
        max_message_bytes max_payload_bytes max_backlog_bytes window_packets is_shared acks_at_once
        parity_above_percent slow_ms slow past_messages rules}
    struct Counts {sent delivered packets repairs parities repaired nacks duplicates refused}
    enum Event {View{id members} Sent{token number} Refused{token refusal} Delivered{sender number
        order payload} Earlier{sender number payload} Slow{member behind_packets} Lost{sender from}
        Twins{0} Left}
    struct Flush {next members view have heard is_ready}
    struct Hello {view members answers}
    struct Member {node life}
    enum Message {Data{view of packet answers} Status{view sent stable have loss_percent leaves}
        Nack{view of asks missing stamp_us round_trip_us} Hello{0} Flush{0} Parity{view first more
        sum}}
    enum Order {Unordered Fifo Causal Total}
    struct Packet {number stable first order uniform part causes ranges content}
    enum Part {Several One Piece Last}
    enum Refusal {Busy TooLarge{max_bytes} Leaving}
    enum Request {Cast{order uniform payload} Leave}
    struct Runs {after runs}
    enum Slow {Wait Leave}
    enum Timer {Heartbeat Repair Quiet}
    struct View {id members is_changing counts}
    struct ViewId {number nonce}
}

shapes! { synod_paxos:
    struct Ballot {round proposer}
    enum basic::Attempt {Preparing{0} Accepting{0} Delayed}
    struct basic::Config {node proposers acceptors learners learning attempt_ms attempt_max_ms
        backoff_ms backoff_max_ms resend_ms ask_ms vain_asks max_value_bytes max_open_requests
        rules}
    enum basic::Event {Chosen{value own} Refused{token refusal}}
    enum basic::Learning {Everyone One{0} Few{0}}
    enum basic::Message {Request{value} Prepare{ballot} Promise{ballot accepted} Accept{proposal}
        Accepted{proposal} Refused{ballot promised} Ask Chosen{value}}
    struct basic::Proposal {ballot value}
    enum basic::Record {Propose{0} Promise{0} Accept{0} Acknowledge{0} Commit{0}}
    enum basic::Refusal {Busy TooLarge{max_bytes}}
    enum basic::Request {Propose{0}}
    enum basic::Timer {Retry Resend Ask}
    struct basic::Value {0}
    struct basic::View {chosen attempt promised accepted waiting}
    struct multi::Checkpoint {promised members snapshot base keeps}
    struct multi::Config {part timing priority_takeover_ms sticky_leader forward_proposals bounds
        rules}
    enum multi::Message {Prepare{ballot from handover} Promise{ballot from accepted next chosen}
        Refused{ballot promised} Accept{batch chosen} Accepted{ballot prefix beyond chosen}
        Heartbeat{ballot chosen prefix last round} HeartbeatReply{ballot round promise_ms}
        Learn{ballot from} Learned{ballot values chosen} Install{ballot snapshot members}
        TakeOver{ballot last} ReadIndex{ballot id} ReadIndexReply{ballot id result} Forward{ballot
        lane first commands} Forwarded{ballot lane first answers}}
    enum multi::Record {Promise{0} Accept{batch chosen} Chosen{0} Checkpoint{0}}
    enum multi::Timer {Election Heartbeat Transfer Read Forward}
    struct multi::View {role leader ballot base last commit applied}
}

shapes! { synod_raft:
    enum AppendResult {Matches{0} Conflict{previous last hint}}
    struct Checkpoint {hard members snapshot keeps}
    struct Config {part timing priority_takeover_ms hibernate_after_heartbeats forward_proposals
        bounds rules}
    struct HardState {term vote}
    enum Message {PreVote{term last} PreVoteReply{term granted better} Vote{term last transfer}
        VoteReply{term granted} Append{term previous entries commit} AppendReply{term result}
        Heartbeat{term commit matched round} HeartbeatReply{term round promise_ms} TimeoutNow{term
        last} ReadIndex{term id} ReadIndexReply{term id result} Forward{term lane first commands}
        Forwarded{term lane first answers} Rest{term last} Pull{term last shared} Pulled{term
        previous entries last} Install{term snapshot members}}
    enum NothingToRecover {NoGroup NoMember}
    enum Record {HardState{0} Entries{0} Checkpoint{0}}
    enum Timer {Election Heartbeat Transfer Read Forward}
    struct View {role leader term vote base last commit applied}
}

shapes! { synod_zab:
    struct Checkpoint {epochs members snapshot began keeps}
    struct Config {part heartbeat_ms sync_limit_ms init_limit_ms finalize_ms notify_min_ms
        notify_max_ms max_epoch_entries priority_takeover_ms forward_proposals bounds rules}
    struct Epochs {accepted leader current began}
    enum Message {Election{0} FollowerInfo{accepted} NewEpoch{epoch} AckEpoch{epoch counts summary}
        Diff{epoch after} Trunc{epoch last to} Snap{epoch snapshot began members} NewLeader{epoch
        last began} AckNewLeader{epoch last} UpToDate{epoch commit} Propose{epoch previous entries
        commit} Inform{epoch previous entries commit} Ack{epoch index} Commit{epoch index}
        Ping{epoch established commit round} Pong{epoch round} Request{epoch lane first commands}
        Requested{epoch lane first answers} Sync{epoch id} SyncReply{epoch id result} HandOver{epoch
        successor last} Look{epoch}}
    enum Phase {Election Discovery Synchronisation Broadcast}
    enum Record {Epochs{0} Entries{0} Truncated{0} Checkpoint{0}}
    struct Summary {current runs base}
    enum Timer {Election{0} Limit Ping Inform Transfer Read Forward}
    struct View {phase leader accepted current zxid base last commit applied}
}
