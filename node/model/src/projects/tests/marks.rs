//! Which projects a deploy finds by their marks.

use longshore_core::machine::Queries;

use super::*;
use crate::container::{Attachment, NetworkSpec};
use crate::ingress::{ForwardAuth, Route};
use crate::partition::{Answer, Query, Read};

type Change = fn(&mut Service);

/// A service with nothing but the image in common with those of other projects.
fn plain(project: &str) -> Service {
    let mut web = service("web", "web:1", 1);
    web.container_name = format!("{project}-web");
    *web.walls = Walls { allow: Vec::new(), is_closed: true, is_of_new_project: true };
    join(&mut web, &format!("{project}_default"));
    web
}

fn join(service: &mut Service, network: &str) {
    let network = NetworkSpec { name: network.into(), ..NetworkSpec::default() };
    let attachment = Attachment { network, aliases: vec!["web".into()], ..Attachment::default() };
    service.container.service.as_mut().unwrap().networks.push(attachment);
}

fn publish(service: &mut Service, port: u16) {
    service.published.push(Published { ip: None, port, target: 80, proxy_protocol: false });
}

fn route(service: &mut Service, domain: &str) {
    service.web.routes.push(Route { domain: domain.into(), port: Some(80), ..Route::default() });
}

/// Whether the deploy of `blog` finds the project `shop`, after a change of each one's service.
fn finds_shop(of_shop: Change, of_blog: Change) -> bool {
    let mut shop = plain("shop");
    of_shop(&mut shop);
    let mut fleet = Fleet::new(1);
    fleet.begin(vec![shop]);

    let mut blog = plain("blog");
    of_blog(&mut blog);
    let read = Read::ProjectsWith(blog.sought_marks([80, 443]).into_iter().collect());
    let query = Query { epoch: fleet.state.epoch(), partition: fleet.name.partition(), read };
    let Answer::ProjectNames(names) = fleet.state.query(fleet.at.time, query) else { panic!("no names") };
    names == [fleet.name.clone()]
}

#[test]
fn deploy_finds_no_project_with_other_ports_names_and_networks() {
    assert!(!finds_shop(|_| {}, |_| {}));
    assert!(!finds_shop(|shop| publish(shop, 8080), |blog| publish(blog, 8081)));
    assert!(!finds_shop(|shop| route(shop, "shop.example.com"), |blog| route(blog, "blog.example.com")));
}

#[test]
fn deploy_finds_each_project_that_its_checks_need() {
    let with_volume_key: Change = |blog| {
        let compose = &mut blog.container.service.as_mut().unwrap().compose;
        compose.volume_keys.insert("data".into(), "data".into());
    };
    let with_gate: Change = |blog| {
        route(blog, "blog.example.com");
        let gate = ForwardAuth {
            project: "shop".into(),
            service: "web".into(),
            port: 80,
            path: "/".into(),
            headers: Vec::new(),
        };
        blog.web.routes[0].forward_auth = Some(gate);
    };
    let cases: [(&str, Change, Change); 10] = [
        ("port", |shop| publish(shop, 8080), |blog| publish(blog, 8080)),
        ("container name", |_| {}, |blog| blog.container_name = "shop-web".into()),
        ("network", |_| {}, |blog| join(blog, "shop_default")),
        ("volume", |shop| shop.container.mounts.push("data:/data".parse().unwrap()), with_volume_key),
        ("domain", |shop| route(shop, "a.example.com"), |blog| route(blog, "a.example.com")),
        ("wildcard", |shop| route(shop, "*.example.com"), |blog| route(blog, "a.example.com")),
        ("port of the ingress", |shop| publish(shop, 443), |blog| route(blog, "a.example.com")),
        ("route that needs the port", |shop| route(shop, "a.example.com"), |blog| publish(blog, 80)),
        ("forward_auth", |_| {}, with_gate),
        ("open service", |shop| shop.walls.is_of_new_project = false, |blog| blog.walls.is_closed = false),
    ];
    for (what, of_shop, of_blog) in cases {
        assert!(finds_shop(of_shop, of_blog), "{what}");
    }
}
