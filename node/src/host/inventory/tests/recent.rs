//! Tests of the listing that asks the engine only for what has changed.

use super::*;

/// The inventory hears only the events that a test gives it.
async fn setup_with_a_container() -> (Setup, String) {
    let setup = Setup::with(fake().await, Arc::new(MemTables::new()), false);
    let id = run(&*setup.engine, "old").await;
    assert_eq!(recent(&setup).await, "+old");
    (setup, id)
}

/// `+name` for a running container, `-name` for others.
async fn recent(setup: &Setup) -> String {
    let listed = setup.engine.list_recent_containers().await.unwrap();
    let words = listed.iter().map(|it| format!("{}{}", if it.state.is_up() { '+' } else { '-' }, it.name));
    words.collect::<Vec<_>>().join(" ")
}

fn announce(setup: &Setup, id: &str) {
    setup.inventory.hear(&EngineEvent::Changed(Changed::Container(id.to_owned())));
}

#[tokio::test(start_paused = true)]
async fn own_changes_and_those_of_stopped_containers_need_no_event() {
    let (setup, _) = setup_with_a_container().await;
    run(&*setup.engine, "new").await;
    assert_eq!(recent(&setup).await, "+new +old");

    setup.fake.exit("old", 1).unwrap();
    assert_eq!(recent(&setup).await, "+new -old");

    setup.fake.start("old").await.unwrap();
    assert_eq!(recent(&setup).await, "+new +old");

    setup.engine.remove("new", true).await.unwrap();
    assert_eq!(recent(&setup).await, "+old");
}

#[tokio::test(start_paused = true)]
async fn running_containers_are_listed_again_after_their_event_or_half_a_minute() {
    let (setup, old) = setup_with_a_container().await;
    let announced = run(&setup.fake, "announced").await;
    run(&setup.fake, "silent").await;
    setup.fake.rename(&old, "renamed").unwrap();
    assert_eq!(recent(&setup).await, "+old");

    announce(&setup, &announced);
    announce(&setup, &old);
    assert_eq!(recent(&setup).await, "+announced +renamed");

    sleep(Duration::from_secs(30)).await;
    assert_eq!(recent(&setup).await, "+announced +renamed +silent");
}

#[tokio::test(start_paused = true)]
async fn container_that_is_renamed_after_a_call_by_its_name_is_not_lost() {
    let (setup, old) = setup_with_a_container().await;
    setup.engine.start("old").await.unwrap();
    setup.fake.rename(&old, "renamed").unwrap();
    assert_eq!(recent(&setup).await, "+renamed");
}

#[tokio::test(start_paused = true)]
async fn all_are_listed_while_events_may_be_missing() {
    let (setup, _) = setup_with_a_container().await;
    setup.inventory.hear(&EngineEvent::BrokeOff);
    run(&setup.fake, "a").await;
    assert_eq!(recent(&setup).await, "+a +old");

    run(&setup.fake, "b").await;
    setup.inventory.hear(&EngineEvent::Changed(Changed::Everything));
    assert_eq!(recent(&setup).await, "+a +b +old");

    let first_of_many = run(&setup.fake, "c").await;
    announce(&setup, &first_of_many);
    (0..100).for_each(|number| announce(&setup, &number.to_string()));
    assert_eq!(recent(&setup).await, "+a +b +c +old");
}

#[tokio::test(start_paused = true)]
async fn listing_that_is_given_up_loses_no_change() {
    let (setup, _) = setup_with_a_container().await;
    run(&*setup.engine, "new").await;
    setup.fake.stand_still(true);
    assert!(Runtime::timeout(Duration::from_secs(1), recent(&setup)).await.is_err());

    setup.fake.stand_still(false);
    assert_eq!(recent(&setup).await, "+new +old");
}

#[tokio::test(start_paused = true)]
async fn bad_health_and_its_end_need_no_event() {
    let (setup, _) = setup_with_a_container().await;
    for health in ["unhealthy", "healthy"] {
        setup.fake.set_health("old", Some(health)).unwrap();
        let listed = setup.engine.list_recent_containers().await.unwrap();
        assert_eq!(listed[0].health.as_deref(), Some(health));
    }
}

#[tokio::test(start_paused = true)]
async fn later_listings_build_on_any_whole_one() {
    let (setup, _) = setup_with_a_container().await;
    run(&setup.fake, "silent").await;
    setup.engine.list_containers().await.unwrap();
    assert_eq!(recent(&setup).await, "+old +silent");
}

#[tokio::test(start_paused = true)]
async fn listing_that_is_overtaken_undoes_no_change() {
    let (setup, _) = setup_with_a_container().await;
    let outdated = setup.fake.list_containers().await;
    let slow = setup.inventory.recent.list_all(async {
        run(&*setup.engine, "new").await;
        assert_eq!(recent(&setup).await, "+new +old");
        outdated
    });
    assert_eq!(slow.await.unwrap().len(), 1);
    assert_eq!(recent(&setup).await, "+new +old");
}
