//! Tests of the inventory while the engine or the tables fail.

use std::sync::atomic::{AtomicBool, Ordering};

use longshore_core::{Instant, Runtime};
use longshore_storage::tables::{Row, Scan, TablesError, TablesResult};
use parking_lot::Mutex;

use super::*;
use crate::containers::engines::{EngineCall, EngineReply, EngineRpcServer};

#[tokio::test(start_paused = true)]
async fn last_known_rows_are_available_while_the_engine_is_down() {
    let setup = Setup::new().await;
    assert_eq!(setup.inventory.last_seen::<Container>(BYTES_MAX).await, None, "there is no earlier state");
    setup.settle().await;
    run(&*setup.engine, "web").await;
    assert_eq!(setup.summary().await, "+web");
    setup.fake.crash();
    sleep(Duration::from_secs(30)).await;
    assert_eq!(setup.inventory.current::<Container>(BYTES_MAX).await, None);
    let seen = setup.inventory.last_seen::<Container>(BYTES_MAX).await.unwrap();
    assert_eq!((seen.rows.items.len(), seen.rows.cut), (1, false));
    assert!((0..40_000).contains(&seen.age_ms), "{}", seen.age_ms);
    // Changes during the outage are found afterwards.
    setup.fake.restart();
    setup.settle().await;
    assert_eq!(setup.summary().await, "-web");
    setup.assert_rows_match().await;
}

#[tokio::test(start_paused = true)]
async fn hanging_engine_does_not_delay_listings() {
    let setup = Setup::new().await;
    setup.settle().await;
    run(&*setup.engine, "web").await;
    assert_eq!(setup.summary().await, "+web");
    setup.fake.stand_still(true);
    assert_eq!(setup.summary().await, "+web", "no change is marked");
    run(&*setup.engine, "db").await;
    assert_eq!(setup.inventory.current::<Container>(BYTES_MAX).await, None);
    sleep(Duration::from_secs(100)).await;
    let started = Instant::now();
    assert_eq!(setup.inventory.current::<Container>(BYTES_MAX).await, None);
    assert!(started.elapsed() < Duration::from_secs(1), "the engine is already suspected");
    assert_eq!(setup.inventory.last_seen::<Container>(BYTES_MAX).await.unwrap().rows.items.len(), 1);
    setup.fake.stand_still(false);
    setup.settle().await;
    setup.assert_rows_match().await;
}

#[tokio::test(start_paused = true)]
async fn unanswered_call_makes_the_engine_suspected() {
    let fake = fake().await;
    let inventory =
        Tested::new(Arc::new(fake.clone()), of_tables(Arc::new(MemTables::new())), Arc::default());
    let (engine, dirty_keys) = (inventory.engine(), inventory.containers.dirty_keys());
    inventory.hear(&EngineEvent::Changed(Changed::Everything));
    dirty_keys.take().unwrap();
    engine.info().await.unwrap();
    assert!(!dirty_keys.has_work() && !inventory.engine_health.is_suspected());
    fake.stand_still(true);
    assert!(Runtime::timeout(Duration::from_secs(3), engine.info()).await.is_err());
    assert!(dirty_keys.take().unwrap().all && inventory.engine_health.is_suspected(), "the call timed out");
    fake.stand_still(false);
    engine.info().await.unwrap();
    assert!(!inventory.engine_health.is_suspected());
    fake.crash();
    engine.info().await.unwrap_err();
    assert!(dirty_keys.has_work() && inventory.engine_health.is_suspected());
}

#[tokio::test(start_paused = true)]
async fn rows_are_not_current_until_a_suspected_engine_replies() {
    let setup = Setup::new().await;
    run(&*setup.engine, "web").await;
    setup.settle().await;
    let none = |setup: &Setup| {
        let inventory = Arc::clone(&setup.inventory);
        async move {
            let started = Instant::now();
            assert_eq!(inventory.current::<Container>(BYTES_MAX).await, None);
            assert_eq!(inventory.current::<ListedImage>(BYTES_MAX).await, None);
            assert_eq!(inventory.current::<ListedVolume>(BYTES_MAX).await, None);
            assert_eq!(started.elapsed(), Duration::ZERO, "the call returns at once");
        }
    };
    // The last full listing is recent, so no new one is requested.
    sleep(Duration::from_secs(1)).await;
    setup.fake.stand_still(true);
    let before = setup.fake.asked();
    let engine = Arc::clone(&setup.engine);
    let mut stuck = std::pin::pin!(engine.inspect_container("web"));
    assert!(Runtime::timeout(engine_health::FIND_SUSPECT_AFTER, stuck.as_mut()).await.is_err());
    sleep(Duration::from_millis(1)).await;
    drop(Runtime::timeout(Duration::ZERO, stuck.as_mut()).await);
    none(&setup).await;
    let seen = setup.inventory.last_seen::<Container>(BYTES_MAX).await.unwrap();
    assert_eq!(seen.rows.items.len(), 1);
    sleep(Duration::from_secs(20)).await;
    none(&setup).await;
    // Any reply clears the suspicion, without a full listing.
    setup.fake.stand_still(false);
    engine.info().await.unwrap();
    setup.assert_rows_match().await;
    assert_eq!(setup.fake.asked().lists - before.lists, 3, "only the listings of this test");
    // An event clears it as well.
    setup.inventory.engine_health.suspect();
    none(&setup).await;
    setup.fake.exit("web", 0).unwrap();
    assert_eq!(setup.summary().await, "-web");
}

#[tokio::test(start_paused = true)]
async fn remote_listing_does_not_wait_for_a_suspected_engine() {
    let setup = Setup::new().await;
    run(&*setup.engine, "web").await;
    setup.settle().await;
    let server = EngineRpcServer::new(Some(Arc::clone(&setup.inventory)));
    let listed = || async {
        let started = Instant::now();
        let EngineReply::Containers(listing) = server.answer(EngineCall::Containers).await else {
            panic!("the reply is not a listing of containers")
        };
        (listing.items.len(), listing.last_seen.map(|seen| seen.why), started.elapsed())
    };
    assert_eq!(listed().await, (1, None, Duration::ZERO));
    setup.fake.stand_still(true);
    // The node makes this call every five seconds.
    assert!(Runtime::timeout(engine_health::FIND_SUSPECT_AFTER * 2, setup.engine.info()).await.is_err());
    let (containers, why, took) = listed().await;
    assert_eq!((containers, why.as_deref()), (1, Some("the Docker engine does not answer")));
    assert!(took < Duration::from_millis(500), "{took:?}");
    // The engine answers again, and its reply is accepted at once.
    setup.fake.stand_still(false);
    assert_eq!(listed().await, (1, None, Duration::ZERO));

    // Without an earlier state, the call waits for the engine.
    let fake = fake().await;
    let inventory =
        Tested::new(Arc::new(fake.clone()), of_tables(Arc::new(MemTables::new())), Arc::default());
    let server = EngineRpcServer::new(Some(Arc::clone(&inventory)));
    fake.stand_still(true);
    inventory.engine_health.suspect();
    let mut asked = std::pin::pin!(server.answer(EngineCall::Containers));
    assert!(Runtime::timeout(Duration::from_secs(3), asked.as_mut()).await.is_err());
    fake.stand_still(false);
    assert!(matches!(asked.await, EngineReply::Containers(_)));
}

#[tokio::test(start_paused = true)]
async fn concurrent_callers_share_a_listing() {
    let fake = fake().await;
    let inventory =
        Tested::new(Arc::new(fake.clone()), of_tables(Arc::new(MemTables::new())), Arc::default());
    let timeout = Duration::from_secs(10);
    let many = |number: usize| {
        futures_util::future::join_all((0..number).map(|_| inventory.ask::<Container>(timeout)))
    };
    fake.stand_still(true);
    let before = fake.asked().lists;
    let mut first = std::pin::pin!(many(1));
    assert!(Runtime::timeout(Duration::from_secs(1), first.as_mut()).await.is_err());
    // Later callers see changes made in the meantime.
    run(&fake, "web").await;
    let mut second = std::pin::pin!(many(50));
    assert!(Runtime::timeout(Duration::from_secs(1), second.as_mut()).await.is_err());
    fake.stand_still(false);
    assert!(first.await.into_iter().all(|answer| answer.is_ok()));
    assert!(second.await.into_iter().all(|answer| answer.unwrap().len() == 1));
    assert_eq!(fake.asked().lists - before, 2);
    // A query has a time limit.
    fake.stand_still(true);
    let errors = many(2).await;
    assert!(errors[0].as_ref().unwrap_err().to_string().contains("did not answer within 10 s"), "{errors:?}");
    // Later callers do not wait for the one that timed out.
    fake.stand_still(false);
    assert!(inventory.ask::<Container>(timeout).await.is_ok());
}

/// Tables that fail while `broken` is set.
#[derive(Debug, Default)]
struct FailingTables {
    rows: MemTables,
    broken: AtomicBool,
}

impl FailingTables {
    fn check(&self) -> TablesResult<&MemTables> {
        match self.broken.load(Ordering::Relaxed) {
            false => Ok(&self.rows),
            true => Err(TablesError::Damaged { dir: "tables".into(), why: "a flipped bit".to_owned() }),
        }
    }
}

impl Tables for FailingTables {
    fn get(&self, table: Table, key: &[u8]) -> TablesResult<Option<Vec<u8>>> {
        self.check()?.get(table, key)
    }

    fn apply(&self, batch: &Batch) -> TablesResult<()> {
        self.check()?.apply(batch)
    }

    fn scan(&self, scan: &Scan) -> TablesResult<Vec<Row>> {
        self.check()?.scan(scan)
    }

    fn clear(&self, table: Table) -> TablesResult<()> {
        self.check()?.clear(table)
    }

    fn len(&self, table: Table) -> TablesResult<u64> {
        self.check()?.len(table)
    }

    fn checkpoint(&self) -> TablesResult<()> {
        self.check()?.checkpoint()
    }

    fn bytes_on_disk(&self) -> TablesResult<u64> {
        self.check()?.bytes_on_disk()
    }
}

#[tokio::test(start_paused = true)]
async fn failed_tables_are_reopened_and_rebuilt() {
    let opened: Arc<Mutex<Vec<Arc<FailingTables>>>> = Arc::default();
    let all = Arc::clone(&opened);
    let open: OpenTables = Arc::new(move || {
        let mut opened = all.lock();
        opened.push(Arc::default());
        match opened.len() {
            // The disk is full at first, and again after the tables fail.
            1 | 3 => {
                let source = std::io::Error::other("a full disk");
                Err(TablesError::Io { context: "cannot make tables".into(), source })
            }
            number => Ok((opened[number - 1].clone() as Arc<dyn Tables>, Opened::Fresh)),
        }
    });
    let fake = fake().await;
    let setup = Setup::opening(fake, Arc::new(MemTables::new()), open, true);
    let listed = |setup: &Setup| {
        let inventory = Arc::clone(&setup.inventory);
        async move { inventory.ask::<Container>(Duration::from_secs(10)).await.map(|all| all.len()).unwrap() }
    };
    sleep(Duration::from_secs(59)).await;
    assert_eq!(setup.inventory.current::<Container>(BYTES_MAX).await, None);
    assert_eq!(setup.inventory.last_seen::<Container>(BYTES_MAX).await, None);
    assert_eq!(
        setup.inventory.image_names(10).await.map(|names| names.len()),
        Some(1),
        "the names come from the engine"
    );
    sleep(Duration::from_secs(2)).await;
    setup.settle().await;
    run(&setup.fake, "web").await;
    assert_eq!(setup.summary().await, "+web");
    opened.lock()[1].broken.store(true, Ordering::Relaxed);
    for _ in 0..2 {
        assert_eq!(setup.inventory.current::<Container>(BYTES_MAX).await, None);
        assert_eq!(setup.inventory.last_seen::<Container>(BYTES_MAX).await, None);
        assert_eq!(listed(&setup).await, 1);
        sleep(Duration::from_secs(59)).await;
    }
    setup.fake.remove("web", true).await.unwrap();
    run(&setup.fake, "db").await;
    sleep(Duration::from_secs(5)).await;
    setup.settle().await;
    assert_eq!((setup.summary().await.as_str(), opened.lock().len()), ("+db", 4));
    setup.assert_rows_match().await;
    setup.end().await;
}
