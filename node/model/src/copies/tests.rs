//! What a copy shares with its original: nothing that it could change.

use std::collections::BTreeSet;

use longshore_core::machine::LogTime;

use super::*;
use crate::container::{Attachment, ContainerSpec, NetworkSpec, ServiceSetup, VolumeSpec};
use crate::operations::RunPlan;
use crate::projects::tests::service;
use crate::projects::{Condition, Published, SavedProject, Service, set_versions};

fn with_copier<T>(is_test: bool, work: impl FnOnce(Copier<'_>) -> T) -> T {
    work(Copier { original: &"shop".parse().unwrap(), copy: &"staging".parse().unwrap(), is_test })
}

fn mounting(name: &str, mounts: &[&str]) -> Service {
    let mut service = service(name, "app:1", 1);
    service.container.mounts = mounts.iter().map(|mount| mount.parse().unwrap()).collect();
    service
}

fn setup(service: &mut Service) -> &mut ServiceSetup {
    service.container.service.as_mut().unwrap()
}

fn saved(mut services: Vec<Service>) -> SavedProject {
    set_versions(&mut services);
    SavedProject { services, ..SavedProject::default() }
}

fn run_of(service: &Service) -> RunPlan {
    let run = RunPlan::stopped(&service.container_name, service.container.clone(), Default::default());
    RunPlan { stopped: false, ..run }
}

fn copy_of(services: Vec<Service>, is_test: bool) -> ProjectCopy {
    let original = saved(services);
    with_copier(is_test, |copier| copier.project(&original, &[run_of(&original.services[0])]))
}

fn mounts(container: &ContainerSpec) -> Vec<String> {
    container.mounts.iter().map(ToString::to_string).collect()
}

fn names(all: &BTreeSet<String>) -> Vec<&str> {
    all.iter().map(String::as_str).collect()
}

#[test]
fn copy_writes_only_to_its_own_volumes() {
    let mut app =
        mounting("app", &["shop_db:/db", "named:/n", "nas:/files", "fonts:/f:ro", "/srv:/srv", "/log:/log"]);
    let on_a_server =
        |name: &str| VolumeSpec { name: name.into(), driver: Some("nfs".into()), ..Default::default() };
    setup(&mut app).loose_volumes = vec!["nas".into(), "fonts".into()];
    setup(&mut app).volumes = vec![on_a_server("nas"), on_a_server("fonts")];
    setup(&mut app).data.unsaved = vec!["/log".into()];

    for is_test in [false, true] {
        let copy = copy_of(vec![app.clone()], is_test);
        let container = &copy.project.services[0].container;
        let mounts = mounts(container);
        assert_eq!(
            mounts[..5],
            ["staging_db:/db", "staging.named:/n", "staging.nas:/files", "fonts:/f:ro", "/srv:/srv:ro"]
        );
        assert!(mounts[5].starts_with("staging.path-") && mounts[5].ends_with(":/log"), "{mounts:?}");
        assert_eq!(copy.project.services[0].setup().volumes, [on_a_server("fonts")]);
        assert_eq!(copy.runs[0].spec.container, *container);
    }
}

#[test]
fn copy_has_networks_of_its_own_and_none_of_the_clients() {
    let mut web = mounting("web", &["shop_data:/data"]);
    let network = NetworkSpec { name: "proxy".into(), is_external: true, ..Default::default() };
    setup(&mut web).networks =
        vec![Attachment { network, aliases: vec!["web".into()], ..Default::default() }];
    web.container.labels.insert("traefik.enable".into(), "true".into());
    web.published.push(Published { ip: None, port: 80, target: 8080, proxy_protocol: false });
    web.web.routes.push(Default::default());
    let mut sidecar = service("sidecar", "app:1", 1);
    sidecar.container.network = Some("container:shop-web".into());
    sidecar.container.more.options.insert("volumes-from".into(), vec!["shop-web:ro".into(), "other".into()]);

    for is_test in [false, true] {
        let copy = copy_of(vec![web.clone(), sidecar.clone()], is_test).project;
        let [web, sidecar] = &copy.services[..] else { panic!() };
        let own = NetworkSpec { name: "staging.proxy".into(), is_internal: is_test, ..Default::default() };
        assert_eq!(
            web.setup().networks,
            [Attachment { network: own, aliases: vec!["web".into()], ..Default::default() }]
        );
        assert!(
            !web.is_served() && !web.has_host_port() && !web.container.labels.contains_key("traefik.enable")
        );
        assert_eq!(web.container.ports.len(), usize::from(!is_test));
        assert_eq!(sidecar.container.network.as_deref(), Some("container:shop-web.staging"));
        assert_eq!(sidecar.container.more.options["volumes-from"], ["shop-web.staging:ro"]);
    }
}

#[test]
fn test_starts_all_services_and_withholds_their_host() {
    let mut admin = mounting("admin", &["shop_data:/run", "/var/run/docker.sock:/s:ro", "/:/host:ro"]);
    let options = [
        ("privileged", &[][..]),
        ("init", &[]),
        ("device", &["/dev/sda"]),
        ("pid", &["host"]),
        ("cap-add", &["NET_ADMIN", "cap_sys_admin"]),
        ("volume", &["/run/dbus:/dbus:ro,z"]),
        ("mount", &["type=bind,src=/tmp/db.sock,dst=/db"]),
    ];
    for (option, values) in options {
        admin.container.more.options.insert(option.into(), values.iter().map(ToString::to_string).collect());
    }

    let test = copy_of(vec![admin.clone()], true);
    let container = &test.project.services[0].container;
    assert_eq!(mounts(container), ["staging_data:/run"]);
    let left = [("cap-add".to_owned(), vec!["NET_ADMIN".to_owned()]), ("init".to_owned(), Vec::new())];
    assert_eq!(container.more.options, left.into());
    assert!(test.project.stopped.is_empty() && test.runs[0].spec.container == *container);
    assert_eq!(names(&copy_of(vec![admin], false).project.stopped), ["admin"]);
}

#[test]
fn failure_of_an_excused_service_with_data_proves_nothing() {
    use Excuse::{Dispensable, Inconclusive};
    let excuses = |services| Vec::from_iter(copy_of(services, true).excuses);
    let db = mounting("db", &["shop_data:/run"]);
    let updater = mounting("updater", &["/var/run/docker.sock:/s:ro"]);
    let mut vpn = service("vpn", "app:1", 1);
    vpn.container.more.options.insert("privileged".into(), Vec::new());
    let client =
        Service { needs: vec![("vpn".into(), Condition::Healthy)], ..mounting("client", &["shop_more:/m"]) };
    let tunnel = service("tunnel", "app:1", 1);

    let expected =
        [("client", Inconclusive), ("tunnel", Dispensable), ("updater", Dispensable), ("vpn", Inconclusive)];
    assert_eq!(
        excuses(vec![db, updater, vpn, client, tunnel.clone()]),
        expected.map(|(name, excuse)| (name.to_owned(), excuse))
    );
    assert_eq!(excuses(vec![tunnel]), [("tunnel".to_owned(), Inconclusive)]);
}

#[test]
fn plain_copy_keeps_away_from_the_ports_and_folders_of_its_original() {
    let mut run = run_of(&mounting("db", &["data:/data", "/srv/wal:/wal"]));
    let container = &mut run.spec.container;
    container.service = None;
    container.ports = vec!["5432:5432".parse().unwrap()];
    container.more.options.insert("volume".into(), vec!["/a:/a:rw,z".into(), "data:/b:z".into()]);
    container.more.options.insert("ip".into(), vec!["10.0.0.9".into()]);
    let [copy, test] = [false, true].map(|is_test| {
        let mut run = run.clone();
        with_copier(is_test, |copier| copier.plain_run(&mut run, &BTreeSet::new()));
        run.spec
    });

    assert_eq!((copy.name.as_deref(), copy.container.ports[0].host_port), (Some("shop-db.staging"), None));
    assert_eq!(mounts(&copy.container), ["data:/data", "/srv/wal:/wal:ro"]);
    assert_eq!(Vec::from_iter(copy.container.more.options.values()), [&["/a:/a:z,ro", "data:/b:z"]]);
    assert_eq!((test.container.ports, test.container.network.as_deref()), (Vec::new(), Some("none")));
}

#[test]
fn plain_copy_finds_the_copies_of_its_siblings_and_starts_without_sockets_only() {
    let siblings = BTreeSet::from(["db".to_owned(), "shop-app".to_owned()]);
    for (path, starts) in [("/srv", true), ("/running", true), ("/run/mysqld", false), ("/var", false)] {
        let mut run = run_of(&mounting("app", &[&format!("{path}:/host:ro")]));
        run.spec.container.service = None;
        run.spec.container.network = Some("backend".into());
        with_copier(false, |copier| copier.plain_run(&mut run, &siblings));

        assert_eq!(run.spec.container.more.options["link"][0], "db.staging:db");
        assert_eq!(run.stopped, !starts, "{path}");
    }
}

#[test]
fn deployed_project_takes_the_data_and_runs_the_jobs_that_it_has_not_seen() {
    let project = |volume, migration| {
        let jobs = [service("seed", "app:1", 1), service("migrate", migration, 1)];
        let completed = jobs.iter().map(|job| (job.name.clone(), LogTime(1))).collect();
        SavedProject { completed, ..saved([&[mounting("db", &[volume])][..], &jobs].concat()) }
    };
    let in_point = ["shop_data".to_owned(), "shop_unused".to_owned()];
    let refresh =
        |present| with_copier(false, |it| it.refresh(&project("shop_data:/d", "app:1"), &in_point, present));

    let staging = refresh(project("staging_data:/d", "app:2")).unwrap();
    assert_eq!(staging.volumes, [("shop_data".into(), "staging_data".into())].into());
    assert_eq!(Vec::from_iter(staging.project.completed.keys()), ["seed"]);
    assert!(staging.runs[0].is_shelved());
    let refusal = refresh(project("staging_other:/d", "app:2")).unwrap_err();
    assert_eq!(refusal, "the point has no data for the volume staging_other of staging");
}
