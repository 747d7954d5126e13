//! Shows the health gate a container that belongs to no project.

use longshore_core::Runtime;
use longshore_model::operations::{CopyId, CopyState, Kept, Origin};
use longshore_model::projects::{Health, SeenContainer};

use super::Hosting;
use super::containers::Hosted;
use crate::docker::{Container, EngineError, ExecSpec, HealthCheck};

impl Hosting {
    /// The only container of a run on this host. `None`: it has none.
    pub(crate) async fn look_at_run(&self, run: &Kept) -> Result<Option<SeenContainer>, EngineError> {
        let copy = &run.copies[0];
        let CopyState::Up { token, container: id, .. } = &copy.state else { return Ok(None) };
        let container = self.engine()?.inspect_container(id).await?;
        let Some((container, mut details)) = container.zip(self.parts.host.details(id).await?) else {
            return Ok(None);
        };

        // The engine's first check may be minutes away.
        if details.health == Health::Starting
            && let Some(check) = details.health_check.clone()
            && self.passes(id, check).await
        {
            details.health = Health::Healthy;
        }

        let origin = Origin { sub: copy.part, token: *token, kept: Some(CopyId { run: run.run, copy: 0 }) };
        let listening = self.parts.host.listening_ports(id, &details).await;
        let hosted = Hosted::just_read(container, origin, details);
        let mut seen = hosted.seen(self.exit_counts(id), Default::default(), true);
        *seen.knows_listening = listening.is_some();
        *seen.listening = listening.unwrap_or_default();
        Ok(Some(seen))
    }

    /// The lowest published TCP port on which a running container listens, if this host can tell.
    pub(crate) async fn served_port(&self, container: &Container) -> Result<Option<u16>, EngineError> {
        let tcp_target = |text: &String| text.rsplit_once("->")?.1.strip_suffix("/tcp")?.parse::<u16>().ok();
        let published = Vec::from_iter(container.ports.iter().filter_map(tcp_target));
        if published.is_empty() {
            return Ok(None);
        }
        let Some(details) = self.parts.host.details(&container.id).await? else { return Ok(None) };
        let listening = self.parts.host.listening_ports(&container.id, &details).await.unwrap_or_default();
        Ok(published.into_iter().filter(|port| listening.contains(port)).min())
    }

    async fn passes(&self, id: &str, check: HealthCheck) -> bool {
        let exec = ExecSpec { command: check.command, ..ExecSpec::default() };
        matches!(Runtime::timeout(check.timeout, self.exec(id, &exec)).await, Ok(Ok((0, _))))
    }
}
