//! Remembers the last reply to each reader of a stream. So a call that is sent again starts no
//! second process, and loses no output.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use longshore_core::Instant;
use parking_lot::Mutex;

use super::calls::Turn;

/// Longer than a caller repeats a call, and than a broken connection can hold one back.
const REMEMBERED: Duration = Duration::from_secs(60);
/// Far more than the open streams. The last reply of a closed one has one byte.
const CONVERSATIONS_MAX: usize = 4096;

type Reply = Shared<BoxFuture<'static, Bytes>>;

struct Last {
    number: u64,
    asked: Instant,
    reply: Reply,
}

#[derive(Default)]
pub(super) struct Conversations(Mutex<BTreeMap<u64, Last>>);

impl Conversations {
    /// Polls `answer` only for a new turn. `None`: a later turn has overtaken this one.
    pub(super) fn reply(&self, turn: Turn, answer: BoxFuture<'static, Bytes>) -> Option<Reply> {
        let mut all = self.0.lock();
        match all.get(&turn.conversation) {
            Some(last) if last.number == turn.number => return Some(last.reply.clone()),
            Some(last) if last.number > turn.number => return None,
            Some(_) => {}
            None => make_room(&mut all),
        }
        let reply = answer.shared();
        all.insert(
            turn.conversation,
            Last { number: turn.number, asked: Instant::now(), reply: reply.clone() },
        );
        Some(reply)
    }
}

fn make_room(all: &mut BTreeMap<u64, Last>) {
    all.retain(|_, last| last.asked.elapsed() < REMEMBERED);
    if all.len() >= CONVERSATIONS_MAX
        && let Some((&oldest, _)) = all.iter().min_by_key(|(_, last)| last.asked)
    {
        all.remove(&oldest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn turn_is_answered_once_and_the_oldest_is_forgotten() {
        let all = Conversations::default();
        let ask = |conversation, number, text: &'static str| {
            all.reply(Turn { conversation, number }, async move { text.into() }.boxed())?.now_or_never()
        };
        assert_eq!(ask(0, 0, "opened").unwrap(), "opened");
        assert_eq!(ask(0, 0, "opened twice").unwrap(), "opened");
        assert_eq!(ask(0, 1, "output").unwrap(), "output");
        assert_eq!(ask(0, 0, "opened late"), None);
        tokio::time::advance(Duration::from_secs(1)).await;
        (1..=CONVERSATIONS_MAX as u64).for_each(|other| drop(ask(other, 0, "")));
        assert_eq!(all.0.lock().keys().next(), Some(&1));
        tokio::time::advance(REMEMBERED).await;
        ask(0, 2, "");
        assert_eq!(all.0.lock().len(), 1);
    }
}
