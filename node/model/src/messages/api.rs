//! Errors of the API that the command line treats specially.

use std::fmt::Display;

const NO_SUCH_PATH: &str = "there is no ";
const SERVICE: &str = "service ";

/// Why the output of a command has ended, if the client has left the command running.
pub const CLIENT_HAS_LEFT: &str = "the client closed the command's output";

/// Whether the output of a command has ended only because its client has left. The engine's
/// address comes before these words.
pub fn has_client_left(why: &str) -> bool {
    why.ends_with(CLIENT_HAS_LEFT)
}

/// The error for a path that no route matches.
pub fn no_such_path(path: &str) -> String {
    format!("{NO_SUCH_PATH}{path}")
}

/// Whether the node lacks the endpoint itself, and not just the thing that was asked for.
pub fn is_missing_endpoint(message: &str) -> bool {
    message.strip_prefix(NO_SUCH_PATH).is_some_and(|path| path.starts_with("/v1/"))
}

/// An error in the definition of a service. If it concerns one key of the compose file, `why`
/// begins with `KEY: `. The command line then adds that key's file and line.
pub fn about_service(service: &str, why: impl Display) -> String {
    format!("{SERVICE}{service}: {why}")
}

/// The parts of a message from [`about_service`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServiceError<'a> {
    pub service: &'a str,
    /// Empty if the message names no key.
    pub key: &'a str,
    /// What follows the key.
    pub detail: &'a str,
}

impl<'a> ServiceError<'a> {
    /// `None`: the message is not about a service.
    pub fn parse(message: &'a str) -> Option<Self> {
        let (service, why) = message.strip_prefix(SERVICE)?.split_once(": ")?;
        let (key, detail) = why.split_once(": ").unwrap_or_default();
        Some(Self { service, key, detail })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_endpoint_differs_from_a_missing_thing() {
        assert_eq!(no_such_path("/v1/images"), "there is no /v1/images");
        assert!(is_missing_endpoint("there is no /v1/images"));
        assert!(!is_missing_endpoint("there is no image /v1/images"));
    }

    #[test]
    fn released_text_of_a_detached_command_is_recognised() {
        let released = "the call to the Docker engine at unix:///run/docker.sock was interrupted: \
                        the client closed the command's output";
        assert!(has_client_left(released));
        assert!(!has_client_left("the node does not respond"));
    }

    #[test]
    fn error_of_a_service_names_its_key() {
        let released = "service web: pull_policy: no host has it: nginx";
        assert_eq!(about_service("web", "pull_policy: no host has it: nginx"), released);
        let parts = ServiceError { service: "web", key: "pull_policy", detail: "no host has it: nginx" };
        assert_eq!(ServiceError::parse(released), Some(parts));

        let without_key = ServiceError { service: "web", key: "", detail: "" };
        assert_eq!(ServiceError::parse("service web: it has no image"), Some(without_key));
        assert_eq!(ServiceError::parse("project shop: it has no service"), None);
    }
}
