//! Sessions, their jobs, and recovery points.

pub(super) mod types;

use std::io;

use futures_util::{Stream, StreamExt};

use super::prelude::*;

endpoints! {
    /// Sessions as the unit of backup, and their jobs.
    trait SessionService, tag "points" {
        /// Lists the sessions that have a record, or kept runs with named volumes.
        GET "/v1/sessions", READ;
        fn list_sessions() -> Vec<SessionView>;

        /// Returns a session, with its last jobs.
        GET "/v1/sessions/{session}", READ;
        fn inspect_session(name: Path) -> Json<SessionView>;

        /// Creates or changes a session.
        ///
        /// A schedule or quota that the session has is changed only with the permission `restore`.
        PATCH "/v1/sessions/{session}", RUN;
        fn edit_session(name: Path, edit: Json<SessionEdit>) -> Json<SessionView>;

        /// Returns the state of a session.
        GET "/v1/sessions/{session}/state", RUN;
        fn session_state(name: Path) -> Json<SessionState>;

        /// Begins a job: a point, a restore, a test, a move, a failover or an undo.
        ///
        /// All but a point with a pause need `restore`. The error is `busy` while the
        /// session has another job. The session shows how the job goes on.
        POST "/v1/sessions/{session}/job", RUN;
        fn begin_job(name: Path, submission: Json<JobSubmission>) -> Json<JobPlan>;

        /// Lists the retained generations of a session's volumes, and then the present one.
        GET "/v1/sessions/{session}/generations", READ;
        fn list_generations(name: Path) -> Vec<GenerationView>;

        /// Begins a job that returns to a retained generation, or makes a point of it.
        POST "/v1/sessions/{session}/generations/job", RESTORE;
        fn begin_generation_job(name: Path, job: Json<GenerationJob>) -> Json<JobPlan>;

        /// Returns the wait before a session's failover, and the writes that failovers have set aside.
        GET "/v1/sessions/{session}/failover", READ;
        fn inspect_failover(name: Path) -> Json<FailoverDetails>;

        /// Changes that wait, or accepts the loss of those writes. The reply still lists them.
        PATCH "/v1/sessions/{session}/failover", RESTORE;
        fn edit_failover(name: Path, edit: Json<FailoverEdit>) -> Json<FailoverDetails>;

        /// Lists the mirrors of the projects that have one, or ask for one. Works without a quorum.
        GET "/v1/mirrors", READ;
        fn list_mirrors() -> Vec<MirrorView>;

        /// Returns the state of a project's mirror, as its hosts see it at this moment.
        GET "/v1/sessions/{session}/mirror", READ;
        fn inspect_mirror(name: Path) -> Json<MirrorView>;

        /// Compares the two copies of a mirrored project, or gives up that of the mirror.
        POST "/v1/sessions/{session}/mirror", RESTORE;
        fn act_on_mirror(name: Path, order: Json<MirrorOrder>) -> Json<MirrorView>;

        /// Tells where the schedule and the other settings of a session come from.
        GET "/v1/sessions/{session}/protection", READ;
        fn inspect_protection(name: Path) -> Json<SessionProtection>;

        /// Returns what the fleet does for projects that say nothing.
        GET "/v1/defaults", READ;
        fn fleet_defaults() -> Json<FleetDefaults>;

        /// Changes that, also for the projects that run already.
        PATCH "/v1/defaults", ADMIN;
        fn edit_defaults(edit: Json<DefaultsEdit>) -> Json<FleetDefaults>;

        /// Ends the job of a session where it is.
        DELETE "/v1/sessions/{session}/job", RESTORE;
        fn cancel_job(name: Path) -> Json<SessionView>;
    }
    handlers {
        /// Removes the record of a session. Its runs and volumes stay.
        DELETE "/v1/sessions/{session}", RESTORE => remove_session {
            params(SessionRemoval),
            responses((status = 200, body = SessionView))
        }
    }
    methods {
        /// Returns the session as it was. `force`: also if it has points.
        async fn remove_session(&self, name: String, force: bool) -> Result<SessionView, ApiError>;
    }

    /// Recovery points.
    trait PointService, tag "points" {
        /// Lists the recovery points of a session, oldest first.
        GET "/v1/sessions/{session}/points", READ;
        fn list_points(name: Path) -> Vec<PointView>;

        /// Tells which data the newest recovery point of a session lacks.
        GET "/v1/sessions/{session}/point-notes", READ;
        fn point_notes(name: Path) -> Json<PointNotes>;

        /// Returns a recovery point.
        GET "/v1/points/{id}", READ;
        fn inspect_point(id: Path) -> Json<PointView>;

        /// Removes a recovery point. Its holders free the space an hour later.
        DELETE "/v1/points/{id}", RESTORE;
        fn remove_point(id: Path) -> Json<PointView>;

        /// Lets the holders of a point read all of it, and repair it. They are `verifying`
        /// meanwhile.
        POST "/v1/points/{id}/verify", RESTORE;
        fn verify_point(id: Path) -> Json<PointView>;

        /// Lists a folder of a point, or describes one file.
        POST "/v1/points/{id}/files", RESTORE;
        fn list_point_files(id: Path, path: Json<PointPath>) -> Vec<PointFile>;
    }
    handlers {
        /// Pins or unpins a recovery point.
        PATCH "/v1/points/{id}", RESTORE => edit_point {
            request_body = PointEdit,
            responses((status = 200, body = PointView))
        }

        /// Returns a point as a file. If it cannot be finished, the connection is broken off.
        ///
        /// The method is POST, because read-only listeners must not serve it.
        POST "/v1/points/{id}/export", RESTORE => export_point {
            params(PointExport),
            responses((status = 200, body = Vec<u8>, content_type = "application/octet-stream"))
        }

        /// Returns a file of a point, or a folder as a tar.
        POST "/v1/points/{id}/file", RESTORE => read_point_file {
            params(PointPath),
            responses((status = 200, body = Vec<u8>, content_type = "application/octet-stream"))
        }

        /// Takes an export of this fleet, and begins the job that lists it with its session,
        /// pinned.
        POST "/v1/points", RESTORE, body = BodyKind::Stream => import_point {
            request_body(content = Vec<u8>, content_type = "application/octet-stream"),
            responses((status = 200, body = JobPlan))
        }

        /// Takes a point of another fleet, as `point restore --target URL` sends it. Encrypts it with
        /// this fleet's keys, and begins the job that lists it with its session, pinned.
        POST "/v1/foreign-points", ADMIN, body = BodyKind::Stream => adopt_point {
            request_body(content = Vec<u8>, content_type = "application/octet-stream"),
            responses((status = 200, body = JobPlan))
        }
    }
    methods {
        async fn adopt_point(&self, _pieces: ApiStream<Bytes>) -> Result<JobPlan, ApiError> {
            Err(table::not_implemented("adopt_point"))
        }
        async fn pin_point(&self, id: String, pinned: bool) -> Result<PointView, ApiError>;
        async fn export_point(&self, id: String, as_tar: bool) -> Result<ApiStream<Bytes>, ApiError>;
        async fn read_point_file(&self, _id: String, _path: String) -> Result<ApiStream<Bytes>, ApiError> {
            Err(table::not_implemented("read_point_file"))
        }
        async fn import_point(&self, pieces: ApiStream<Bytes>) -> Result<JobPlan, ApiError>;
    }
}

async fn remove_session(
    api: FleetAccess,
    PathSegment(name): PathSegment,
    QueryString(query): QueryString<SessionRemoval>,
) -> Result<Response, ApiError> {
    Ok(output::Json::send(api.service.remove_session(name, query.force).await?, &api))
}

async fn edit_point(
    api: FleetAccess,
    PathSegment(id): PathSegment,
    JsonBody(edit): JsonBody<PointEdit>,
) -> Result<Json<PointView>, ApiError> {
    api.service.pin_point(id, edit.pinned).await.map(Json)
}

async fn export_point(
    api: FleetAccess,
    PathSegment(id): PathSegment,
    QueryString(query): QueryString<PointExport>,
) -> Result<Response, ApiError> {
    let pieces = api.service.export_point(id, query.tar).await?;
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], Body::from_stream(pieces)).into_response())
}

async fn read_point_file(
    api: FleetAccess,
    PathSegment(id): PathSegment,
    QueryString(query): QueryString<PointPath>,
) -> Result<Response, ApiError> {
    let pieces = api.service.read_point_file(id, query.path).await?;
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], Body::from_stream(pieces)).into_response())
}

fn pieces_of(body: Body) -> ApiStream<Bytes> {
    let incomplete = |error| ApiError::new(ErrorCode::Invalid, format!("the file is incomplete: {error}"));
    Box::pin(body.into_data_stream().map(move |piece| piece.map_err(incomplete)))
}

async fn import_point(api: FleetAccess, body: Body) -> Result<Json<JobPlan>, ApiError> {
    api.service.import_point(pieces_of(body)).await.map(Json)
}

async fn adopt_point(api: FleetAccess, body: Body) -> Result<Json<JobPlan>, ApiError> {
    api.service.adopt_point(pieces_of(body)).await.map(Json)
}

impl Client {
    pub async fn remove_session(&self, name: &str, force: bool) -> Result<SessionView, ClientError> {
        self.call(Method::DELETE, &format!("/v1/sessions/{}?force={force}", encode(name)), None, None).await
    }

    pub async fn pin_point(&self, id: &str, pinned: bool) -> Result<PointView, ClientError> {
        self.call(
            Method::PATCH,
            &format!("/v1/points/{}", encode(id)),
            Some(body(&PointEdit { pinned })),
            None,
        )
        .await
    }

    /// An export that cannot be finished ends with an error.
    pub async fn export_point(&self, id: &str, as_tar: bool) -> Result<Download, ClientError> {
        self.download(&format!("/v1/points/{}/export?tar={as_tar}", encode(id)), "the export").await
    }

    /// `path`: as [`PointPath::path`].
    pub async fn read_point_file(&self, id: &str, path: &str) -> Result<Download, ClientError> {
        self.download(&format!("/v1/points/{}/file?path={}", encode(id), encode(path)), "the file").await
    }

    /// Sends a point of another fleet, as `point restore --target URL` does.
    pub async fn adopt_point(
        &self,
        pieces: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<JobPlan, ClientError> {
        self.upload("/v1/foreign-points", "application/octet-stream", None, pieces).await
    }

    pub async fn import_point(
        &self,
        pieces: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<JobPlan, ClientError> {
        self.upload("/v1/points", "application/octet-stream", None, pieces).await
    }
}
