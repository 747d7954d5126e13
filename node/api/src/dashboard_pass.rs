//! Passes: the secrets with which a browser acts for a client. Only the node that has issued one
//! knows it.

/// What a pass is good for. Its text begins with the kind's prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PassKind {
    /// Begins one session.
    Link,
    /// Reads, and does what the dashboard has buttons for.
    Session,
    /// Fetches one recovery point.
    Download,
}

impl PassKind {
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Link => "LSL1-",
            Self::Session => "LSS1-",
            Self::Download => "LSD1-",
        }
    }

    /// `None`: the text is no pass.
    pub fn of(text: &str) -> Option<Self> {
        [Self::Link, Self::Session, Self::Download].into_iter().find(|kind| text.starts_with(kind.prefix()))
    }
}
