//! What a node can do with the copies on its simulated host.

use std::fmt;
use std::time::Duration;

use longshore_node::docker::BoxFuture;
use longshore_node::ports::mirrors::*;

use super::copy::{ImageCopy, new_folder};
use super::{Bind, Lack, with};
use crate::engine::{HostEngine, connection};
use crate::event;
use crate::runtime::sleep_global;

/// What an order takes in each direction, and what work on files or processes takes.
const ORDER_TIME: Duration = Duration::from_millis(1);
const WORK_TIME: Duration = Duration::from_millis(40);
const SLOW_ANSWER: Duration = Duration::from_secs(1);
const FREE_BYTES: u64 = 1 << 40;

fn lacks(why: impl Into<String>) -> CopyError {
    CopyError::Host(why.into())
}

impl HostEngine {
    fn lack(&self) -> Option<Lack> {
        with(|mirrors| mirrors.host(self.host()).lack)
    }

    fn note_change(&self, copy: CopyId, what: fmt::Arguments<'_>) {
        event!("copy {copy} {what}");
        with(|mirrors| mirrors.last_change = Some(self.host()));
    }

    async fn ask_the_engine(&self) -> Result<(), CopyError> {
        self.call().await.map_err(|_| connection::interrupted().into())
    }

    fn provide_folder(&self, volume: ImageVolume<'_>, is_new: bool) -> Option<()> {
        with(|mirrors| {
            let folders = &mut mirrors.mounted((self.host(), volume.copy))?.folders;
            if is_new {
                folders.entry(volume.folder.to_owned()).or_insert_with(new_folder);
            }
            folders.get(volume.folder).map(drop)
        })
    }
}

impl MirrorHost for HostEngine {
    fn room(&self) -> CopyResult<'_, u64> {
        Box::pin(async {
            self.ask_the_engine().await?;
            match self.lack() {
                Some(Lack::Fuse) => Err(lacks("the kernel has no FUSE")),
                Some(Lack::Room) => Ok(0),
                Some(Lack::Links | Lack::Speed | Lack::AnswerToASeal) | None => Ok(FREE_BYTES),
            }
        })
    }

    fn create(&self, copy: CopyId, record: Record, size: u64) -> CopyResult<'_, ()> {
        Box::pin(async move {
            let key = (self.host(), copy);
            if !with(|mirrors| mirrors.copies.contains_key(&key)) {
                if self.lack() == Some(Lack::Room) {
                    return Err(lacks("the disk has no room for the image"));
                }
                self.note_change(copy, format_args!("is created with {record:?}"));
                with(|mirrors| mirrors.copies.insert(key, ImageCopy::new(copy, record, size)));
            }
            sleep_global(WORK_TIME).await;
            Ok(())
        })
    }

    fn is_served(&self, copy: CopyId) -> CopyResult<'_, bool> {
        Box::pin(async move { Ok(with(|mirrors| mirrors.keeper((self.host(), copy)).is_some())) })
    }

    fn start(&self, copy: CopyId) -> CopyResult<'_, ()> {
        Box::pin(async move {
            self.room().await?;
            with(|mirrors| {
                mirrors.last_keeper += 1;
                let unix_ms = mirrors.unix_ms(self.host());
                let files = mirrors.copies.get_mut(&(self.host(), copy)).filter(|files| !files.is_deleted);
                let files = files.ok_or_else(|| CopyError::Lost("the image was deleted".to_owned()))?;
                if files.keeper.is_none() {
                    event!("copy {copy} gets keeper {}", mirrors.last_keeper);
                    files.start(mirrors.last_keeper, unix_ms);
                }
                Ok::<_, CopyError>(())
            })?;
            sleep_global(WORK_TIME).await;
            Ok(())
        })
    }

    fn order(&self, copy: CopyId, order: Order) -> CopyResult<'_, Answer> {
        Box::pin(async move {
            sleep_global(ORDER_TIME).await;
            let has_room = self.lack() != Some(Lack::Room);
            let answer = with(|mirrors| mirrors.copies.get_mut(&(self.host(), copy))?.obey(order, has_room));
            if order != Order::Look {
                let refusal = answer.as_ref().map(|answer| &answer.refusal);
                self.note_change(copy, format_args!("gets {order:?}: {refusal:?}"));
            }
            sleep_global(if self.lack() == Some(Lack::Speed) { SLOW_ANSWER } else { ORDER_TIME }).await;
            let is_lost = matches!(order, Order::Seal { .. }) && self.lack() == Some(Lack::AnswerToASeal);
            answer.filter(|_| !is_lost).ok_or(CopyError::Silent)
        })
    }

    fn remove(&self, copy: CopyId) -> CopyResult<'_, ()> {
        Box::pin(async move {
            while MirrorHost::order(self, copy, Order::Stop).await.is_ok() {
                sleep_global(WORK_TIME).await;
            }
            with(|mirrors| mirrors.remove((self.host(), copy)));
            sleep_global(WORK_TIME).await;
            Ok(())
        })
    }

    fn attach<'a>(&'a self, volume: ImageVolume<'a>, is_new: bool) -> CopyResult<'a, ()> {
        Box::pin(async move {
            let ImageVolume { name, copy, folder, .. } = volume;
            self.provide_folder(volume, is_new).ok_or_else(|| lacks(format!("{folder} does not exist")))?;
            self.ask_the_engine().await?;

            let bind = Bind { copy, folder: folder.to_owned(), is_pruned: false };
            if !self.has(name) {
                self.note_change(copy, format_args!("has the volume {name}"));
                with(|mirrors| mirrors.host(self.host()).binds.insert(name.to_owned(), bind.clone()));
            }
            if self.bind(name) != Some(bind) {
                return Err(lacks(format!("the volume {name} is not the one in the mirrored image")));
            }
            Ok(())
        })
    }

    fn remove_stand_in<'a>(&'a self, volume: &'a str) -> CopyResult<'a, bool> {
        Box::pin(async move {
            self.ask_the_engine().await?;
            let is_stand_in = self.has(volume) && !self.is_in_an_image(volume);
            if is_stand_in {
                self.remove_unless_named(volume);
            }
            Ok(is_stand_in)
        })
    }

    fn open<'a>(
        &'a self,
        volume: ImageVolume<'a>,
    ) -> CopyResult<'a, std::sync::Arc<dyn longshore_volumes::VolumeFiles>> {
        Box::pin(std::future::ready(self.open_files(volume.name).map_err(lacks)))
    }

    fn open_in_the_view<'a>(
        &'a self,
        volume: ImageVolume<'a>,
    ) -> CopyResult<'a, std::sync::Arc<dyn longshore_volumes::VolumeFiles>> {
        Box::pin(async move {
            sleep_global(WORK_TIME).await;
            let files = with(|mirrors| {
                mirrors
                    .mounted((self.host(), volume.copy))?
                    .view
                    .as_ref()?
                    .folders
                    .get(volume.folder)
                    .cloned()
            });
            Ok(std::sync::Arc::new(files.ok_or_else(|| lacks("the view lacks the folder"))?) as _)
        })
    }

    fn sync(&self, copy: CopyId) -> CopyResult<'_, ()> {
        Box::pin(async move {
            let key = (self.host(), copy);
            loop {
                sleep_global(WORK_TIME).await;
                if with(|mirrors| mirrors.sync(key)) {
                    return Ok(());
                }
                if with(|mirrors| mirrors.mounted(key).is_none()) {
                    return Err(lacks("the image is not mounted"));
                }
            }
        })
    }

    fn is_shutting_down(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { with(|mirrors| mirrors.host(self.host()).is_shutting_down) })
    }
}
