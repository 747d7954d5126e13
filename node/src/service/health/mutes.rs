//! Mutes problems that operators know about.

use std::collections::BTreeSet;

use longshore_api::config::keys::nearest;
use longshore_api::service::{MuteService, StatusService};
use longshore_api::types::*;
use longshore_core::{FormatLevel, NodeId, Runtime};
use longshore_macros::service;
use longshore_model::access::Permission;
use longshore_model::control::{Command, Mute, MuteCommand, Muted};

use super::problems::{Code, Problem};
use crate::service::NodeApi;
use crate::service::views::name_of;

#[service]
impl MuteService for NodeApi {
    async fn mute_problem(&self, request: MuteRequest) -> Result<FleetHealth, ApiError> {
        let MuteRequest { code, nodes, for_ms } = request;
        let code = parse_code(&code)?;
        let nodes = match nodes.as_slice() {
            [] => nodes_with(code, &self.problems().await)?,
            _ if code.is_of_fleet() => return Err(of_fleet(code)),
            named => self.named_nodes(named).await?,
        };
        self.permit_mutes(&nodes).await?;
        let (by, unix_ms) = (self.caller.actor.clone(), Runtime::unix_time_ms());
        self.change_mutes(MuteCommand::Mute { code: code.name().into(), nodes, for_ms, unix_ms, by }).await
    }

    async fn unmute_problem(&self, code: String, nodes: Vec<String>) -> Result<FleetHealth, ApiError> {
        // It may be the code of another release.
        let code = normal(&code);
        let nodes = self.named_nodes(&nodes).await?;
        let concerned = match nodes.is_empty() {
            true => self.muted_nodes(&code),
            false => nodes.clone(),
        };
        self.permit_mutes(&concerned).await?;
        self.change_mutes(MuteCommand::Unmute { code, nodes }).await
    }
}

impl NodeApi {
    async fn named_nodes(&self, names: &[String]) -> Result<BTreeSet<NodeId>, ApiError> {
        self.linearize().await?;
        names.iter().map(|name| self.resolve(name)).collect()
    }

    /// The nodes with a muted problem of this code. None if the whole fleet has one.
    fn muted_nodes(&self, code: &str) -> BTreeSet<NodeId> {
        let now = self.core.group.log_time();
        self.core.group.with_state(|state| {
            let muted = state.mutes.active(now).filter(|(muted, _)| muted.code == code);
            muted.map(|(muted, _)| muted.node).collect::<Option<_>>().unwrap_or_default()
        })
    }

    /// Checks that the client may change each of these nodes; without any, all nodes.
    async fn permit_mutes(&self, nodes: &BTreeSet<NodeId>) -> Result<(), ApiError> {
        let all =
            || self.core.group.with_state(|state| state.membership.members().map(|node| node.id).collect());
        let nodes = if nodes.is_empty() { all() } else { nodes.clone() };
        self.permit_nodes(Permission::Nodes, None, nodes).await
    }

    async fn change_mutes(&self, command: MuteCommand) -> Result<FleetHealth, ApiError> {
        self.require_format(FormatLevel::V0_6).await?;
        self.propose(Command::Mute(Box::new(command))).await?;
        self.until_shown().await?;
        self.fleet_health().await
    }

    /// All mutes that have not ended, also of problems that nothing has.
    pub(in crate::service) fn mutes(&self) -> Vec<MuteView> {
        let now = self.core.group.log_time();
        self.core.group.with_state(|state| {
            let view = |(muted, mute): (&Muted, &Mute)| MuteView {
                code: muted.code.clone(),
                node: muted.node.map(|node| name_of(state, node)),
                until_ms: mute.until_unix_ms,
                by: mute.by.to_string(),
            };
            state.mutes.active(now).map(view).collect()
        })
    }

    /// Marks problems that are muted.
    pub(in crate::service) fn with_mutes(&self, mut problems: Vec<Problem>) -> Vec<Problem> {
        let now = self.core.group.log_time();
        self.core.group.with_state(|state| {
            for problem in &mut problems {
                problem.is_muted = state.mutes.is_muted(problem.code.name(), &problem.nodes, now);
            }
        });
        problems
    }
}

fn normal(code: &str) -> String {
    code.trim().to_ascii_lowercase()
}

fn of_fleet(code: Code) -> ApiError {
    let message = format!("{} is a problem of the whole fleet", code.name());
    ApiError::new(ErrorCode::Invalid, message).hint("leave out --node")
}

fn parse_code(text: &str) -> Result<Code, ApiError> {
    let text = normal(text);
    Code::named(&text).ok_or_else(|| {
        let names = || Code::ALL.iter().map(|code| code.name());
        let error = ApiError::new(ErrorCode::NotFound, format!("{text:?} is not the code of a problem"));
        match nearest(&text, names()) {
            Some(similar) => error.hint(format!("did you mean {similar}?")),
            None => error.hint("`longshore health` shows the codes of the present problems"),
        }
    })
}

/// The nodes that have the problem. None: the whole fleet has it.
fn nodes_with(code: Code, problems: &[Problem]) -> Result<BTreeSet<NodeId>, ApiError> {
    let mut found = problems.iter().filter(|problem| problem.code == code).peekable();
    if found.peek().is_none() {
        let message = format!("nothing has the problem {} at the moment", code.name());
        let error = ApiError::new(ErrorCode::NotFound, message);
        return Err(match code.is_of_fleet() {
            true => error,
            false => error.hint("name the nodes with --node to mute it before it begins"),
        });
    }
    Ok(found.flat_map(|problem| problem.nodes.iter().copied()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_codes_are_muted() {
        assert_eq!(parse_code(" Engine-Away ").unwrap(), Code::EngineAway);
        assert!(parse_code("engine_away").unwrap_err().hint.unwrap().contains("engine-away"));
        assert!(parse_code("").is_err());
    }

    #[test]
    fn nodes_are_those_that_have_the_problem() {
        let of = |code, node| Problem::new(code, "it is broken", "").of([NodeId(node)]);
        let problems = [of(Code::EngineAway, 1), of(Code::EngineAway, 3), of(Code::DiskLow, 2)];
        assert_eq!(nodes_with(Code::EngineAway, &problems).unwrap(), [NodeId(1), NodeId(3)].into());
        assert!(nodes_with(Code::MemoryLow, &problems).unwrap_err().hint.unwrap().contains("--node"));
        let fleet = [Problem::new(Code::NoLeader, "there is no leader", "")];
        assert_eq!(nodes_with(Code::NoLeader, &fleet).unwrap(), BTreeSet::new());
    }
}
