//! Changes of keys: through the log of their group, or without a quorum if the namespace says so.

use longshore_core::ring::slot::slot_of;
use longshore_core::{GroupId, Instant, Runtime};
use longshore_model::keys::limits::BATCH_KEYS_MAX;
use longshore_model::keys::{KeyCommand, KeyError, KeyReply};
use longshore_redis::reply::Reply;

use super::combiner::BYTES_MAX;
use super::failure::{failure, is_unavailable, timed_out};
use super::plan::{Action, KeyTask, Shown, Update, refusal};
use super::runner::{GroupRun, Runner};
use super::scope::Scope;
use crate::fleet::ring::PartitionRouterError;

impl Runner {
    /// For a client of the API. Its change shares a command with those of other clients.
    pub(crate) async fn change_key(&self, command: KeyCommand) -> Result<KeyReply, PartitionRouterError> {
        let (group, bytes) = (self.router.group_of(command.key())?, size(&command));
        let deadline = self.router.usual_deadline();
        let (_, mut replies) = self.combiner.change(group, vec![command], bytes, deadline).await?;
        Ok(replies.pop().ok_or(PartitionRouterError::Nonsense { group })??)
    }

    /// Runs the changes at the front of `run`, as many as fit into one command.
    pub(super) async fn change(&self, scope: &Scope, group: GroupId, run: &mut GroupRun, deadline: Instant) {
        let (mut commands, mut places, mut bytes) = (Vec::new(), Vec::new(), 0);
        while let Some((at, KeyTask { action: Action::Change(command, shown), .. })) =
            run.tasks.pop_front_if(|(_, task)| {
                let Action::Change(command, _) = &task.action else { return false };
                commands.is_empty() || (commands.len() < BATCH_KEYS_MAX && bytes + size(command) <= BYTES_MAX)
            })
        {
            bytes += size(&command);
            commands.push(command);
            places.push((at, shown));
        }
        scope.usage.wrote(commands.iter().map(KeyCommand::key));
        let spare = scope.rules.options.accepts_alone.then(|| commands.clone());
        let changed = async {
            if spare.is_some() && !self.router.may_have_quorum(group) {
                return Err(self.router.explain(group, timed_out(group)));
            }
            self.local_writes.until_merged(group, deadline).await?;
            self.combiner.change(group, commands, bytes, deadline).await
        };
        match (changed.await, spare) {
            (Ok((index, replies)), _) => {
                scope.changed(group, index);
                places
                    .into_iter()
                    .zip(replies)
                    .for_each(|((at, shown), reply)| run.reply(at, shown.show(reply)));
            }
            (Err(error), Some(commands)) if is_unavailable(&error) => {
                let replies = self.change_alone(scope, group, commands, &places, &error).await;
                places.into_iter().zip(replies).for_each(|((at, _), reply)| run.reply(at, reply));
            }
            (Err(error), _) => places.into_iter().for_each(|(at, _)| run.reply(at, failure(&error))),
        }
    }

    /// Lets this node's replica accept changes by itself. `why`: the error for the others.
    async fn change_alone(
        &self,
        scope: &Scope,
        group: GroupId,
        commands: Vec<KeyCommand>,
        places: &[(usize, Shown)],
        why: &PartitionRouterError,
    ) -> Vec<Reply> {
        let seen = scope.floors.of(group).index();
        match self.local_writes.accept(group, scope.rules, seen, commands).await {
            Ok(replies) => {
                scope.written.lock().insert(group, None);
                let show = |(reply, (_, shown)): (Option<_>, &(usize, Shown))| {
                    reply.map_or_else(|| failure(why), |reply| shown.show(reply))
                };
                replies.into_iter().zip(places).map(show).collect()
            }
            Err(error) => vec![error; places.len()],
        }
    }

    /// Runs the update at the front of `run`.
    pub(super) async fn update(&self, scope: &Scope, group: GroupId, run: &mut GroupRun, deadline: Instant) {
        let Some((at, KeyTask { key, action: Action::Update(update) })) = run.tasks.pop_front() else {
            return;
        };
        scope.usage.wrote([&key[..]].into_iter());
        let updated = self.read_and_change(scope, group, &key, &update, deadline).await;
        run.reply(at, updated.unwrap_or_else(|error| failure(&error)));
    }

    /// Changes a key if it is still as it was read, and otherwise begins again.
    async fn read_and_change(
        &self,
        scope: &Scope,
        group: GroupId,
        key: &[u8],
        update: &Update,
        deadline: Instant,
    ) -> Result<Reply, PartitionRouterError> {
        let late = |_| self.router.explain(group, timed_out(group));
        let lock = &self.updates[usize::from(slot_of(key).get()) % self.updates.len()];
        let _turn = Runtime::timeout_at(deadline, lock.lock()).await.map_err(late)?;
        self.local_writes.until_merged(group, deadline).await?;
        loop {
            let found = self.router.get(scope.namespace.to_string(), key.to_vec());
            let found = Runtime::timeout_at(deadline, found).await.map_err(late)??;
            let (command, reply) = update.step(&scope.namespace, key, found);
            let Some(command) = command else {
                scope.floors.of(group).read_elsewhere();
                return Ok(reply);
            };
            let (index, mut replies) = self.router.change_all(vec![command], Some(deadline)).await?;
            match replies.pop().ok_or(PartitionRouterError::Nonsense { group })? {
                Err(KeyError::ConditionFailed { .. } | KeyError::NotFound) if Instant::now() < deadline => {}
                Err(KeyError::ConditionFailed { .. } | KeyError::NotFound) => {
                    return Ok(Reply::error("the key keeps changing: nothing was done, try again"));
                }
                Err(error) => return Ok(refusal(&error)),
                Ok(_) => {
                    scope.changed(group, index);
                    return Ok(reply);
                }
            }
        }
    }
}

fn size(command: &KeyCommand) -> usize {
    let value = if let KeyCommand::Set { value, .. } = command { value.len() } else { 0 };
    command.key().len() + command.namespace().len() + value
}
