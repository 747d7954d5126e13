//! The kinds of items in an inventory: how to query the engine for them, and where to store them.

use bincode::{Decode, Encode};
use longshore_storage::tables::Table;

use super::Inventory;
use super::inventory_table::InventoryTable;
use crate::docker::{BoxFuture, Container, ContainerEngine, EngineError, ListedImage, ListedVolume};

/// A kind of item.
pub(crate) trait Item: Encode + Decode<()> + Send + Sync + 'static {
    /// The plural noun for messages.
    const WHAT: &'static str;
    /// Table of the rows, by id.
    const ROWS: Table;
    /// Index from names to ids; `None` if the id is the name.
    const NAMES: Option<Table>;
    /// Whether the engine sorts its listing by name instead of id.
    const LISTED_BY_NAME: bool;

    fn id(&self) -> &str;
    /// Empty if the id is the name.
    fn names(&self) -> Vec<&str>;
    /// False for an item that the engine may omit from its listing, although a lookup finds it.
    fn is_listed(&self) -> bool {
        true
    }

    /// Lists all items of the engine.
    fn list(engine: &dyn ContainerEngine) -> BoxFuture<'_, Result<Vec<Self>, EngineError>>
    where
        Self: Sized;
    /// Finds an item by id or name.
    fn find<'a>(
        engine: &'a dyn ContainerEngine,
        key: &str,
    ) -> BoxFuture<'a, Result<Option<Self>, EngineError>>
    where
        Self: Sized;
    /// The table of this kind in an inventory.
    fn table_of(inventory: &Inventory) -> &InventoryTable<Self>
    where
        Self: Sized;
}

impl Item for Container {
    const WHAT: &'static str = "containers";
    const ROWS: Table = Table::new("containers");
    const NAMES: Option<Table> = Some(Table::new("container_names"));
    const LISTED_BY_NAME: bool = true;

    fn id(&self) -> &str {
        &self.id
    }

    fn names(&self) -> Vec<&str> {
        vec![&self.name]
    }

    fn list(engine: &dyn ContainerEngine) -> BoxFuture<'_, Result<Vec<Self>, EngineError>> {
        engine.list_containers()
    }

    fn find<'a>(
        engine: &'a dyn ContainerEngine,
        key: &str,
    ) -> BoxFuture<'a, Result<Option<Self>, EngineError>> {
        engine.inspect_container(key)
    }

    fn table_of(inventory: &Inventory) -> &InventoryTable<Self> {
        &inventory.containers
    }
}

impl Item for ListedImage {
    const WHAT: &'static str = "images";
    const ROWS: Table = Table::new("images");
    const NAMES: Option<Table> = Some(Table::new("image_names"));
    const LISTED_BY_NAME: bool = false;

    fn id(&self) -> &str {
        &self.id
    }

    /// Names with a digest only if there are no tags, so that each image counts once.
    fn names(&self) -> Vec<&str> {
        let is_tag = |name: &&str| !name.contains('@');
        let all = || self.tags.iter().map(String::as_str);
        if all().any(|name| is_tag(&name)) { all().filter(is_tag).collect() } else { all().collect() }
    }

    /// An image without a name may be an intermediate one.
    fn is_listed(&self) -> bool {
        !self.tags.is_empty()
    }

    fn list(engine: &dyn ContainerEngine) -> BoxFuture<'_, Result<Vec<Self>, EngineError>> {
        engine.list_images()
    }

    fn find<'a>(
        engine: &'a dyn ContainerEngine,
        key: &str,
    ) -> BoxFuture<'a, Result<Option<Self>, EngineError>> {
        engine.find_image(key)
    }

    fn table_of(inventory: &Inventory) -> &InventoryTable<Self> {
        &inventory.images
    }
}

impl Item for ListedVolume {
    const WHAT: &'static str = "volumes";
    const ROWS: Table = Table::new("volumes");
    const NAMES: Option<Table> = None;
    const LISTED_BY_NAME: bool = false;

    fn id(&self) -> &str {
        &self.name
    }

    fn names(&self) -> Vec<&str> {
        Vec::new()
    }

    fn list(engine: &dyn ContainerEngine) -> BoxFuture<'_, Result<Vec<Self>, EngineError>> {
        engine.list_volumes()
    }

    fn find<'a>(
        engine: &'a dyn ContainerEngine,
        key: &str,
    ) -> BoxFuture<'a, Result<Option<Self>, EngineError>> {
        engine.find_volume(key)
    }

    fn table_of(inventory: &Inventory) -> &InventoryTable<Self> {
        &inventory.volumes
    }
}
