//! Labels with a fixed set of values.

use longshore_model::operations::OperationKind;

use crate::docker::EngineError;

/// An enum whose values are those of a label.
macro_rules! label {
    ($(#[$doc:meta])* $name:ident { $($variant:ident $text:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum $name { $($variant,)+ }

        impl $name {
            /// In the order of the variants, so that `value as usize` is the place of `value`.
            pub(crate) const NAMES: &'static [&'static str] = &[$($text,)+];
        }
    };
}

label! {
    /// How a sub-operation ended on this node.
    Outcome {
        Succeeded "succeeded",
        Failed "failed",
        Cancelled "cancelled",
        Moved "moved",
    }
}

label! {
    /// Why an attempt failed.
    Reason {
        Denied "denied",
        NoSuchImage "no_such_image",
        NoSuchContainer "no_such_container",
        NameTaken "name_taken",
        PortTaken "port_taken",
        NoRoom "no_room",
        EngineAway "engine_away",
        RegistryAway "registry_away",
        Other "other",
    }
}

label! {
    /// A kind of request to the engine.
    EngineCall {
        Info "info",
        Pull "pull",
        Push "push",
        Build "build",
        Tag "tag",
        Create "create",
        Start "start",
        Stop "stop",
        Remove "remove",
        Inspect "inspect",
        List "list",
        Exec "exec",
    }
}

label! {
    /// What a client does with keys.
    KeyVerb {
        Get "get",
        Set "set",
        Del "del",
        Scan "scan",
    }
}

label! {
    /// How a request for keys ended.
    KeyOutcome {
        Done "done",
        Refused "refused",
        Unavailable "unavailable",
        Unknown "unknown",
    }
}

/// The place of an action in [`OperationKind::NAMES`], for its name.
pub(super) fn action(name: &str) -> usize {
    OperationKind::NAMES.iter().position(|known| *known == name).unwrap_or(0)
}

impl Reason {
    pub(crate) fn of(error: &EngineError) -> Self {
        match error {
            EngineError::Denied { .. }
            | EngineError::Forbidden { .. }
            | EngineError::Blocked { .. }
            | EngineError::Confined { .. } => Self::Denied,
            EngineError::ImageNotFound { .. }
            | EngineError::NoSuchImage { .. }
            | EngineError::WrongPlatform { .. } => Self::NoSuchImage,
            EngineError::NoSuchContainer { .. } => Self::NoSuchContainer,
            EngineError::NameTaken { .. } => Self::NameTaken,
            EngineError::PortTaken { .. } => Self::PortTaken,
            EngineError::DiskFull { .. } | EngineError::ContextTooLarge { .. } => Self::NoRoom,
            EngineError::Unavailable { .. }
            | EngineError::Interrupted { .. }
            | EngineError::TooOld { .. }
            | EngineError::Disabled => Self::EngineAway,
            EngineError::RegistryUnavailable { .. }
            | EngineError::RateLimited { .. }
            | EngineError::Unpinned { .. } => Self::RegistryAway,
            _ => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_in_the_order_of_their_names() {
        assert_eq!(Outcome::NAMES[Outcome::Moved as usize], "moved");
        assert_eq!(Reason::NAMES[Reason::Other as usize], "other");
        assert_eq!(EngineCall::NAMES[EngineCall::Exec as usize], "exec");
        assert_eq!(KeyVerb::NAMES[KeyVerb::Scan as usize], "scan");
        assert_eq!(KeyOutcome::NAMES[KeyOutcome::Unknown as usize], "unknown");
        for (place, name) in OperationKind::NAMES.iter().enumerate() {
            assert_eq!(action(name), place);
        }
    }
}
