//! A thief who has every key that the fleet ever had, and shows forged certificates to a node.

use std::sync::Arc;

use longshore_core::NodeId;
use longshore_model::control::{ControlState, RotationStep};
use longshore_node::ports::ReplicaView;
use longshore_raft::transport::pki::{Authority, Identity};

use crate::observation::Seen;
use crate::observation::rotation::{Keys, RotationEvent};
use crate::recorder::Recorder;

const STRANGER: NodeId = NodeId(9_999);

/// Tries whenever the node's rotation has changed. `control`: its replica of the control group.
pub(super) async fn watch(identity: Identity, control: Arc<dyn ReplicaView>, recorder: Arc<Recorder>) {
    let (mut seen, mut last) = (0, None);
    loop {
        control.with_control(&mut |state| {
            let (rotation, node) = (&state.rotation, identity.node());
            let now = (state.data_keys().count(), rotation.stage(), rotation.has_confirmed(node));
            if last.replace(now) != Some(now)
                && let Some(keys) = look(&identity, state)
            {
                recorder.see(Seen::Rotation(RotationEvent::Looked(keys)));
            }
        });
        seen = control.changed(seen).await;
    }
}

fn look(identity: &Identity, state: &ControlState) -> Option<Keys> {
    let (rotation, me, own) = (&state.rotation, identity.node(), identity.authority_pem().into_bytes());
    // Signatures are most of the cost of a run, so the thief takes the only key with a chance.
    let trusted = (0..).zip(state.data_keys()).find(|(_, key)| key.certificate_pem == own);
    let admits = |node| {
        let (number, key) = trusted?;
        let forged = Authority::from_pem(&key.certificate_pem, &key.key_pem).and_then(|it| it.issue(node));
        identity.accepts(&forged.expect("the fleet's keys are valid").certificate()).then_some(number)
    };
    let members = state.membership.members().map(|node| node.id);
    let has_closed = rotation.has_confirmed(me) && rotation.is_at(RotationStep::Close);
    Some(Keys {
        node: me.0,
        confirmed: if rotation.has_confirmed(me) { rotation.number } else { 0 },
        ended: rotation.stage().is_none().then_some(rotation.number),
        encrypts_with: state.data_key()?.0,
        newest: state.data_keys().count() as u32 - 1,
        present: members.filter(|node| !rotation.absent.contains(node)).map(|node| node.0).collect(),
        admits_strangers_of: admits(STRANGER),
        admits_impostor: has_closed && admits(me).is_some(),
    })
}
