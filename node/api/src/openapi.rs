//! The OpenAPI document, generated from the handlers and types.

mod security;

use std::sync::LazyLock;

use axum::body::Bytes;
use utoipa::OpenApi;

use crate::{routes, types};
use security::Security;

#[derive(Debug, OpenApi)]
#[openapi(
    info(
        title = "Longshore",
        description = "The API of a Longshore node. The unix socket in the node's data folder accepts all \
                       requests. The port for https, and the socket for all users of the host, accept what \
                       the roles of the client allow. The port for http accepts only reads (GET), and none \
                       below /v1/access. After 10 failed authentications within a minute, an address gets \
                       status 429 with the header retry-after. \
                       Every error reply is an ApiError. Every reply has the header x-request-id."
    ),
    paths(
        routes::status,
        routes::list_nodes,
        routes::inspect_node,
        routes::update_node,
        routes::remove_node,
        routes::node_work,
        routes::node_removal,
        routes::leave,
        routes::checkup,
        routes::vitals,
        routes::apply_load,
        routes::kill_node,
        routes::list_tokens,
        routes::create_token,
        routes::revoke_token,
        routes::list_operations,
        routes::submit_operation,
        routes::inspect_operation,
        routes::watch_operation,
        routes::cancel_operation,
        routes::retry_operation,
        routes::list_contexts,
        routes::take_context,
        routes::find_context,
        routes::list_containers,
        routes::container_logs,
        routes::exec_in_container,
        routes::attach_to_container,
        routes::list_images,
        routes::list_volumes,
        routes::list_usage,
        routes::list_runs,
        routes::inspect_run,
        routes::change_run,
        routes::resize_run,
        routes::report_load,
        routes::inspect_scaling,
        routes::edit_scaling,
        routes::remove_scaling,
        routes::list_scaling,
        routes::list_projects,
        routes::inspect_project,
        routes::deploy,
        routes::remove_project,
        routes::list_secrets,
        routes::set_secret,
        routes::remove_secret,
        routes::list_registries,
        routes::log_in,
        routes::log_out,
        routes::list_users,
        routes::inspect_user,
        routes::add_user,
        routes::remove_user,
        routes::grant_role,
        routes::revoke_role,
        routes::list_roles,
        routes::set_role,
        routes::remove_role,
        routes::list_access_tokens,
        routes::create_access_token,
        routes::revoke_access_token,
        routes::create_certificate,
        routes::revoke_certificate,
        routes::check_access,
        routes::show_caller,
        routes::show_policy,
        routes::set_policy,
        routes::list_policy_revisions,
        routes::show_policy_revision,
        routes::roll_policy_back,
        routes::test_policy,
        routes::replay_policy,
        routes::suggest_policy,
        routes::show_recovery,
        routes::recover,
        routes::plan_recovery,
        routes::show_ring,
        routes::plan_ring,
        routes::pause_ring,
        routes::resume_ring,
        routes::rebalance_ring,
        routes::watch_ring,
        routes::list_groups,
        routes::inspect_group,
        routes::transfer_group,
        routes::scan_keys,
        routes::get_key,
        routes::set_key,
        routes::delete_key,
        routes::cache_activity,
        routes::list_namespaces,
        routes::inspect_namespace,
        routes::create_namespace,
        routes::update_namespace,
        routes::remove_namespace,
        routes::list_sessions,
        routes::inspect_session,
        routes::edit_session,
        routes::remove_session,
        routes::session_state,
        routes::list_points,
        routes::begin_job,
        routes::cancel_job,
        routes::inspect_point,
        routes::edit_point,
        routes::remove_point,
        routes::verify_point,
        routes::export_point,
        routes::import_point,
        routes::save_snapshot,
        routes::fleet_health,
        routes::mute_problem,
        routes::unmute_problem,
        routes::fleet_events,
        routes::overview,
        routes::own_metrics,
        routes::node_metrics,
        routes::scrape_targets,
        routes::list_events,
        routes::watch_events,
        routes::verify_events,
        routes::export_events,
        routes::openapi_document,
        routes::livez,
        routes::readyz,
    ),
    components(schemas(types::WatchEnd)),
    modifiers(&Security)
)]
struct Document;

/// The document as JSON.
pub fn json() -> Bytes {
    static JSON: LazyLock<Bytes> = LazyLock::new(|| {
        let text = Document::openapi().to_json().expect("a generated document encodes as JSON");
        Bytes::from(text)
    });
    JSON.clone()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// `LONGSHORE_RECORD=1` rewrites the file. It has each permission, so a review sees every change.
    #[test]
    fn document_is_the_recorded_one() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json");
        let mut document: serde_json::Value = serde_json::from_slice(&json()).unwrap();
        // So that a release does not change the file.
        document["info"]["version"] = "".into();
        document.sort_all_objects();
        if std::env::var_os("LONGSHORE_RECORD").is_some() {
            std::fs::write(path, format!("{document:#}\n")).unwrap();
        }
        let recorded: serde_json::Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
        assert!(document == recorded, "the API has changed: run with LONGSHORE_RECORD=1, and see `git diff`");
    }

    #[test]
    fn documented_routes_are_those_served() {
        let document: serde_json::Value = serde_json::from_slice(&json()).unwrap();
        assert!(document["openapi"].as_str().unwrap().starts_with("3."));
        let documented: BTreeSet<(String, String)> = document["paths"]
            .as_object()
            .unwrap()
            .iter()
            .flat_map(|(path, item)| item.as_object().unwrap().keys().map(|m| (path.clone(), m.clone())))
            .collect();
        // The files of the dashboard are for browsers.
        let for_programs = routes::ROUTES.iter().filter(|(path, ..)| !path.starts_with("/ui"));
        let served: BTreeSet<(String, String)> = for_programs
            .flat_map(|(path, methods, _)| methods.iter().map(|m| (path.to_string(), m.to_string())))
            .collect();
        assert_eq!(documented, served);
    }

    #[test]
    fn document_says_what_each_request_needs() {
        let document: serde_json::Value = serde_json::from_slice(&json()).unwrap();
        let text = |pointer: &str| document.pointer(pointer).unwrap_or_else(|| panic!("no {pointer}"));
        let delete = "/paths/~1v1~1nodes~1{node}/delete";
        let denied = text(&format!("{delete}/responses/403/description"));
        assert_eq!(denied, "The client does not have the permission `nodes`.");
        text(&format!("{delete}/responses/401/content/application~1json/schema/$ref"));
        let security = text(&format!("{delete}/security"));
        assert_eq!(security, &serde_json::json!([{ "token": [] }, { "certificate": [] }, {}]));
        assert_eq!(text("/paths/~1livez/get/security"), &serde_json::json!([]));
        assert_eq!(text("/components/securitySchemes/token/scheme"), "bearer");
        assert_eq!(text("/components/securitySchemes/certificate/type"), "mutualTLS");
    }

    #[test]
    fn every_reference_resolves() {
        let document: serde_json::Value = serde_json::from_slice(&json()).unwrap();
        let mut references = Vec::new();
        collect_references(&document, &mut references);
        assert!(references.len() > 20, "{references:?}");
        for reference in references {
            let pointer = reference.strip_prefix('#').expect("references are local");
            assert!(document.pointer(pointer).is_some(), "{reference} does not resolve");
        }
    }

    fn collect_references(value: &serde_json::Value, into: &mut Vec<String>) {
        match value {
            serde_json::Value::Object(map) => {
                for (key, value) in map {
                    match value.as_str() {
                        Some(target) if key == "$ref" => into.push(target.to_owned()),
                        _ => collect_references(value, into),
                    }
                }
            }
            serde_json::Value::Array(items) => items.iter().for_each(|item| collect_references(item, into)),
            _ => {}
        }
    }
}
