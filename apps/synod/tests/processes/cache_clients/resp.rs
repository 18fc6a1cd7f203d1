//! The tests' client of the Redis protocol, which compares whole replies.

use synod_redis_client::{Connection, encode};
use synod_tls::Connector;
use tokio::time::timeout;

use crate::cluster::TIMEOUT;

pub(crate) struct Client(pub Connection);

impl Client {
    pub(crate) async fn open(address: &str) -> Self {
        Self::open_with(&Connector::default(), address).await
    }

    pub(crate) async fn open_with(connector: &Connector, address: &str) -> Self {
        Self(Connection::open(connector, address).await.unwrap())
    }

    /// Sends commands, separated by `; `, as one pipeline. Returns the replies with spaces in place
    /// of line ends.
    pub(crate) async fn send(&mut self, pipeline: &str) -> String {
        self.lines(pipeline).await.replace('\n', " ")
    }

    /// Waits for a message of a subscription.
    pub(crate) async fn receive(&mut self) -> String {
        timeout(TIMEOUT, self.exchange(&[], 1)).await.unwrap().replace('\n', " ")
    }

    /// Checks all replies to each pipeline, as [`Self::send`] returns them. In the expected text,
    /// `...` stands for any part of one line, such as the end of an error.
    pub(crate) async fn expect(&mut self, steps: &[(&str, &str)]) {
        for (pipeline, expected) in steps {
            let replies = self.lines(pipeline).await;
            assert!(is_match(&replies, expected), "{pipeline}: {replies:?} is not {expected:?}");
        }
    }

    /// Returns the value of a field of `INFO`.
    pub(crate) async fn info(&mut self, field: &str) -> String {
        let info = self.lines("INFO everything").await;
        let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        value.unwrap_or_else(|| panic!("INFO lacks {field}: {info}")).into()
    }

    async fn lines(&mut self, pipeline: &str) -> String {
        let mut request = Vec::new();
        for command in pipeline.split("; ") {
            encode(&mut request, &Vec::from_iter(command.split(' ')));
        }
        self.exchange(&request, pipeline.split("; ").count()).await
    }

    async fn exchange(&mut self, request: &[u8], count: usize) -> String {
        let mut replies = Vec::new();
        self.0.exchange(request, count, &mut replies).await.unwrap();
        String::from_utf8(replies).unwrap().replace("\r\n", "\n").trim_end().into()
    }
}

fn is_match(lines: &str, expected: &str) -> bool {
    let Some((literal, expected_rest)) = expected.split_once("...") else {
        return lines.replace('\n', " ") == expected;
    };
    let Some((start, rest)) = lines.split_at_checked(literal.len()) else { return false };

    // A gap ends with its line, so that it cannot hide another reply.
    let line_end = rest.find('\n').unwrap_or(rest.len());
    let mut candidates = (0..=line_end).filter_map(|gap| rest.get(gap..));
    is_match(start, literal) && candidates.any(|rest| is_match(rest, expected_rest))
}

#[test]
#[ignore = "ci: starts real processes"]
fn only_whole_replies_match() {
    assert!(is_match("+OK\n:1", "+OK :1"));
    assert!(is_match("-ERR no such key\n:1", "-ERR ... such ... :1"));
    for (lines, expected) in [
        (":10", ":1"),
        ("+OK\n:1", ":1"),
        (":1\n-ERR no", ":1"),
        ("-ERR no\n:1", "-ERR ..."),
        ("-ERR no\n:10", "-ERR ... :1"),
    ] {
        assert!(!is_match(lines, expected), "{lines:?} matches {expected:?}");
    }
}
