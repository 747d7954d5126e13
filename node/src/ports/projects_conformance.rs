//! Tests of a [`ProjectHost`] together with its engine.

use std::collections::BTreeMap;
use std::sync::Arc;

use longshore_model::container::{Attachment, NetworkSpec, VolumeSpec};
use longshore_model::projects::{Health, PathContent};

use super::{DataHost, FolderState, InUse, Place, ProjectHost};
use crate::docker::conformance::{ContainerFixture, STOPS_ON_TERM, Suite};
use crate::docker::{ContainerDetails, ContainerEngine, EngineError, Mounted};

const PROJECT: &str = "conformance";

/// Runs all tests but those of the proxy. Pulls the image, and removes the containers afterwards.
pub async fn project_host_conforms(
    host: &dyn ProjectHost,
    engine: &dyn ContainerEngine,
    fixture: &ContainerFixture,
) {
    engine.pull(&fixture.image, Arc::new(|_| {})).await.expect("the image is in the registry");
    external_things_must_exist(host).await;
    containers_have_details_and_names(host, &Suite { engine, fixture }).await;
    files_go_when_unused_and_data_stays(host).await;
    volumes_are_read_and_go_only_when_unused(host.data(), &Suite { engine, fixture }).await;
}

async fn volumes_are_read_and_go_only_when_unused(host: &dyn DataHost, suite: &Suite<'_>) {
    const VOLUME: &str = "conformance-written";
    let mut container = suite.container("writer", STOPS_ON_TERM);
    container.spec.mounts = vec![format!("{VOLUME}:/data").parse().expect("a valid mount")];
    let exists = async || host.files(VOLUME).await.expect("it can look").is_some();
    assert!(!exists().await);
    let id = suite.create(&container).await;
    let users = host.mount_users().await.expect("the engine answers");
    let mounts = users.into_iter().filter(|user| user.id == id).flat_map(|user| user.mounts);
    let expected = Mounted { source: VOLUME.into(), target: "/data".into(), is_writable: true };
    assert_eq!(mounts.collect::<Vec<_>>(), [expected]);
    for (value, ids) in [("writer", vec![id.clone()]), ("write", Vec::new())] {
        let users =
            host.mount_users_with("dev.longshore.conformance", value).await.expect("the engine answers");
        assert_eq!(Vec::from_iter(users.into_iter().map(|user| user.id)), ids);
    }
    assert_eq!(host.restart_policy(&id).await.expect("the engine answers"), "no");
    host.remove_volume(VOLUME).await.expect("a volume in use is no error");
    assert!(exists().await);
    host.remove_without_volumes(&id).await.expect("it is removed");
    assert!(exists().await);
    host.remove_volume(VOLUME).await.expect("nothing uses it");
    assert!(!exists().await);
    let state = async |folder| host.locate(folder).await.expect("it can look").state;
    assert_eq!(state("conformance/data/a/b").await, FolderState::Own);
    assert_eq!(state("conformance/data/none").await, FolderState::Missing);
    assert_eq!(host.path_content("/conformance/none").await.expect("it can look"), PathContent::Missing);
}

fn network(name: &str, is_external: bool) -> NetworkSpec {
    NetworkSpec { name: format!("conformance-{name}"), is_external, ..NetworkSpec::default() }
}

async fn external_things_must_exist(host: &dyn ProjectHost) {
    let volume =
        |is_external| VolumeSpec { name: "conformance-project".into(), is_external, ..Default::default() };
    let ensure = async |is_external| {
        [
            host.ensure_network(PROJECT, &network("a", is_external)).await,
            host.ensure_volume(&volume(is_external)).await,
        ]
    };
    let found = async || host.volume_settings(&volume(false).name).await.expect("the engine answers");
    assert_eq!(found().await, None);
    for missing in ensure(true).await {
        assert!(matches!(missing, Err(EngineError::Host { .. })), "{missing:?}");
    }
    for is_external in [false, false, true] {
        ensure(is_external).await.into_iter().for_each(|made| made.expect("it exists now"));
    }
    assert_eq!(found().await.map(|it| it.name), Some(volume(false).name));
}

async fn containers_have_details_and_names(host: &dyn ProjectHost, suite: &Suite<'_>) {
    let [mut first, mut second] = ["first", "second"].map(|name| suite.container(name, STOPS_ON_TERM));
    (first.spec.network, second.spec.network) =
        (Some(network("a", false).name), Some(network("a", false).name));
    let (id, other) = (suite.create(&first).await, suite.create(&second).await);
    let further = Attachment { network: network("b", false), ..Attachment::default() };
    host.ensure_network(PROJECT, &further.network).await.expect("a further network");
    host.connect(&id, &further).await.expect("the container has not started");

    // Whether it runs, has an address, and has ever exited.
    let state = async || {
        let ContainerDetails { state, running_ms, address, has_exited, health, unhealthy_ms, .. } =
            host.details(&id).await.expect("the engine answers").expect("the container exists");
        assert_eq!((health, unhealthy_ms), (Health::Unchecked, None));
        assert_eq!(state, suite.inspect(&id).await.state);
        (running_ms.is_some(), address.is_some(), has_exited)
    };
    assert_eq!(state().await, (false, false, false));
    suite.engine.start(&id).await.expect("it starts");
    assert_eq!(state().await, (true, true, false));
    suite.engine.stop(&id, Some(std::time::Duration::ZERO)).await.expect("it stops");
    assert_eq!(state().await, (false, false, true));
    let last_start =
        host.details(&id).await.expect("the engine answers").and_then(|it| it.last_start_unix_ms);
    assert!(last_start.is_some() && host.engine_start_unix_ms().await.expect("it answers") <= last_start);
    suite.engine.start(&id).await.expect("it starts again");
    assert_eq!(state().await, (true, true, true));

    host.rename(&id, &second.name).await.expect_err("the name is taken");
    suite.remove(&other).await;
    host.rename(&id, &second.name).await.expect("the name is free");
    assert_eq!(suite.inspect(&second.name).await.id, id);
    suite.remove(&id).await;
    assert_eq!(host.details(&id).await.expect("the engine answers"), None);
}

async fn files_go_when_unused_and_data_stays(host: &dyn ProjectHost) {
    let files = |version| Place::Files { project: PROJECT.into(), version, number: 0 };
    let places = [files(1), files(2), Place::Data { project: PROJECT.into(), path: "a/b".into() }];
    let find = async |place| host.find(place).await.expect("it can look");
    for place in &places {
        assert_eq!(find(place).await, None);
        let path = host.create(place, None).await.expect("an empty folder");
        assert!(path.starts_with('/'), "{path}");
        assert_eq!(find(place).await, Some(path));
    }
    let second = InUse { versions: [2].into(), ..InUse::default() };
    let all = BTreeMap::from([(PROJECT.to_owned(), second)]);
    for (in_use, are_left) in [(all, [false, true, true]), (BTreeMap::new(), [false, false, true])] {
        host.collect(&in_use).await.expect("no container uses anything");
        for (place, is_left) in places.iter().zip(are_left) {
            assert_eq!(find(place).await.is_some(), is_left, "{place:?}");
        }
    }
}
