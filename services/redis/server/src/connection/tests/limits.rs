//! Clients that send too much, send nonsense, or do not read.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Client, MINUTE, Rig, assert_contains, request, until};
use crate::limits::Limits;

/// Limits under which only the tested one can be reached, even if the machine stalls.
fn patient() -> Limits {
    Limits { stall_timeout: 10 * MINUTE, ..Limits::default() }
}

/// Waits until the host has dropped a connection and has freed its memory.
fn assert_dropped(rig: &Rig) {
    until("the client is dropped", || {
        rig.host.stats.dropped_connections.load(Ordering::Relaxed) == 1
    });
    until("its memory is free", || rig.host.budget.used_bytes() == 0);
    assert_eq!(rig.connect().ask("PING"), "PONG");
}

/// A client whose key `a` holds this many bytes.
fn client_with_value(rig: &Rig, bytes: usize) -> Client {
    let mut client = rig.connect();
    client.send(request(&["SET", "a", &"x".repeat(bytes)]));
    assert_eq!(client.receive(), "OK");
    client
}

#[test]
fn bad_requests_get_an_error_after_the_earlier_replies_and_end_the_connection() {
    let rig = Rig::start();
    for (bad, error) in [
        ("*1048577\r\n", "invalid multibulk length"),
        ("*2\r\n$3\r\nGET\r\n$70000000\r\n", "a request has at most 67174400 bytes"),
        ("*1\r\n+PING\r\n", "expected '$', got '+'"),
        (&"x".repeat(64 << 10), "too big inline request"),
    ] {
        let mut client = rig.connect();
        client.send(format!("PING\r\n{bad}"));
        assert_eq!(client.receive(), "PONG");
        assert_contains(&client.receive(), error);
        assert_eq!(client.receive(), "closed");
    }
}

#[test]
fn the_body_of_an_http_request_is_not_run() {
    let rig = Rig::start();
    for head in ["POST / HTTP/1.1\r\nHost: localhost", "PUT other\r\nHost: localhost"] {
        let mut client = rig.connect();
        client.send(format!("{head}\r\nContent-Type: text/plain\r\n\r\nSET a 1\r\n"));
        while client.receive() != "closed" {}
    }
    assert_eq!(rig.connect().ask("GET a"), "nil");
}

#[test]
fn an_incomplete_request_times_out_and_an_idle_connection_does_not() {
    let rig = Rig::with(Limits { stall_timeout: Duration::from_millis(300), ..patient() }, 100);
    let (mut idle, mut silent, mut slow) = (rig.connect(), rig.connect(), rig.connect());
    assert_eq!(idle.ask("PING"), "PONG");
    slow.send("*2\r\n$3\r\nGET\r\n$100000\r\n");
    until("a trickle does not keep the connection", || {
        !slow.send("x") || rig.host.stats.dropped_connections.load(Ordering::Relaxed) > 0
    });
    assert_eq!((idle.ask("PING"), silent.ask("PING")), ("PONG".into(), "PONG".into()));
    let mut stopped = rig.connect();
    stopped.send("GET");
    assert_contains(&stopped.receive(), "ERR timeout");
}

#[test]
fn a_client_may_send_a_whole_pipeline_before_it_reads() {
    let rig = Rig::with(patient(), 100);
    let (mut client, value) = (rig.connect(), "x".repeat(100_000));
    assert!(client.send(request(&["ECHO", &value]).repeat(300)));
    assert!((0..300).all(|_| client.receive() == value));
    until("the buffers shrink", || rig.host.budget.used_bytes() == 0);
}

#[test]
fn a_client_that_does_not_read_times_out_without_its_replies_being_made() {
    let rig = Rig::with(Limits { stall_timeout: Duration::from_secs(1), ..patient() }, 100);
    let mut client = rig.connect();
    assert_eq!(client.ask("SETRANGE a 999999 x"), "1000000");
    client.send("GET a\r\n".repeat(1_000));
    assert_dropped(&rig);
    assert!(rig.host.stats.commands.load(Ordering::Relaxed) < 100);
}

#[test]
fn a_client_that_sends_endlessly_without_reading_is_dropped() {
    let rig = Rig::with(Limits { pipeline_bytes: 1 << 20, ..patient() }, 100);
    let (mut client, requests) = (client_with_value(&rig, 100_000), "GET a\r\n".repeat(10_000));
    while client.send(&requests) {}
    assert_dropped(&rig);
}

#[test]
fn large_requests_wait_for_the_budget_and_small_ones_do_not() {
    let rig = Rig::with(Limits { budget_bytes: 3 << 20, ..patient() }, 100);
    let large = request(&["SET", "a", &"x".repeat(1_500_000)]);
    let (most, end) = large.split_at(large.len() - 1);
    let mut first = rig.connect();
    first.send(most);
    until("the first request has arrived", || rig.host.budget.used_bytes() > 1_500_000);
    std::thread::scope(|scope| {
        for _ in 0..10 {
            scope.spawn(|| {
                let mut client = rig.connect();
                client.send(large.repeat(3));
                assert!((0..3).all(|_| client.receive() == "OK"));
            });
        }
        assert_eq!(rig.connect().ask("SET b 1"), "OK");
        first.send(end);
        assert_eq!(first.receive(), "OK");
    });
    until("the memory is free", || rig.host.budget.used_bytes() == 0);
}

#[test]
fn large_replies_wait_for_the_budget_unless_they_can_never_fit() {
    let rig = Rig::with(Limits { budget_bytes: 12 << 20, reply_bytes: 12 << 20, ..patient() }, 100);
    let mut client = client_with_value(&rig, 8_000_000);
    assert_contains(&client.ask("MGET a a"), "reply is longer");
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| assert_eq!(rig.connect().ask("GET a").len(), 8_000_000));
        }
    });
}

#[test]
fn one_large_item_reaches_many_blocked_clients_in_turn() {
    let rig = Rig::with(Limits { budget_bytes: 24 << 20, ..patient() }, 100);
    let item = "x".repeat(8_000_000);
    std::thread::scope(|scope| {
        for _ in 0..12 {
            scope.spawn(|| {
                let mut client = rig.connect();
                client.send(request(&["BRPOPLPUSH", "a", "a", "0"]));
                // The replies pile up meanwhile.
                client.0.get_ref().peek(&mut [0]).unwrap();
                std::thread::sleep(Duration::from_millis(200));
                assert_eq!(client.receive().len(), item.len());
            });
        }
        let mut pusher = rig.connect();
        until("all are blocked", || pusher.ask("INFO clients").contains("\nblocked_clients:12\r"));
        pusher.send(request(&["RPUSH", "a", &item]));
        assert_eq!(pusher.receive(), "1");
    });
}

#[test]
fn a_message_counts_once_for_all_its_subscribers() {
    let rig = Rig::with(Limits { budget_bytes: 3 << 20, ..patient() }, 100);
    let mut subscribers = [(); 20].map(|()| rig.connect());
    subscribers.iter_mut().for_each(|client| drop(client.ask("SUBSCRIBE news")));
    let text = "x".repeat(1_000_000);
    let mut publisher = rig.connect();
    publisher.send(request(&["PUBLISH", "news", &text]));
    assert_eq!(publisher.receive(), "20");
    for client in &mut subscribers {
        assert!(client.ask("PING") == format!("[message news {text}]"));
        assert_eq!(client.receive(), "[pong ]");
    }
}

#[test]
fn a_transaction_has_limits_on_its_commands_its_watches_and_its_replies() {
    let limits = Limits { transaction_bytes: 10_000, transaction_output_bytes: 2_500, ..patient() };
    let rig = Rig::with(limits, 100);
    let mut client = client_with_value(&rig, 1_000);
    let long = client.ask(&format!("MULTI;{} EXEC", "INCR b;".repeat(100)));
    assert_contains(&long, "take at most 10000 bytes");
    assert_contains(&long, "EXECABORT");
    let keys: String = (0..100).map(|number| format!(" {{a}}{number}")).collect();
    assert_contains(&client.ask(&format!("WATCH{keys}")), "take at most 10000 bytes");
    let large = client.ask("MULTI; GET a; GET a; GET a; DEL a; EXEC");
    assert_contains(&large, "x ERR the command has run, but the replies are too large 1]");
    assert_eq!(client.ask("GET b"), "nil");
    let growing = client.ask("MULTI; SETRANGE a 3000 x; SETRANGE {a}2 3000 x; EXEC");
    assert_contains(&growing, "[3001 ERR the command has not run");
}

#[test]
fn a_connection_beyond_the_limit_is_refused_and_a_blocked_client_that_leaves_frees_its_slot() {
    let rig = Rig::with(patient(), 1);
    let mut only = rig.connect();
    while only.ask("PING") != "PONG" {
        only = rig.connect();
    }
    assert_eq!(rig.connect().receive(), "ERR max number of clients reached");
    only.send("WAIT 5 0\r\n");
    drop(only);
    until("the slot is free", || rig.connect().ask("PING") == "PONG");
}
