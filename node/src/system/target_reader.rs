//! Serves `longshore point ... --target URL` in the process of the command line.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use longshore_api::command::{CliError, Content, Operator, PointReader, RebuildSource, TargetReader};
use longshore_api::types::{PointFile, TargetPointView};
use longshore_model::control::ControlState;
use longshore_model::sessions::PointId;
use longshore_offsite::StoredPoint;
use tokio::sync::mpsc;

use super::backups::{Access, Backups, failed};
use crate::offsite::{point_keys, point_view, utc};
use crate::points::{Failure, TargetSource};
use crate::ports::ConnectTarget;

/// Reads buckets and folders from this machine.
#[derive(Debug)]
pub struct LocalReader;

/// A point, with the state of the fleet whose keys open it.
struct OpenPoint {
    source: TargetSource,
    fleet: Box<ControlState>,
}

async fn open_backups(source: &RebuildSource, operator: &mut dyn Operator) -> Result<Backups, CliError> {
    let connect: ConnectTarget = Arc::new(longshore_offsite::connect);
    Box::pin(Access::to(&connect, source).await?.open(operator)).await
}

fn no_point(name: &str) -> CliError {
    failed(format!("the target has no recovery point of {name}"))
        .hint("`point ls` with the same --target and key lists them")
}

impl Backups {
    /// Those of `--writer`, or all.
    fn points(&self) -> impl DoubleEndedIterator<Item = &StoredPoint> {
        self.history.points.iter().filter(|point| self.named.is_none_or(|writer| point.writer == writer))
    }

    /// Two fleets from one snapshot can give the same id to different points.
    fn point_with(&self, id: &str) -> Result<&StoredPoint, CliError> {
        let point = self.points().rfind(|point| point.name.id == id).ok_or_else(|| no_point(id))?;
        match self.points().find(|other| other.name.id == id && other.name != point.name) {
            Some(other) => Err(failed(format!("two writers have a recovery point {id}"))
                .hint(format!("add --writer {} or --writer {}", other.writer, point.writer))),
            None => Ok(point),
        }
    }

    fn newest_of(&self, project: &str, operator: &mut dyn Operator) -> Result<&StoredPoint, CliError> {
        let writer = self.writer(u64::MAX)?;
        operator.weigh(&self.passed_over(project, writer, u64::MAX))?;
        self.history.point_for(project, writer, u64::MAX).ok_or_else(|| no_point(project))
    }

    /// Its own writer has its keys. If that is closed, another one may have inherited them.
    async fn open_point(&self, point: &StoredPoint) -> Result<OpenPoint, CliError> {
        let best = self
            .states
            .iter()
            .max_by_key(|(writer, state)| (**writer == point.writer, state.data_keys().count()));
        let (_, fleet) = best.expect("the key opens a writer");
        let source = TargetSource::open(&self.target, point, &point_keys(fleet)).await.map_err(failed)?;
        Ok(OpenPoint { source, fleet: fleet.clone() })
    }
}

#[async_trait]
impl TargetReader for LocalReader {
    async fn list(
        &self,
        source: &RebuildSource,
        project: Option<String>,
        operator: &mut dyn Operator,
    ) -> Result<Vec<TargetPointView>, CliError> {
        let backups = open_backups(source, operator).await?;
        let points =
            backups.points().filter(|point| project.as_ref().is_none_or(|name| point.session == *name));
        Ok(points.map(|point| point_view(point, None)).collect())
    }

    async fn open(
        &self,
        source: &RebuildSource,
        name: &str,
        operator: &mut dyn Operator,
    ) -> Result<Box<dyn PointReader>, CliError> {
        let backups = open_backups(source, operator).await?;
        if name.parse::<PointId>().is_ok() {
            return Ok(Box::new(backups.open_point(backups.point_with(name)?).await?));
        }
        let newest = backups.newest_of(name, operator)?;
        let point = backups.open_point(newest).await?;
        operator.tell(&format!("reading {} of {}", newest.name.id, utc(newest.name.unix_ms)));
        for what in point.source.lacking_data() {
            operator.tell(&format!("warning: {what}"));
        }
        Ok(Box::new(point))
    }
}

#[async_trait]
impl PointReader for OpenPoint {
    fn view(&self) -> TargetPointView {
        point_view(&self.source.stored, None)
    }

    fn last_before_new_beginning(&self) -> Option<String> {
        let mut all = self.source.last_points().into_iter();
        all.rfind(|(_, last)| last.has_new_beginning()).map(|(id, _)| id.to_string())
    }

    async fn files(&self, place: &str) -> Result<Vec<PointFile>, CliError> {
        self.source.files(place).await.map_err(failed)
    }

    async fn lost_files(&self, place: &str) -> Result<Vec<String>, CliError> {
        self.source.lost_files(place).await.map_err(failed)
    }

    async fn write(&self, content: Content, output: mpsc::Sender<Bytes>) -> Result<Vec<String>, CliError> {
        let whole = match content {
            Content::Path(place) => return self.source.write_path(&place, &output).await.map_err(failed),
            Content::Tar => return self.source.write_tar(&output).await.map_err(failed),
            Content::Export => self.source.write_export(&output).await,
            Content::Portable => self.source.write_portable(&self.fleet, &output).await,
        };
        match whole {
            Ok(()) => Ok(Vec::new()),
            Err(Failure { text, may_pass: true }) => Err(failed(text)),
            Err(failure) => Err(failed(failure)
                .hint("choose an older recovery point, or save the intact files with `point export --tar`")),
        }
    }
}
