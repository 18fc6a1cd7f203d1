//! Scenarios of Multi-Paxos, written by hand in `scripts/*.txt`; the vocabulary is in
//! `testkit/script`. A ballot appears as `2.n1` in messages and records. Users see it as an epoch,
//! 65,536 times its round plus the node's number: 131,073.

synod_script::scripts! {
    synod_paxos::multi::MultiPaxos:
    stable_leader
    out_of_order
    leader_crash
    duelling_leaders
    late_member
    read_round
    closed_window
    snapshot_install
    forwarding
    transfer
    slow_disks
    chained_partition
    quorum_loss_partition
    constrained_partition
}
