//! Sends one message to one receiver, over HTTP or by mail.

use std::time::Duration;

use longshore_core::Runtime;
use longshore_model::control::{Notification, Receiver};
use zeroize::Zeroizing;

use super::formats::{self, Outgoing};
use super::refusals::{self, Undelivered};
use crate::core::Core;
use crate::core::credentials::{RECEIVER_URL, open_project_secret};
use crate::ports::Webhooks;

const TIMEOUT: Duration = Duration::from_secs(8);
/// SMTP needs many round trips, and some servers pause before their greeting.
const MAIL_TIMEOUT: Duration = Duration::from_secs(30);

/// Makes one attempt. The error never has the receiver's URL.
pub(in crate::service) async fn call_receiver(
    core: &Core,
    webhooks: &dyn Webhooks,
    receiver: &Receiver,
    message: &Notification,
) -> Result<(), Undelivered> {
    let url = core.group.with_state(|state| open_project_secret(state, RECEIVER_URL, &receiver.sealed));
    let url = url.ok_or("another fleet has encrypted its URL".to_owned())?;
    let url = Zeroizing::new(String::from_utf8_lossy(&url).into_owned());

    let late = |limit: Duration| format!("no reply within {} s", limit.as_secs());
    match formats::outgoing(receiver.kind, url.clone(), &core.fleet.to_string(), message)? {
        Outgoing::Web(request) => {
            let replied = Runtime::timeout(TIMEOUT, webhooks.call(request)).await;
            refusals::of_reply(&replied.map_err(|_| late(TIMEOUT))??, &url)
        }
        Outgoing::Mail(mail) => {
            let sent = Runtime::timeout(MAIL_TIMEOUT, webhooks.mail(*mail)).await;
            sent.map_err(|_| late(MAIL_TIMEOUT))?.map_err(|error| refusals::of_mail(&error, &url))
        }
    }
}
