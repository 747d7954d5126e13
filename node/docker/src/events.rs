//! Subscribes to the events of this node's engine and passes them to all listeners.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;

use super::{Changed, ContainerEngine};

/// Pause before subscribing again after the connection broke.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);

/// An event for the listeners.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EngineEvent {
    /// Something changed. [`Changed::Everything`] comes first, and again after each reconnect.
    Changed(Changed),
    /// The subscription broke: changes are not reported until it is back.
    BrokeOff,
}

/// Called in the order of the events. Must not block.
pub type EngineListener = Arc<dyn Fn(&EngineEvent) + Send + Sync>;

/// Passes each engine event to all listeners. Never returns.
pub async fn listen(engine: Arc<dyn ContainerEngine>, listeners: Vec<EngineListener>) {
    let notify = Arc::new(move |event: EngineEvent| listeners.iter().for_each(|listener| listener(&event)));
    loop {
        let on_changed = Arc::clone(&notify);
        let ended = engine.watch(Arc::new(move |changed| on_changed(EngineEvent::Changed(changed)))).await;
        notify(EngineEvent::BrokeOff);
        if let Err(error) = ended {
            tracing::debug!(%error, "lost the engine's event stream; reconnecting");
        }
        Runtime::sleep(RECONNECT_PAUSE).await;
    }
}
