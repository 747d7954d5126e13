//! Tells whether a change of other projects can change the plan of a project. Pure.
//!
//! Each project that gets a new host changes the fleet's [`Neighbourhood`]. Most projects share no
//! network, so the failover of one must not make the leaders plan all the others again.

use std::sync::Arc;

use longshore_model::projects::{Neighbour, Neighbourhood};

/// What a plan has known of other projects.
pub(super) enum Company {
    /// The project has no network that another one could join.
    Impossible,
    Alone(Neighbour),
    /// It shares a network, so any project may matter: companions have companions.
    Among(Arc<Neighbourhood>),
}

impl Company {
    /// `own`: the project as others see it.
    pub(super) fn of(own: Option<Neighbour>, neighbours: &Arc<Neighbourhood>) -> Self {
        match own {
            None => Self::Impossible,
            Some(own) if neighbours.is_alone(&own) => Self::Alone(own),
            Some(_) => Self::Among(Arc::clone(neighbours)),
        }
    }

    pub(super) fn is_same_in(&self, neighbours: &Arc<Neighbourhood>) -> bool {
        match self {
            Self::Impossible => true,
            Self::Alone(own) => neighbours.is_alone(own),
            Self::Among(known) => known == neighbours,
        }
    }
}

#[cfg(test)]
mod tests {
    use longshore_core::NodeId;
    use longshore_model::projects::Hold;

    use super::*;

    fn project(name: &str, network: &str, home: u64) -> Neighbour {
        Neighbour {
            name: name.to_owned(),
            networks: [network.to_owned()].into(),
            hold: Hold::Nothing,
            home: Some(NodeId(home)),
            mirror: None,
            standby: None,
        }
    }

    #[test]
    fn only_projects_on_a_shared_network_matter_to_a_plan() {
        let shop = project("shop", "front", 1);
        let with_blog = |network, home| {
            Arc::new(Neighbourhood::from_iter([shop.clone(), project("blog", network, home)]))
        };

        let alone = Company::of(Some(shop.clone()), &with_blog("other", 1));
        assert!(alone.is_same_in(&with_blog("other", 2)));
        assert!(!alone.is_same_in(&with_blog("front", 1)));

        let together = Company::of(Some(shop.clone()), &with_blog("front", 1));
        assert!(together.is_same_in(&with_blog("front", 1)));
        assert!(!together.is_same_in(&with_blog("front", 2)));
        assert!(!together.is_same_in(&with_blog("other", 1)));
    }
}
