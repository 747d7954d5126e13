//! Describes in the OpenAPI document how clients identify themselves, and what each request needs.

use axum::http::Method;
use longshore_model::access::Permissions;
use utoipa::Modify;
use utoipa::openapi::path::Operation;
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{Content, OpenApi, Ref, ResponseBuilder};

use crate::routes::{Need, need};

const TOKEN: &str = "token";
const CERTIFICATE: &str = "certificate";

pub(super) struct Security;

impl Modify for Security {
    fn modify(&self, document: &mut OpenApi) {
        let components = document.components.get_or_insert_default();
        let token = HttpBuilder::new()
            .scheme(HttpAuthScheme::Bearer)
            .bearer_format("LSA1-...")
            .description(Some("An access token, from `longshore access token create`."))
            .build();
        components.add_security_scheme(TOKEN, SecurityScheme::Http(token));
        let description = "The TLS certificate of a user, from `longshore access cert create`.".to_owned();
        let certificate = SecurityScheme::MutualTls { description: Some(description), extensions: None };
        components.add_security_scheme(CERTIFICATE, certificate);
        for (path, item) in &mut document.paths.paths {
            for (method, operation) in [
                (Method::GET, &mut item.get),
                (Method::PUT, &mut item.put),
                (Method::POST, &mut item.post),
                (Method::PATCH, &mut item.patch),
                (Method::DELETE, &mut item.delete),
            ] {
                if let Some(operation) = operation {
                    describe(operation, need(&method, path));
                }
            }
        }
    }
}

fn describe(operation: &mut Operation, need: Need) {
    let denied = match need {
        Need::Nothing => {
            operation.security = Some(Vec::new());
            return;
        }
        Need::One(permission) => format!("The client does not have the permission `{permission}`."),
        Need::AnyOf(Permissions::ALL) => "The client has no permissions.".to_owned(),
        Need::AnyOf(permissions) => {
            format!("The client does not have the permission for this action: one of `{permissions}`.")
        }
        Need::AboutOthers(permission) => format!(
            "The question is about another user, and the client does not have the permission `{permission}`."
        ),
    };
    let scheme = |name| SecurityRequirement::new(name, [""; 0]);
    // The last one is empty: unix sockets need no credentials.
    operation.security = Some(vec![scheme(TOKEN), scheme(CERTIFICATE), SecurityRequirement::default()]);
    let unknown = "The token or certificate is not valid, or the request needs one.".to_owned();
    for (status, description) in [("401", unknown), ("403", denied)] {
        let error = Content::new(Some(Ref::from_schema_name("ApiError")));
        let response = ResponseBuilder::new().description(description).content("application/json", error);
        operation.responses.responses.insert(status.to_owned(), response.build().into());
    }
}
