//! Containers, images and volumes on all engines, their output, runs, and logins to registries.

mod attach;
pub(super) mod types;

use self::attach::{attach_to_container, forward_to_container};
use super::prelude::*;

endpoints! {
    /// Containers, images and volumes on the fleet's engines, including those created outside
    /// Longshore. Each reply names the nodes that did not answer.
    trait EngineService, tag "engines" {
        /// Lists the containers on all engines, whether Longshore created them or not.
        GET "/v1/containers", READ;
        fn list_containers(query: Query<EngineQuery>) -> Json<ContainerList>,
            own_client(call_list_containers);

        /// Lists the images on all engines.
        GET "/v1/images", READ;
        fn list_images(query: Query<EngineQuery>) -> Json<ImageList>, own_client(call_list_images);

        /// Lists the volumes on all engines.
        GET "/v1/volumes", READ;
        fn list_volumes(query: Query<EngineQuery>) -> Json<VolumeList>, own_client(call_list_volumes);

        /// Returns the resource usage of running containers on all engines.
        GET "/v1/usage", READ;
        fn list_usage(query: Query<EngineQuery>) -> Json<UsageList>, own_client(call_list_usage);
    }

    /// Live output of containers and of commands in them.
    trait OutputService, tag "engines" {
        /// Streams the logs of a container by name or id, or of all copies of a run, as one JSON
        /// value per line.
        ///
        /// If the stream fails, the last line is `{"error": ...}`.
        GET "/v1/containers/{container}/logs", LOGS, id = "container_logs";
        fn logs(container: Path, query: Query<LogsQuery>) -> Watch<OutputView>;

        /// Runs a command in a running container.
        ///
        /// Streams its output and finally its exit code, as one JSON value per line. If the client
        /// disconnects, the command keeps running, because Docker cannot stop it.
        POST "/v1/containers/{container}/exec", EXEC, id = "exec_in_container";
        fn exec(container: Path, request: Json<ExecRequest>) -> Watch<OutputView>;

        /// Sends a signal to the main process of a running container.
        ///
        /// If the container exits, its restart policy applies.
        POST "/v1/containers/{container}/signal", STOP, id = "signal_container";
        fn signal(container: Path, request: Json<SignalRequest>) -> Json<ContainerView>;
    }
    handlers {
        /// Runs a command with input from the client, or attaches to the container's main process.
        ///
        /// The request body has one JSON value per line: first an `AttachRequest`, then an
        /// `InputView` for each piece of input. The end of the body closes the input. The reply
        /// begins after the first line. It streams the output and finally the exit code, as one
        /// JSON value per line.
        POST "/v1/containers/{container}/attach", EXEC, body = BodyKind::Conversation => attach_to_container {
            request_body(content = AttachRequest, content_type = "application/x-ndjson"),
            responses((status = 200, body = OutputView, content_type = "application/x-ndjson"))
        }

        /// Carries one TCP connection to a port of a running container, published or not.
        ///
        /// The request body has one JSON value per line: first a `ForwardRequest`, then an
        /// `InputView` with each piece of data. The end of the body closes the way to the
        /// container. The reply begins once the container has accepted the connection, and streams
        /// its data. A piece without data closes the way back.
        POST "/v1/containers/{container}/forward", EXEC, body = BodyKind::Conversation => forward_to_container {
            request_body(content = ForwardRequest, content_type = "application/x-ndjson"),
            responses((status = 200, body = OutputView, content_type = "application/x-ndjson"))
        }
    }
    methods {
        /// Attaches to a new command or to the container's main process, which reads `input`.
        async fn attach(
            &self,
            container: String,
            request: AttachRequest,
            input: ApiStream<InputView>,
        ) -> Result<ApiStream<OutputView>, ApiError>;

        /// Connects to a port of the container, which gets `input`.
        async fn forward(
            &self,
            _container: String,
            _request: ForwardRequest,
            _input: ApiStream<InputView>,
        ) -> Result<ApiStream<OutputView>, ApiError> {
            Err(table::not_implemented("forward"))
        }
    }

    /// Runs: containers that the fleet keeps running.
    trait RunService, tag "engines" {
        /// Lists the runs, oldest first.
        ///
        /// A run is one or more equal containers that the fleet keeps running.
        GET "/v1/runs", READ;
        fn list_runs() -> Vec<RunView>;

        /// Returns a run by name or id.
        GET "/v1/runs/{run}", READ;
        fn inspect_run(run: Path) -> Json<RunView>;
    }
    handlers {
        /// Stops, starts or removes a run.
        ///
        /// Replies when the change is recorded. The containers follow soon after; those on
        /// unreachable hosts follow when the hosts return.
        POST "/v1/runs/{run}", START_OR_STOP => change_run {
            request_body = RunChangeRequest,
            responses((status = 200, body = RunView))
        }
    }
    methods {
        /// Returns the run after the change; before it, if the change is its removal.
        async fn change_run(&self, run: String, change: RunChange) -> Result<RunView, ApiError>;
    }

    /// Credentials of registries. No reply contains a password.
    trait RegistryService, tag "registries" {
        /// Lists the registries for which the fleet has credentials, without the passwords.
        GET "/v1/registries", READ;
        fn list_registries() -> Vec<RegistryView>;

        /// Sets or replaces the credentials of a registry.
        ///
        /// The fleet stores them encrypted and passes them to engines with each pull and push. They
        /// are not verified until then.
        PUT "/v1/registries/{registry}", REGISTRIES;
        fn log_in(registry: Path, login: Json<RegistryLogin>) -> Json<RegistryView>;

        /// Deletes the credentials of a registry.
        ///
        /// Running pulls and pushes keep using them.
        /// Returns it as it was.
        DELETE "/v1/registries/{registry}", REGISTRIES;
        fn log_out(registry: Path) -> Json<RegistryView>;
    }
}

async fn change_run(
    api: FleetAccess,
    PathSegment(run): PathSegment,
    JsonBody(request): JsonBody<RunChangeRequest>,
) -> Result<Json<RunView>, ApiError> {
    api.service.change_run(run, request.change).await.map(Json)
}

impl Client {
    pub async fn list_containers(&self, node: Option<&str>) -> Result<ContainerList, ClientError> {
        self.call_list_containers(&EngineQuery { on: node.map(str::to_owned) }).await
    }

    pub async fn list_images(&self, node: Option<&str>) -> Result<ImageList, ClientError> {
        self.call_list_images(&EngineQuery { on: node.map(str::to_owned) }).await
    }

    pub async fn list_volumes(&self, node: Option<&str>) -> Result<VolumeList, ClientError> {
        self.call_list_volumes(&EngineQuery { on: node.map(str::to_owned) }).await
    }

    pub async fn list_usage(&self, node: Option<&str>) -> Result<UsageList, ClientError> {
        self.call_list_usage(&EngineQuery { on: node.map(str::to_owned) }).await
    }

    pub async fn change_run(&self, run: &str, change: RunChange) -> Result<RunView, ClientError> {
        let request = body(&RunChangeRequest { change });
        self.call(Method::POST, &format!("/v1/runs/{}", encode(run)), Some(request), None).await
    }
}
