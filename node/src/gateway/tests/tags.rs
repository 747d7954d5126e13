//! Users cannot set the tags that stand for digests.

use super::super::caller::tests::user;
use super::*;

fn reserved() -> String {
    format!("longshore-{}", "a".repeat(64))
}

#[tokio::test]
async fn no_request_names_an_image_with_a_reserved_tag() {
    let site = Site::new(user("alice", "admin", None));
    for uri in [
        "/images/web/tag?repo=shop&tag=",
        "/images/web/tag?repo=shop:",
        "/commit?container=web&repo=shop&tag=",
        "/build?version=1&t=shop:1&t=shop:",
        "/build?version=2&t=shop:",
        "/images/create?fromSrc=-&repo=shop&tag=",
        "/images/create?fromImage=shop&tag=",
        "/images/create?fromImage=shop:",
    ] {
        let (status, reply) = site.post(&format!("/v1.41{uri}{}", reserved()), "{}").await;
        assert!(status == 400 && reply.contains("the fleet's own"), "{uri}: {status} {reply}");
        assert!(site.engine_got().is_empty(), "{uri}");
        let (status, reply) = site.post(&format!("/v1.41{uri}longshore-1"), "{}").await;
        assert_eq!((status, site.engine_got().len()), (201, 1), "{uri}: {reply}");
    }
}

#[tokio::test]
async fn archive_with_a_reserved_tag_does_not_reach_the_engine() {
    let site = Site::new(user("alice", "operator", None));
    let manifest = |tag: &str| format!(r#"[{{"RepoTags":["shop:{tag}"]}}]"#);
    assert_eq!(site.post("/v1.41/images/load", &manifest("1")).await.0, 201);
    assert!(site.engine_got()[0].ends_with(&manifest("1")));
    let (status, reply) = site.post("/v1.41/images/load", &manifest(&reserved())).await;
    assert!(status == 400 && reply.contains("the fleet's own"), "{status} {reply}");
    assert!(!site.engine_got().concat().contains(&reserved()));
}
