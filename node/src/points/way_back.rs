//! What an operator can do about a session whose host is lost.

use std::fmt;

use longshore_model::messages::host_loss::FailoverCommand;
use longshore_model::sessions::{Point, Session};

use super::Points;

/// The command that brings a session up on another host.
#[derive(Debug)]
pub(crate) enum WayBack {
    Failover(FailoverCommand),
    /// The session's group has lost its quorum, so the fleet must recover first.
    Recovery,
}

impl fmt::Display for WayBack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failover(command) => write!(f, "{command}"),
            Self::Recovery => f.write_str("longshore recover apply --failover"),
        }
    }
}

impl Points {
    /// The hint if the session has no point. That command shows the incident, with what is left.
    pub(crate) const NO_WAY_BACK: &str = "longshore health";

    /// The point that a restore or a failover takes unless a user names one: the newest that a
    /// member has. An import counts if there is no other.
    pub(crate) fn usual_point<'a>(&self, session: &'a Session) -> Option<&'a Point> {
        session.point_on(|node| self.is_member(node)).or(session.restorable().next())
    }

    /// The command that brings a session up on another host. `None`: no node that responds has
    /// a point of it.
    pub(crate) fn way_back(&self, session: &Session) -> Option<WayBack> {
        let point = session.point_on(|node| self.responds(node))?;
        let name = &session.name;
        // The command names the point only if a plain failover would take another one.
        Some(match self.usual_point(session) {
            _ if self.router.lacks_quorum_for(name) => WayBack::Recovery,
            Some(usual) if usual.id == point.id => WayBack::Failover(FailoverCommand::new(name)),
            _ => WayBack::Failover(FailoverCommand::new(name).at_point(point.id)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hint_that_other_nodes_recognise_stays_as_released() {
        assert_eq!(Points::NO_WAY_BACK, "longshore health");
    }
}
