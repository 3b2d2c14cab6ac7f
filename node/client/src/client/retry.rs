//! Repeats idempotent requests while the client reconnects.

use std::time::Duration;

use ringhold_wire::wire::Response;
use tokio::time::{Instant, sleep};

use super::{BACKOFF_MIN, Error};

/// Repeats an idempotent request while its connection is lost or its error `is_transient`, for at most `limit`. `attempt` receives
/// the remaining time. The client reconnects meanwhile. A connection also closes whenever shards leave its node.
pub(super) async fn retry<F: Future<Output = Result<Response, Error>>>(
    limit: Duration,
    is_transient: fn(&Error) -> bool,
    attempt: impl Fn(Duration) -> F,
) -> Result<Response, Error> {
    let (began, mut lost) = (Instant::now(), None);
    loop {
        match attempt(limit.saturating_sub(began.elapsed())).await {
            // The lost connection is the cause of the timeout.
            Err(timeout @ Error::Timeout { .. }) => return Err(lost.unwrap_or(timeout)),
            Err(error @ Error::ConnectionLost { .. }) if began.elapsed() < limit => lost = Some(error),
            Err(error) if is_transient(&error) && began.elapsed() < limit => lost = None,
            response => return response,
        }
        sleep(BACKOFF_MIN).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use ringhold_wire::transport::Lost;

    use super::*;
    use crate::client::{Code, refusal};

    const LIMIT: Duration = Duration::from_secs(1);

    fn lost() -> Result<Response, Error> {
        Err(Error::ConnectionLost { address: "a:1".into(), doing: "a test", lost: Lost::Here, unconfirmed: 0 })
    }

    /// Answers the attempts with these results, of which the last is repeated. Also returns the time that each attempt was given.
    async fn run(results: &[Result<Response, Error>]) -> (Result<Response, Error>, Vec<Duration>) {
        let given = RefCell::new(Vec::new());
        let attempt = |left| {
            let result = results[given.borrow().len().min(results.len() - 1)].clone();
            given.borrow_mut().push(left);
            async { result }
        };
        let result = retry(LIMIT, |error| error.code() == Code::Overloaded, attempt).await;
        (result, given.take())
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_is_repeated_within_the_remaining_time_until_it_is_answered_or_refused() {
        let (result, given) = run(&[lost(), Err(refusal(Code::Overloaded, "")), Ok(Response::Draining)]).await;
        assert_eq!(result.unwrap(), Response::Draining);
        assert!(given.len() == 3 && given[0] == LIMIT && given.is_sorted_by(|a, b| a > b), "{given:?}");
        let (result, given) = run(&[lost(), Err(refusal(Code::Denied, ""))]).await;
        assert_eq!((result.unwrap_err().code(), given.len()), (Code::Denied, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_stays_lost_is_reported_as_lost_and_not_as_a_timeout() {
        let timeout = || Err(Error::Timeout { doing: "a test", waited: LIMIT });
        assert!(matches!(run(&[lost()]).await.0, Err(Error::ConnectionLost { .. })));
        assert!(matches!(run(&[lost(), timeout()]).await.0, Err(Error::ConnectionLost { .. })));
        assert!(matches!(run(&[timeout()]).await.0, Err(Error::Timeout { .. })));
    }
}
