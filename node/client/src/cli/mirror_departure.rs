//! What `node rm` and `leave` say about mirrors before they ask.

use longshore_api::client::Client;
use longshore_api::types::{MirrorState, MirrorView, NodeState, NodeView};

use super::output::one_line;

/// One line for each mirrored project that has a copy on the node. The check must not keep a node
/// from going, so errors count as no mirrors.
pub(super) async fn notes(client: &Client, node: &str) -> String {
    let mirrors = client.list_mirrors().await.unwrap_or_default();
    if mirrors.is_empty() {
        return String::new();
    }
    let (Ok(node), Ok(all)) = (client.inspect_node(node).await, client.list_nodes().await) else {
        return String::new();
    };
    let has_third_host = all.nodes.iter().filter(|node| node.state != NodeState::Left).count() > 2;

    let mut lines = Vec::new();
    for view in &mirrors {
        lines.extend(fate(view, &node, has_third_host));
        // A group without a quorum would make each project wait.
        let generations = if all.stale {
            Vec::new()
        } else {
            client.list_generations(&view.session).await.unwrap_or_default()
        };
        for old in generations.iter().filter(|it| !it.present && it.node.as_ref() == Some(&node.name)) {
            lines.push(format!(
                "note: {} can no longer return to generation {}, which is on {}",
                view.session, old.number, node.name
            ));
        }
    }
    lines.iter().map(|line| one_line(line) + "\n").collect()
}

fn fate(view: &MirrorView, node: &NodeView, has_third_host: bool) -> Option<String> {
    let name = &view.session;
    let host = &node.name;
    if view.mirror.as_ref() == Some(host) {
        return Some(match view.state {
            MirrorState::HomeSilent | MirrorState::HomeInDoubt => format!(
                "warning: the mirror on {host} may be the only good copy of {name}; see `longshore project mirror \
                 {name}`"
            ),
            _ if has_third_host => {
                format!(
                    "note: {name} loses its mirror on {host}, and has none until another host has caught up"
                )
            }
            _ => {
                format!("warning: {name} loses its mirror on {host}, and the fleet has no other host for one")
            }
        });
    }
    if view.home.as_ref() != Some(host) {
        return None;
    }

    Some(match &view.mirror {
        Some(mirror) if view.state == MirrorState::Mirrored => format!(
            "note: {name} runs on {host}; `longshore project move {name}` takes it to its mirror on {mirror} without \
             a loss"
        ),
        Some(mirror) if view.whole_until_ms.is_some() => format!(
            "note: {name} is on {host}, and its mirror on {mirror} can take over: `longshore project failover {name} \
             --confirmed-off`"
        ),
        _ => format!("warning: {name} is on {host}, and has no mirror that could take over"),
    })
}
