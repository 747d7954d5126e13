//! Tracks which images this node's engine has, since placement prefers nodes that have the image.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use tokio_util::sync::CancellationToken;

use super::image_name::{IMAGES_MAX, ImageNameHash};
use super::loads::Loads;
use crate::host::inventory::Inventory;

/// Shortest interval between updates, since images change in bursts.
const UPDATE_INTERVAL: Duration = Duration::from_secs(2);
/// Pause after the engine did not answer.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Hashes the engine's image names. The result is sorted.
fn hash_names(names: &BTreeSet<String>) -> Vec<ImageNameHash> {
    let names = names.iter().filter_map(|name| name.parse().ok()).map(|image| ImageNameHash::of(&image));
    let mut names: Vec<ImageNameHash> = names.collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// Updates this node's list of images from the inventory after image events, or from the engine if
/// there is no inventory. If neither answers, the last list stays, since an engine that is down
/// keeps its images. One per node with an engine.
pub(crate) struct ImageWatch {
    pub(crate) inventory: Arc<Inventory>,
    pub(crate) loads: Arc<Loads>,
    pub(crate) stop: CancellationToken,
}

impl ImageWatch {
    pub(crate) async fn run(self) {
        let mut must_retry = false;
        loop {
            let due = async {
                if !must_retry {
                    self.loads.images_changed().await;
                }
            };
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                () = due => {}
            }
            let names = tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                names = self.inventory.image_names(IMAGES_MAX) => names,
            };
            must_retry = names.is_none();
            if let Some(names) = names {
                self.loads.set_own_images(hash_names(&names));
            }
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                () = Runtime::sleep(if must_retry { RETRY_PAUSE } else { UPDATE_INTERVAL }) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use longshore_core::{NodeId, Runtime};
    use longshore_storage::tables::TablesError;

    use super::*;
    use crate::docker::{Changed, ContainerEngine as _, EngineEvent, FakeEngine};
    use crate::ports::OpenTables;

    /// Starts the task.
    fn start(inventory: &Arc<Inventory>, loads: &Arc<Loads>) {
        let (inventory, loads) = (Arc::clone(inventory), Arc::clone(loads));
        drop(Runtime::spawn(ImageWatch { inventory, loads, stop: CancellationToken::new() }.run()));
    }

    #[tokio::test(start_paused = true)]
    async fn images_come_from_the_engine_without_an_inventory() {
        let fake = FakeEngine::new("fake");
        let pull = async |name: &str| {
            let image = name.parse().unwrap();
            fake.publish(&image, vec![1]);
            fake.pull(&image, Arc::new(|_| {})).await.unwrap();
        };
        pull("localhost:5000/app:1").await;
        let open: OpenTables = Arc::new(|| {
            let source = std::io::Error::other("a full disk");
            Err(TablesError::Io { context: "cannot make tables".into(), source })
        });
        let inventory = Inventory::new(Arc::new(fake.clone()), open, Arc::default());
        let loads = Loads::new(NodeId(1), true);
        let changed = |sends_event: bool| {
            if sends_event {
                loads.hear(&EngineEvent::Changed(Changed::Everything));
            }
            Runtime::sleep(Duration::from_secs(30))
        };
        start(&inventory, &loads);
        changed(true).await;
        assert_eq!(loads.own_images().len(), 1);
        pull("localhost:5000/other:1").await;
        changed(true).await;
        assert_eq!(loads.own_images().len(), 2);
        fake.crash();
        changed(true).await;
        assert_eq!(loads.own_images().len(), 2, "the list stays while the engine is down");
        fake.restart();
        fake.forget_all();
        changed(false).await;
        assert_eq!(loads.own_images().len(), 0, "the engine is queried again until it answers");
    }

    #[test]
    fn equivalent_image_names_have_the_same_hash() {
        let name = |text: &str| ImageNameHash::of(&text.parse().unwrap());
        assert_eq!(hash_names(&BTreeSet::new()), []);
        // Two spellings of one image, and a name that is invalid.
        let names = ["nginx:1.27", "docker.io/library/nginx:1.27", "localhost:5000/app:3", "<none>:<none>"];
        let here = hash_names(&names.map(str::to_owned).into());
        assert!(here.is_sorted() && here.len() == 2);
        for known in &names[..3] {
            assert!(here.contains(&name(known)), "{known}");
        }
        assert!(!here.contains(&name("nginx")) && !here.contains(&name("nginx:1.28")));
        let hash = ImageNameHash::hash_of(&here);
        assert!(hash != ImageNameHash::hash_of(&here[1..]) && hash == ImageNameHash::hash_of(&here.clone()));
    }
}
