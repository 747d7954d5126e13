//! Turns the lasting faults of this node's background work into problems.

use super::problems::{Code, Problem};
use crate::service::NodeApi;
use crate::telemetry::faults::{Fault, FaultKind};

/// Most problems of one kind, so that they leave room for others in the node's record.
const SAME_KIND_MAX: usize = 4;

fn code_of(kind: FaultKind) -> Code {
    match kind {
        FaultKind::ApiPort => Code::ApiClosed,
        FaultKind::Listener => Code::ListenerClosed,
        FaultKind::Fence => Code::FenceFailed,
        FaultKind::StopHook => Code::HookFailed,
        FaultKind::Traces => Code::TracesRefused,
        FaultKind::BlindScaling => Code::ScalingBlind,
        FaultKind::HeldDeploys => Code::DeploysWait,
        FaultKind::Unguarded => Code::FailoverUnguarded,
        FaultKind::WarmingFails => Code::StandbyCold,
        FaultKind::NoStandby => Code::StandbyCold,
        FaultKind::PointLacksCache => Code::BackupIncomplete,
        FaultKind::IncompleteCopy => Code::BackupIncomplete,
        FaultKind::DamagedCopies => Code::BackupIncomplete,
    }
}

/// The first few of each kind. `faults` must be ordered by kind.
fn problems_of(faults: &[Fault]) -> Vec<Problem> {
    let kinds = faults.chunk_by(|one, next| one.kind == next.kind);
    kinds.flat_map(|alike| alike.iter().take(SAME_KIND_MAX)).map(problem_of).collect()
}

fn problem_of(fault: &Fault) -> Problem {
    let problem = Problem::new(code_of(fault.kind), &fault.what, &fault.remedy);
    if problem.code.is_of_a_project() { problem.about([&fault.subject]) } else { problem }
}

impl NodeApi {
    /// What fails on this node apart from projects. No other node can see it.
    pub(super) fn node_faults(&self) -> Vec<Problem> {
        let mut problems = problems_of(&self.core.faults.lasting());
        problems.retain(|problem| !problem.code.is_of_a_project());
        if let Err(error) = self.core.policy() {
            problems.push(Problem::new(Code::PolicyUnreadable, error.to_string(), ""));
        }
        problems.into_iter().map(|problem| problem.of([self.core.me])).collect()
    }

    /// What this node fails to do for projects, or sees as the leader of their groups.
    pub(in crate::service) fn project_faults(&self) -> Vec<Problem> {
        let mut problems = problems_of(&self.core.faults.lasting());
        problems.retain(|problem| problem.code.is_of_a_project());
        problems
    }
}
