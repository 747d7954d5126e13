//! Finds out which hosts have the images and the files of each service.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::FutureExt;
use longshore_core::NodeId;
use longshore_model::layers::{ImageKey, ImageOrigin};
use longshore_model::operations::{BuildContext, Kept};
use longshore_what_if::{Application, Source, Supply, service_of};

use super::survey::answers;
use crate::containers::builds::has_context;
use crate::service::NodeApi;

/// By the digest of an archive.
type Holders = BTreeMap<[u8; 32], BTreeSet<NodeId>>;

/// The hosts that run it, or have prepared for that.
fn prepared(it: &Application, run: &Kept) -> BTreeSet<NodeId> {
    let standby = it.copy.project().and_then(|it| it.standby).filter(|it| it.is_ready).map(|it| it.node);
    let point = it.copy.session().and_then(|it| it.newest()).filter(|_| !run.volumes().is_empty());
    let running = run.wanted().filter(|(at, _)| run.is_up(*at)).map(|(_, copy)| copy.node);
    running.chain(standby).chain(point.into_iter().flat_map(|it| it.complete())).collect()
}

impl NodeApi {
    /// For each application.
    pub(super) async fn supplies_of(&self, all: &[Application]) -> Vec<Vec<Supply>> {
        let mut likely: BTreeMap<_, &BuildContext> = BTreeMap::new();
        for (it, run) in all.iter().flat_map(|it| it.copy.runs().map(move |run| (it, run))) {
            for archive in run.service().into_iter().flat_map(|setup| setup.archives()) {
                likely.extend(
                    prepared(it, run)
                        .into_iter()
                        .chain([archive.holder])
                        .map(|node| ((archive.digest, node), archive)),
                );
            }
        }
        let own = &BTreeSet::from_iter(self.work.contexts.list().into_iter().map(|it| it.digest.0));
        let (mut asked, mut holders) = (Vec::new(), Holders::new());
        for ((digest, node), archive) in
            likely.into_iter().filter(|((_, node), _)| self.work.points.responds(*node))
        {
            let has = async move {
                if node == self.core.me {
                    own.contains(&digest)
                } else {
                    has_context(&self.work.transport, node, archive).await
                }
            };
            asked.push(has.map(move |has| has.then_some((digest, node))).boxed());
        }
        answers(asked)
            .await
            .into_iter()
            .for_each(|(digest, node)| _ = holders.entry(digest).or_default().insert(node));
        all.iter()
            .map(|it| it.copy.runs().flat_map(|run| self.supplies_of_run(it, run, &holders)).collect())
            .collect()
    }

    fn supplies_of_run(&self, it: &Application, run: &Kept, archives: &Holders) -> Vec<Supply> {
        let (service, ready) = (service_of(run), prepared(it, run));
        let supply = |what, bytes, holders, source| Supply {
            service: service.clone(),
            what,
            bytes,
            holders,
            ready: ready.clone(),
            source,
        };
        let holders_of = |archive: &BuildContext| archives.get(&archive.digest).cloned().unwrap_or_default();
        let contexts =
            Vec::from_iter(run.service().into_iter().flat_map(|it| it.builds()).map(|it| &it.context));
        // A recovery point has the files of the services with data.
        let files =
            run.service().filter(|_| run.volumes().is_empty()).into_iter().flat_map(|it| it.archives());
        let files = files
            .filter(|it| !contexts.contains(it))
            .map(|it| supply(format!("the files of {service}"), it.bytes, holders_of(it), Source::User));
        let images = run.spec.container.stored_images().into_iter().map(|(image, origin)| {
            let what = format!("the image of {service}");
            if let Some(why) = self.core.blocks(&image).filter(|_| image == run.spec.container.image) {
                return supply(format!("{what}, which is {why}"), 0, BTreeSet::new(), Source::User);
            }
            let record = self.core.group.with_state(|state| {
                state
                    .images
                    .get(&ImageKey::of(&image))
                    .or_else(|| state.images.get(state.images.last_of(&image)?))
                    .cloned()
            });
            let contents = || record.iter().flat_map(|it| it.contents()).map(|(_, content)| content);
            let source = match record.as_ref().map(|it| &it.source.origin).or(origin.as_ref()) {
                None | Some(ImageOrigin::Pulled) => Source::Registry,
                Some(ImageOrigin::Built) => {
                    Source::Build(contexts.last().map(|it| holders_of(it)).unwrap_or_default())
                }
                Some(ImageOrigin::Pushed(_) | ImageOrigin::Found) => Source::User,
            };
            supply(
                what,
                contents().map(|it| it.bytes).max().unwrap_or(0),
                contents().flat_map(|it| it.copies()).collect(),
                source,
            )
        });
        files.chain(images).collect()
    }
}
