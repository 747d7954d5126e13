//! The images that a build reads, as its engine reports them, and the check of each.
//!
//! The engine's reports count, not the Dockerfile: only the engine knows what its arguments and
//! the triggers of its base images come to.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use futures_util::future::{FutureExt, try_join};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::{BoxFuture, EngineError};

type Check = dyn Fn(String) -> BoxFuture<'static, Result<(), EngineError>> + Send + Sync;

/// Decides whether a build may read the image that has a name or an id.
#[derive(Clone)]
pub struct ReadCheck(Arc<Check>);

impl ReadCheck {
    pub fn new<F>(check: impl Fn(String) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<(), EngineError>> + Send + 'static,
    {
        Self(Arc::new(move |image| Box::pin(check(image))))
    }
}

impl fmt::Debug for ReadCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReadCheck")
    }
}

/// Takes the images that an engine reports. The default ignores them.
#[derive(Debug, Clone, Default)]
pub(super) struct Reads(Option<UnboundedSender<String>>);

impl Reads {
    pub(super) fn report(&self, image: &str) {
        if let Some(sender) = &self.0 {
            // The receiver is gone once a check has refused the build.
            let _ = sender.send(image.to_owned());
        }
    }
}

/// Runs a build, and drops it at the first refusal. Its own result waits for all checks, since an
/// error quotes what its steps have printed.
pub(super) async fn checked<T, F: Future<Output = Result<T, EngineError>>>(
    check: Option<&ReadCheck>,
    build: impl FnOnce(Reads) -> F,
) -> Result<T, EngineError> {
    let (sender, mut reported) = unbounded_channel::<String>();
    let reads = Reads(check.and(Some(sender)));
    let checking = async {
        let Some(ReadCheck(check)) = check else { return Ok(()) };
        let mut seen = BTreeSet::new();
        while let Some(image) = reported.recv().await {
            if seen.insert(image.clone()) {
                check(image).await?;
            }
        }
        Ok(())
    };
    let (built, ()) = try_join(Box::pin(build(reads)).map(Ok::<_, EngineError>), checking).await?;
    built
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn refusal_replaces_an_error_that_came_first() {
        let refused = || EngineError::Confined { reason: "foreign".to_owned() };
        let check = ReadCheck::new(move |_| async move { Err(refused()) });
        let build = async |reads: Reads| {
            reads.report("other");
            Err::<(), _>(EngineError::BuildFailed { detail: "what it has read".to_owned() })
        };

        let error = checked(Some(&check), build).await.unwrap_err();

        assert_eq!(error.to_string(), refused().to_string());
    }
}
