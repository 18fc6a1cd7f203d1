//! The question to the master about an instance whose agent is silent.

use std::io;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use synod_tasks_core::routes::Target;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::api::Vouched;
use crate::http::{self, Ask, Masters};

/// Time after which the next node is asked, beside those that have not answered yet.
const NEXT_NODE: Duration = Duration::from_millis(250);

/// Whether the master vouches for a target. It answers only after a majority has confirmed its
/// leadership. The caller sets the timeout.
pub(super) async fn is_vouched_for(nodes: Vec<String>, target: Target) -> bool {
    let name = utf8_percent_encode(&target.claim.app, NON_ALPHANUMERIC);
    let path = format!("/tasks/watch?name={name}&vouch=1");

    // The silent agent's machine may be one of the nodes. If that node hangs, it must not use up the
    // caller's time.
    let mut attempts = JoinSet::new();
    for (turn, node) in (0..).zip(nodes) {
        let path = path.clone();
        attempts.spawn(async move {
            sleep(NEXT_NODE * turn).await;
            http::body(Masters::new(vec![node]).ask(&path, Ask::Get).await?).await
        });
    }

    while let Some(attempt) = attempts.join_next().await {
        if let Ok(body) = attempt.unwrap_or_else(|error| Err(io::Error::from(error))) {
            let asked = (target.host, target.claim);
            let answer = serde_json::from_slice::<Vouched>(&body);
            return answer.is_ok_and(|answer| answer.vouched.contains(&asked));
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn nodes_that_hang_do_not_keep_the_question_from_the_master() {
        let hung = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let master = TcpListener::bind("127.0.0.1:0").await.unwrap();
        // One after another, these nodes would take longer than the test waits.
        let mut nodes = vec![hung.local_addr().unwrap().to_string(); 13];
        nodes.push(master.local_addr().unwrap().to_string());

        let target = Target::unconfirmed("worker".into(), 80);
        let body = json!({ "vouched": [(&target.host, &target.claim)] }).to_string();
        tokio::spawn(async move {
            let mut stream = master.accept().await.unwrap().0;
            stream.read_u8().await.unwrap();
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}", body.len());
            stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
            // A close with unread bytes would reset the connection.
            stream.read_to_end(&mut Vec::new()).await.ok();
        });
        assert_eq!(timeout(Duration::from_secs(60), is_vouched_for(nodes, target)).await, Ok(true));
    }
}
