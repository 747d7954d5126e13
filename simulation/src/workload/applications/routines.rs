//! What the operator does about jobs, automatic deploys and notifications.

use std::time::Duration;

use longshore_api::client::{Client, ClientError};
use longshore_api::types::*;

use super::orders::is_missing;
use super::request::Version;
use super::{Operator, POLL, until};
use crate::observation::applications::{AppEvent, WEB};
use crate::plan::applications::{Order, ProjectShape, Routine};
use crate::runtime::sleep_global;

const LIST_INTERVAL: Duration = Duration::from_secs(7);

fn url_of(project: &str) -> String {
    format!("https://git.example/{project}")
}

impl Operator<'_> {
    pub(super) async fn add_receiver(&self) -> Result<(), String> {
        let Some(client) = self.world.client(1).filter(|_| self.load.notifies) else { return Ok(()) };
        let receiver = NewReceiver { url: "https://chat.example/".to_owned(), format: ReceiverFormat::Json };
        client.set_receiver("team", &receiver).await.map(drop).map_err(|error| error.to_string())
    }

    fn commit(&self, shape: &ProjectShape, file: Version) {
        let name = format!("{:040}", file.number);
        self.notes(&shape.name, |notes| notes.commits.insert(name.clone(), file));
        self.world.servers.push(url_of(&shape.name), (name, file.request(shape)));
    }

    fn has_taken_last_commit(&self, view: &ActivityView) -> bool {
        let last = self.notes(&view.project, |notes| notes.commits.keys().next_back().cloned());
        view.git.as_ref().is_none_or(|git| git.commit == last)
    }

    pub(super) async fn follow(&self, client: &Client, shape: &ProjectShape) -> Result<(), String> {
        let name = &shape.name;
        self.commit(shape, self.edit_file(name, Order::Push));
        let request = FollowRequest { url: url_of(name), take_over: true, ..FollowRequest::default() };
        client.follow_source(name, &request).await.map_err(|error| error.to_string())?;
        until(name, "take its commit", async || {
            Ok(self.has_taken_last_commit(&client.project_activity(name).await?))
        })
        .await
    }

    pub(super) async fn push(&self, client: &Client, shape: &ProjectShape) -> Result<(), ClientError> {
        let (name, view) = (&shape.name, client.project_activity(&shape.name).await?);
        self.commit(shape, self.edit_file(name, Order::Push));
        let is_awaited = view.git.is_some() && view.automation_waits.is_none();
        self.tell(AppEvent::Pushed { project: name.clone(), is_awaited });
        let resumed = if is_awaited { Ok(()) } else { client.resume_project(name).await.map(drop) };
        self.await_activity(name, |view| self.has_taken_last_commit(view)).await;
        resumed
    }

    pub(super) async fn update(&self, client: &Client, project: &str) -> Result<(), ClientError> {
        let request = UpdateRequest { services: vec![WEB.to_owned()], skips_point: false };
        let asked = client.update_project(project, &request).await;
        self.await_activity(project, |view| !view.updating).await;
        asked.map(drop)
    }

    async fn await_activity(&self, project: &str, holds: impl Fn(&ActivityView) -> bool) {
        loop {
            sleep_global(POLL).await;
            let Some((_, client)) = self.any_node() else { continue };
            if client
                .project_activity(project)
                .await
                .map_or_else(|error| is_missing(&error), |view| holds(&view))
            {
                return;
            }
        }
    }

    /// Asks what `jobs` and `history` would say. The promise Truth then holds a project to the
    /// commit that its history names.
    pub(super) async fn list_activities<Never>(&self) -> Never {
        loop {
            sleep_global(LIST_INTERVAL).await;
            for shape in self.load.projects.iter().filter(|it| it.routine != Routine::default()) {
                let Some((_, client)) = self.any_node() else { continue };
                let Ok(view) = client.project_activity(&shape.name).await else { continue };
                self.notes(&shape.name, |notes| {
                    let of_commits = view
                        .deploys
                        .iter()
                        .filter_map(|it| Some((it.revision, *notes.commits.get(it.commit.as_ref()?)?)));
                    notes.versions.extend(of_commits);
                });
                self.tell(AppEvent::Listed { project: view.project, runs: view.runs });
            }
        }
    }
}
