//! Build contexts of this node: receives them from clients, lists them, and finds them.

use std::collections::VecDeque;

use data_encoding::BASE64;
use futures_util::StreamExt;
use longshore_api::service::{ApiStream, BuildContextService};
use longshore_api::types::*;
use longshore_macros::service;
use longshore_model::access::Permission;
use longshore_model::build::ExtraBuildOptions;
use longshore_model::image::ImageReference;
use longshore_model::operations::{BuildArg, BuildContext, BuildSpec, Builder};
use longshore_storage::{BlobDigest, BlobError, BlobInfo};
use parking_lot::Mutex;
use zeroize::Zeroizing;

use crate::containers::builds::ContextError;
use crate::core::credentials::seal_secret;
use crate::service::NodeApi;

/// Most uploads that a node remembers. A client sends the others again.
const UPLOADS_MAX: usize = 4_096;

/// What limited users have sent to this node, each with the user's label. A digest alone would give
/// them the files of another project.
#[derive(Debug, Default)]
pub(in crate::service) struct Uploads(Mutex<VecDeque<(String, BlobDigest)>>);

fn view(info: BlobInfo) -> ContextView {
    ContextView { digest: info.digest.to_string(), bytes: info.bytes }
}

fn parse_digest(text: &str) -> Result<BlobDigest, ApiError> {
    text.parse().map_err(|error: String| ApiError::new(ErrorCode::Invalid, error))
}

/// A context whose size is not known.
pub(in crate::service) fn unsent(
    digest: &str,
    holder: longshore_core::NodeId,
) -> Result<BuildContext, ApiError> {
    Ok(BuildContext { digest: parse_digest(digest)?.0, bytes: u64::MAX, holder })
}

fn too_large(bytes: u64, limit: u64) -> ApiError {
    let message = format!("the build context has {bytes} bytes or more; this node accepts at most {limit}");
    ApiError::new(ErrorCode::TooLarge, message)
        .hint("exclude files in .dockerignore, use another node with --host, or raise limits.build_context")
}

fn context_error(error: impl Into<ContextError>) -> ApiError {
    let error = match error.into() {
        ContextError::Blob(error) => error,
        error @ ContextError::Unsure { .. } => {
            return ApiError::new(ErrorCode::Busy, format!("cannot store the build context: {error}"))
                .hint("try again in a moment, use another node with --host, or raise limits.build_contexts");
        }
    };
    match error {
        BlobError::TooLarge { bytes, limit } => too_large(bytes, limit),
        BlobError::Full { limit } => {
            let message = format!(
                "no room for the build context: this node stores at most {limit} bytes, including room for \
                 the next build, and unfinished builds or recent uploads need all contexts that it has"
            );
            ApiError::new(ErrorCode::Busy, message).hint(
                "wait for builds to end (see `longshore op ls --active`), cancel one, use another node \
                 with --host, or raise limits.build_contexts",
            )
        }
        BlobError::NoSpace { free, floor } => {
            let message = format!(
                "the disk with this node's data has {free} bytes free, and build contexts must leave \
                 {floor} of them"
            );
            ApiError::new(ErrorCode::Busy, message)
                .hint("free space on that disk, use another node with --host, or lower limits.disk_floor")
        }
        BlobError::Io { .. } => {
            ApiError::new(ErrorCode::Internal, format!("cannot store the build context: {error}"))
                .hint("check this node's log, its free disk space and the owner of its state directory")
        }
    }
}

#[service]
impl BuildContextService for NodeApi {
    async fn list_contexts(&self) -> Result<ContextList, ApiError> {
        let limits = self.work.contexts.limits();
        Ok(ContextList {
            contexts: self.work.contexts.list().into_iter().map(view).collect(),
            context_max_bytes: limits.one_bytes,
            kept_max_bytes: limits.all_bytes,
        })
    }

    async fn find_context(&self, digest: String) -> Result<ContextView, ApiError> {
        let found = self.claim_context(&digest).await?;
        found.map(view).ok_or_else(|| no_context(&digest))
    }

    async fn take_context(
        &self,
        announced: Option<u64>,
        mut pieces: ApiStream<bytes::Bytes>,
    ) -> Result<ContextView, ApiError> {
        let limit = self.work.contexts.limits().one_bytes;
        // Refuse a large one before reading it.
        if let Some(bytes) = announced.filter(|bytes| *bytes > limit) {
            return Err(too_large(bytes, limit));
        }
        let Some(mut upload) = self.work.contexts.upload(announced).await.map_err(context_error)? else {
            let error = ApiError::new(
                ErrorCode::Busy,
                "this node is already receiving as many build contexts as it can",
            );
            return Err(error.hint("try again in a moment, or use another node with --host"));
        };
        while let Some(piece) = pieces.next().await {
            upload.push(&piece?).await.map_err(context_error)?;
        }
        let saved = upload.finish(None).await.map_err(context_error)?;
        if let Some(saved) = saved.as_ref().filter(|saved| !self.may_use_context(saved.digest)) {
            let (upload, mut all) = ((self.owner_label(), saved.digest), self.uploads.0.lock());
            all.truncate(UPLOADS_MAX - 1);
            all.push_front(upload);
        }
        saved.map(view).ok_or_else(|| ApiError::new(ErrorCode::Internal, "the build context was not stored"))
    }
}

impl NodeApi {
    fn may_use_context(&self, digest: BlobDigest) -> bool {
        let upload = (self.owner_label(), digest);
        self.caller.rights.has_without_limits(Permission::Build) || self.uploads.0.lock().contains(&upload)
    }

    async fn claim_context(&self, digest: &str) -> Result<Option<BlobInfo>, ApiError> {
        match parse_digest(digest)? {
            digest if self.may_use_context(digest) => {
                self.work.contexts.claim(digest).await.map_err(context_error)
            }
            _ => Ok(None),
        }
    }

    /// Reads a build request. Its context must be on this node.
    pub(super) async fn build_spec(&self, request: BuildRequest) -> Result<BuildSpec, ApiError> {
        let digest = request.context.clone();
        let spec = self.checked_build(request)?;
        Ok(BuildSpec { context: self.context_named(&digest).await?, ..spec })
    }

    /// A context that this node has. It is kept until a record can name it.
    pub(in crate::service) async fn context_named(&self, digest: &str) -> Result<BuildContext, ApiError> {
        let found = self.claim_context(digest).await?;
        Ok(BuildContext {
            bytes: found.ok_or_else(|| no_context(digest))?.bytes,
            ..unsent(digest, self.core.me)?
        })
    }

    /// Reads a build request, without looking for its context.
    pub(in crate::service) fn checked_build(&self, request: BuildRequest) -> Result<BuildSpec, ApiError> {
        let invalid = |error: String| ApiError::new(ErrorCode::Invalid, error);
        let more = self.extra_options(&request)?;
        let BuildRequest { context, tags, dockerfile, args, target, no_cache, pull, .. } = request;
        let tags: Result<Vec<ImageReference>, _> =
            tags.iter().map(|tag| tag.trim().parse::<ImageReference>()).collect();
        let arg = |text: String| match text.split_once('=') {
            Some((name, value)) => Ok(BuildArg { name: name.to_owned(), value: value.to_owned() }),
            None => Err(invalid(format!("{text:?} is not an argument such as VERSION=3"))),
        };
        let spec = BuildSpec {
            context: unsent(&context, self.core.me)?,
            tags: super::requested_work::unreserved(tags.map_err(|error| invalid(error.to_string()))?)?,
            dockerfile,
            args: args.into_iter().map(arg).collect::<Result<_, _>>()?,
            target,
            no_cache,
            pull,
            more,
        };
        spec.check().map_err(|error| invalid(error.to_string()))?;
        Ok(spec)
    }
}

impl NodeApi {
    /// The options that release 0.3.0 added, with sealed secrets.
    fn extra_options(&self, request: &BuildRequest) -> Result<ExtraBuildOptions, ApiError> {
        let invalid = |error: String| ApiError::new(ErrorCode::Invalid, error);
        let authority = self.core.group.with_state(|state| state.data_key().map(|(_, key)| key.clone()));
        let secret = |given: &SecretValue| {
            let value = BASE64.decode(given.value.as_bytes()).map(Zeroizing::new);
            let value = value.map_err(|_| invalid(format!("the secret {:?} is not base64", given.id)))?;
            let authority =
                authority.as_ref().ok_or_else(|| ApiError::new(ErrorCode::Conflict, "there is no fleet yet"));
            Ok(seal_secret(authority?, &given.id, &value))
        };
        let label = |text: &String| {
            let (name, value) = text.split_once('=').unwrap_or((text, ""));
            (name.to_owned(), value.to_owned())
        };
        Ok(ExtraBuildOptions {
            platform: request.platform.clone(),
            builder: request.builder.map(|builder| match builder {
                BuilderName::Classic => Builder::Classic,
                BuilderName::BuildKit => Builder::BuildKit,
            }),
            secrets: request.secrets.iter().map(secret).collect::<Result<_, ApiError>>()?,
            network: request.network.clone(),
            hosts: request.hosts.clone(),
            labels: request.image_labels.iter().map(label).collect(),
        })
    }
}

fn no_context(digest: &str) -> ApiError {
    ApiError::new(ErrorCode::NotFound, format!("this node does not have the build context {digest}"))
        .hint("send it to this node first: `longshore build`, or POST /v1/contexts")
}
