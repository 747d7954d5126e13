//! The parts of a node that answer the calls of other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use longshore_core::Runtime;
use longshore_raft::transport::Replier;
use parking_lot::RwLock;

use super::{Kind, Message};

const STARTING: &str = "the node is starting";

/// The encoded reply, or why the node refuses.
pub(crate) type Answer = BoxFuture<'static, Result<Bytes, String>>;

/// Answers one kind of call.
pub(crate) trait Responder: Send + Sync + 'static {
    type Call: Message;
    /// The name of its tasks.
    const TASK: &'static str;

    fn answer(self: Arc<Self>, call: Self::Call) -> Answer;
}

type Begin = Box<dyn Fn(&[u8]) -> Result<Answer, String> + Send + Sync>;

/// One per node. It keeps no responder alive.
#[derive(Default)]
pub(crate) struct Responders(RwLock<BTreeMap<Kind, (&'static str, Begin)>>);

impl Responders {
    /// Until then, calls of its kind are refused.
    pub(crate) fn open<R: Responder>(&self, responder: &Arc<R>) {
        let responder = Arc::downgrade(responder);
        let begin = move |body: &[u8]| Ok(responder.upgrade().ok_or(STARTING)?.answer(super::decode(body)?));
        self.0.write().insert(R::Call::KIND, (R::TASK, Box::new(begin)));
    }

    /// Returns at once. The transport limits the requests in progress.
    pub(crate) fn receive(&self, kind: Kind, body: &[u8], replier: Replier) {
        match self.begin(kind, body) {
            Ok((task, answer)) => Runtime::run_task(task, async move {
                match answer.await {
                    Ok(reply) => replier.reply(reply),
                    Err(why) => replier.refuse(why),
                }
            }),
            Err(why) => replier.refuse(why),
        }
    }

    fn begin(&self, kind: Kind, body: &[u8]) -> Result<(&'static str, Answer), String> {
        let all = self.0.read();
        let (task, begin) = all.get(&kind).ok_or(STARTING)?;
        Ok((task, begin(body)?))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::wire::{encode, encode_reply};

    #[derive(bincode::Encode, bincode::Decode)]
    struct Add(u8);

    impl Message for Add {
        const KIND: Kind = Kind::Scaling;
    }

    impl Responder for Add {
        type Call = Self;
        const TASK: &'static str = "add";

        fn answer(self: Arc<Self>, call: Self) -> Answer {
            Box::pin(async move { Ok(encode_reply(&(self.0 + call.0))) })
        }
    }

    #[test]
    fn valid_calls_are_answered_while_their_responder_lives() {
        let (responders, adder, call) = (Responders::default(), Arc::new(Add(2)), encode(&Add(3)));
        let ask = |kind, body: &[u8]| responders.begin(kind, body)?.1.now_or_never().unwrap();
        assert_eq!(ask(Kind::Scaling, &call), Err(STARTING.to_owned()));
        responders.open(&adder);
        assert_eq!(ask(Kind::Scaling, &call), Ok(encode_reply(&5_u8)));
        assert!(ask(Kind::Scaling, &call[..1]).is_err());
        assert_eq!(ask(Kind::Cache, &call), Err(STARTING.to_owned()));
        drop(adder);
        assert_eq!(ask(Kind::Scaling, &call), Err(STARTING.to_owned()));
    }
}
