//! What an operator can do about a session whose host is lost.

use std::fmt;

use longshore_core::NodeId;
use longshore_model::messages::host_loss::FailoverCommand;
use longshore_model::operations::Kept;
use longshore_model::sessions::{MirroredImage, Point, Session};

use super::Points;

/// The command that brings a session up on another host.
#[derive(Debug)]
pub(crate) enum WayBack {
    Failover(FailoverCommand),
    /// The session's group has lost its quorum, so the fleet must recover first.
    Recovery,
    /// The mirror of this session is behind. Only its host knows whether it can take over.
    AskTheMirror(String),
}

impl fmt::Display for WayBack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failover(command) => write!(f, "{command}"),
            Self::Recovery => f.write_str("longshore recover apply --failover"),
            Self::AskTheMirror(name) => write!(f, "longshore project mirror {name}"),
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

    /// The mirror of an image, if it responds and the log knows of no fault.
    pub(super) fn sound_mirror(&self, image: &MirroredImage) -> Option<NodeId> {
        image.mirror().filter(|node| self.responds(*node) && image.fault_of(*node).is_none())
    }

    /// Says that the home before the last one has later data than all points, and how to use it.
    /// That helps if the present home is lost before it has a mirror or a point.
    pub(super) fn offer_of_the_former_home(&self, session: &Session) -> Option<String> {
        let generation = session.generation_before_the_promotion()?;
        let node = generation.home.filter(|node| self.responds(*node))?;
        let point = session.point_on(|node| self.responds(node));
        if point.map(|point| point.unix_ms) >= generation.replaced_ms {
            return None;
        }
        Some(format!(
            "{} has every write from before the project left it: `longshore point create {} --generation {}` \
             prints a backup with those, for the failover's `--point`",
            self.name(node),
            session.name,
            generation.number
        ))
    }

    /// The command that brings a session up on another host. `runs`: those with volumes. `None`: no
    /// node that responds has a point of it, or its mirror.
    pub(crate) fn way_back(&self, session: &Session, runs: &[&Kept]) -> Option<WayBack> {
        let name = &session.name;
        if let Some(image) =
            Self::mirrored_image(session, runs).filter(|image| self.sound_mirror(image).is_some())
        {
            return Some(if self.router.lacks_quorum_for(name) {
                WayBack::Recovery
            } else if image.record.in_sync {
                WayBack::Failover(FailoverCommand::new(name))
            } else {
                WayBack::AskTheMirror(name.to_string())
            });
        }

        let point = session.point_on(|node| self.responds(node))?;
        // With an image, a plain failover takes the mirror, or nothing.
        let has_image = Self::mirrored_image(session, runs).is_some();
        // The command names the point only if a plain failover would take another one.
        Some(match self.usual_point(session) {
            _ if self.router.lacks_quorum_for(name) => WayBack::Recovery,
            Some(usual) if usual.id == point.id && !has_image => {
                WayBack::Failover(FailoverCommand::new(name))
            }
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
