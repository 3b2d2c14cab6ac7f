use ringhold_storage::blocks::InMemory;
use ringhold_wire::network::BoxFuture;
use tokio::task::JoinHandle;

use super::*;

/// A disk that takes 100 s for each job.
struct Slow;

impl Jobs for Slow {
    fn rest(&self, _: Duration) {}

    fn run(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            sleep(Duration::from_secs(100)).await;
            job();
        })
    }
}

/// Starts a job on a slow disk.
fn slow_job() -> (Arc<Checkpointer>, JoinHandle<u32>) {
    let store = Checkpoints::open(Arc::new(InMemory::default()), Default::default()).unwrap();
    let options = Options {
        store,
        jobs: Arc::new(Slow),
        interval: Duration::from_secs(1),
        fast_interval: None,
        newest: 0,
        copies: None,
    };
    let checkpointer = Arc::new(Checkpointer::new(options, "x".into(), false));
    let running = tokio::spawn({
        let checkpointer = checkpointer.clone();
        async move { checkpointer.run(|| 7).await }
    });
    (checkpointer, running)
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_does_not_answer_is_told_of_and_waited_for() {
    let (checkpointer, running) = slow_job();
    sleep(Duration::from_secs(29)).await;
    assert_eq!(checkpointer.figures.lock().failed, None);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(checkpointer.figures.lock().failed.as_deref(), Some("the disk has not answered for 30 s"));
    assert_eq!(running.await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn a_long_restore_is_reported_only_once_it_stops_progressing() {
    let (checkpointer, _running) = slow_job();
    for _ in 0..2 {
        sleep(Duration::from_secs(25)).await;
        checkpointer.restored.fetch_add(1, SeqCst);
    }
    sleep(Duration::from_secs(39)).await;
    assert_eq!(checkpointer.figures.lock().failed, None);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(checkpointer.figures.lock().failed.as_deref(), Some("the disk has not answered for 30 s"));
}

#[test]
fn a_device_is_left_alone_for_half_of_the_time_at_least() {
    let ms = Duration::from_millis;
    assert_eq!(rest(ms(1_000), ms(0)), ms(1_000));
    assert_eq!(rest(ms(1_000), ms(300)), ms(700), "one begins each second");
    assert_eq!(rest(ms(1_000), ms(700)), ms(700));
    assert_eq!(rest(ms(10), ms(80)), ms(80));
    assert_eq!(rest(ms(10), ms(60_000)), REST_MAX);
}
