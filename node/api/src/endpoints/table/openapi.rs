//! The OpenAPI document, generated from the table of endpoints and their types.

use std::sync::LazyLock;

use axum::body::Bytes;
use axum::http::Method;
use utoipa::openapi::path::{HttpMethod, Operation, Parameter, ParameterIn};
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{Components, Content, OpenApi, Ref, RefOr, Required, Response, Schema};
use utoipa::{PartialSchema, ToSchema};

use super::Endpoint;
use super::needs::Need;
use super::output::JSON;
use crate::errors::ApiError;

const TOKEN: &str = "token";
const CERTIFICATE: &str = "certificate";

#[derive(utoipa::OpenApi)]
#[openapi(info(
    title = "Longshore",
    description = "The API of a Longshore node. The unix socket in the node's state directory accepts all \
                   requests. The port for https, and the socket for all users of the host, accept what \
                   the roles of the client allow. The port for http accepts only reads (GET), and none \
                   below /v1/access. After 10 failed authentications within a minute, an address gets \
                   status 429 with the header retry-after. \
                   Every error reply is an ApiError. Every reply has the header x-request-id."
))]
struct Head;

/// The document as JSON.
pub fn json() -> Bytes {
    static TEXT: LazyLock<Bytes> =
        LazyLock::new(|| document().to_json().expect("a generated document encodes as JSON").into());
    TEXT.clone()
}

fn document() -> OpenApi {
    let (mut document, mut components) = (<Head as utoipa::OpenApi>::openapi(), credentials());
    // The files of the dashboard are for browsers.
    for endpoint in crate::endpoints::all().filter(|it| !it.path.starts_with("/ui")) {
        let Description { operation, schemas } = Description::of(endpoint);
        let method = match endpoint.method {
            Method::PUT => HttpMethod::Put,
            Method::POST => HttpMethod::Post,
            Method::PATCH => HttpMethod::Patch,
            Method::DELETE => HttpMethod::Delete,
            _ => HttpMethod::Get,
        };
        document.paths.add_path_operation(endpoint.path, vec![method], operation);
        components.schemas.extend(schemas);
    }
    document.components = Some(components);
    document
}

/// How clients identify themselves.
fn credentials() -> Components {
    let token = Http::builder()
        .scheme(HttpAuthScheme::Bearer)
        .bearer_format("LSA1-...")
        .description(Some("An access token, from `longshore access token create`."));
    let description = Some("The TLS certificate of a user, from `longshore access cert create`.".to_owned());
    Components::builder()
        .security_scheme(TOKEN, SecurityScheme::Http(token.build()))
        .security_scheme(CERTIFICATE, SecurityScheme::MutualTls { description, extensions: None })
        .build()
}

/// One endpoint, and the types that it names.
#[derive(Default)]
pub(crate) struct Description {
    pub(super) operation: Operation,
    schemas: Vec<(String, RefOr<Schema>)>,
}

impl Description {
    fn of(endpoint: &Endpoint) -> Self {
        let mut it = Self::default();
        (endpoint.describe)(&mut it);
        it.add_path_parameters(endpoint.path);
        it.add_errors(endpoint.need);
        let text = endpoint.doc.iter().map(|line| line.trim()).collect::<Vec<_>>().join("\n");
        let mut paragraphs = text.splitn(2, "\n\n").map(str::to_owned);
        (it.operation.summary, it.operation.description) = (paragraphs.next(), paragraphs.next());
        it.operation.operation_id = Some(endpoint.options.id.to_owned());
        it.operation.tags = Some(vec![endpoint.options.tag.to_owned()]);
        it
    }

    /// Takes the only operation of a document.
    pub(crate) fn copy(&mut self, from: OpenApi) {
        self.operation = from.paths.paths.into_values().find_map(|item| item.get).unwrap_or_default();
        self.schemas.extend(from.components.unwrap_or_default().schemas);
    }

    /// A reference to a type, which thereby gets into the document.
    pub(super) fn named<T: ToSchema>(&mut self) -> RefOr<Schema> {
        self.schemas.push((T::name().into(), T::schema()));
        T::schemas(&mut self.schemas);
        Ref::from_schema_name(T::name()).into()
    }

    pub(super) fn reply(&mut self, status: &str, description: &str, media_type: &str, body: RefOr<Schema>) {
        let reply =
            Response::builder().description(description).content(media_type, Content::new(Some(body)));
        self.operation.responses.responses.insert(status.to_owned(), reply.into());
    }

    /// Those that have no description of their own.
    fn add_path_parameters(&mut self, path: &str) {
        for name in path.rsplit('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}')) {
            let known = self.operation.parameters.get_or_insert_default();
            if known.iter().all(|it| it.name != name) {
                let new = Parameter::builder().name(name).parameter_in(ParameterIn::Path);
                known.insert(0, new.required(Required::True).schema(Some(String::schema())).build());
            }
        }
    }

    fn add_errors(&mut self, need: Need) {
        let error = self.named::<ApiError>();
        self.reply("default", "", JSON, error.clone());
        let security = self.operation.security.insert(Vec::new());
        let Some(denied) = need.reason_for_a_refusal() else { return };
        let scheme = |name| SecurityRequirement::new(name, [""; 0]);
        // The last one is empty: unix sockets need no credentials.
        security.extend([scheme(TOKEN), scheme(CERTIFICATE), SecurityRequirement::default()]);
        self.reply(
            "401",
            "The token or certificate is not valid, or the request needs one.",
            JSON,
            error.clone(),
        );
        self.reply("403", &denied, JSON, error);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `LONGSHORE_RECORD=1` rewrites the file. It has each permission, so a review sees every
    /// change.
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
