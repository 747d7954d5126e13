//! Which Dockerfile features the BuildKit of an engine supports.
//!
//! Each engine includes the Dockerfile frontend of its time. A feature is identified by the first
//! engine version that supports it.

/// The oldest supported engine, and each later one whose BuildKit supports more Dockerfile
/// features. Source: the frontend that each version of Docker's engine includes.
pub const LEVELS: [BuildKit; 6] =
    [BuildKit::FIRST, BuildKit(23, 0), BuildKit(25, 0), BuildKit(28, 3), BuildKit(28, 5), BuildKit(29, 1)];

/// The BuildKit of an engine, by the engine's major and minor version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct BuildKit(pub u32, pub u32);

impl BuildKit {
    /// That of Engine 20.10, the oldest supported version.
    pub const FIRST: Self = Self(20, 10);

    /// Parses an engine's version string, such as `20.10.24+dfsg1`. `None`: not a version.
    pub fn of_engine(version: &str) -> Option<Self> {
        let mut numbers = version.split(|c: char| !c.is_ascii_digit());
        Some(Self(numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    }

    /// The capability that operations require for it: `buildkit:23.0`.
    pub fn capability(self) -> String {
        format!("buildkit:{}.{}", self.0, self.1)
    }

    /// Its own capability and those of all older levels.
    pub fn capabilities(self) -> impl Iterator<Item = String> {
        LEVELS.into_iter().filter(move |level| *level <= self).map(Self::capability)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engine_has_the_capabilities_of_older_ones() {
        let all = |version| {
            BuildKit::of_engine(version).map(|kit| kit.capabilities().collect::<Vec<_>>().join(" "))
        };
        assert_eq!(all("20.10.24+dfsg1").as_deref(), Some("buildkit:20.10"));
        assert_eq!(all("24.0.7").as_deref(), Some("buildkit:20.10 buildkit:23.0"));
        assert_eq!(all("29.9-dev").map(|all| all.split(' ').count()), Some(LEVELS.len()));
        assert_eq!(all("19.3").as_deref(), Some(""));
        for no in ["", "dev", "29", "master-1"] {
            assert_eq!(BuildKit::of_engine(no), None, "{no}");
        }
        assert!(LEVELS.is_sorted());
    }
}
