//! Ids of traces and spans. They depend only on the operation and the step, so that they survive
//! restarts and changes of leaders, and a seed repeats them.

use longshore_api::config::Share;
use longshore_core::FleetId;
use longshore_model::operations::{OperationId, TraceParent};

/// Bits of randomness in a trace id: W3C Trace Context, level 2.
const RANDOM_BITS: u32 = 56;

pub(super) type SpanId = [u8; 8];

/// A step of an operation, which is a span.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Operation,
    /// A client may submit the same operation twice, so its time is part of the id.
    Place {
        unix_ms: u64,
    },
    Commit {
        unix_ms: u64,
    },
    Part {
        index: u32,
    },
    Attempt {
        part: u32,
        token: u32,
    },
    /// A request to the engine, by its number in the attempt.
    EngineCall {
        part: u32,
        token: u32,
        number: u32,
    },
    Report {
        part: u32,
        token: u32,
    },
}

impl Step {
    /// Part of the id, so it never changes.
    fn name(self) -> String {
        match self {
            Self::Operation => "operation".to_owned(),
            Self::Place { unix_ms } => format!("place {unix_ms}"),
            Self::Commit { unix_ms } => format!("commit {unix_ms}"),
            Self::Part { index } => format!("part {index}"),
            Self::Attempt { part, token } => format!("attempt {part} {token}"),
            Self::EngineCall { part, token, number } => format!("engine {part} {token} {number}"),
            Self::Report { part, token } => format!("report {part} {token}"),
        }
    }
}

/// The trace of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Trace {
    pub(crate) operation: OperationId,
    pub(super) id: [u8; 16],
    /// The span of the client.
    pub(super) client: Option<SpanId>,
    /// Whether it is exported even if all goes well.
    pub(crate) is_sampled: bool,
}

impl Trace {
    /// `client`: the trace that the client has begun. It takes precedence.
    pub(super) fn new(
        fleet: FleetId,
        operation: OperationId,
        client: Option<&TraceParent>,
        sample: Share,
    ) -> Self {
        if let Some(TraceParent { trace, span, is_sampled }) = client {
            return Self { operation, id: *trace, client: Some(*span), is_sampled: *is_sampled };
        }
        let hash = blake3::hash(format!("trace {fleet} {operation}").as_bytes());
        let (id, _) = hash.as_bytes().split_first_chunk().expect("a hash has 32 bytes");
        Self { operation, id: *id, client: None, is_sampled: is_sampled(*id, sample) }
    }

    pub(super) fn span_id(&self, step: Step) -> SpanId {
        // The trace may have several operations.
        let name = format!("span {} {}", self.operation, step.name());
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.id).update(name.as_bytes());
        let hash = hasher.finalize();
        *hash.as_bytes().first_chunk().expect("a hash has 32 bytes")
    }

    /// `None`: the trace begins here.
    pub(super) fn parent_of(&self, step: Step) -> Option<SpanId> {
        let parent = match step {
            Step::Operation => return self.client,
            Step::Place { .. } | Step::Commit { .. } | Step::Part { .. } => Step::Operation,
            Step::Attempt { part, .. } => Step::Part { index: part },
            Step::EngineCall { part, token, .. } | Step::Report { part, token } => {
                Step::Attempt { part, token }
            }
        };
        Some(self.span_id(parent))
    }
}

/// As OpenTelemetry's consistent probability sampling decides, so that collectors agree.
fn is_sampled(id: [u8; 16], share: Share) -> bool {
    let random = u128::from_be_bytes(id) as u64 & ((1 << RANDOM_BITS) - 1);
    let rejected = u128::from(Share::ALL.0 - share.0.min(Share::ALL.0)) << RANDOM_BITS;
    u128::from(random) * u128::from(Share::ALL.0) >= rejected
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn operation(index: u64) -> OperationId {
        format!("op-7-{index}-0").parse().unwrap()
    }

    fn trace(index: u64, sample: Share) -> Trace {
        Trace::new(FleetId([1; 16]), operation(index), None, sample)
    }

    #[test]
    fn share_of_the_traces_is_sampled_and_more_for_a_larger_share() {
        let sampled = |sample| (0..10_000).filter(|index| trace(*index, Share(sample)).is_sampled).collect();
        let (none, tenth, half, all): (BTreeSet<u64>, BTreeSet<u64>, BTreeSet<u64>, BTreeSet<u64>) =
            (sampled(0), sampled(100_000), sampled(500_000), sampled(1_000_000));
        assert_eq!((none.len(), all.len()), (0, 10_000));
        assert!((900..1_100).contains(&tenth.len()) && (4_800..5_200).contains(&half.len()));
        assert!(tenth.is_subset(&half));
    }

    #[test]
    fn ids_of_steps_differ_and_lead_to_the_operation() {
        let trace = trace(1, Share::ALL);
        let (part, token) = (3, 2);
        let steps = [
            Step::Operation,
            Step::Place { unix_ms: 1 },
            Step::Commit { unix_ms: 1 },
            Step::Part { index: part },
            Step::Attempt { part, token },
            Step::EngineCall { part, token, number: 0 },
            Step::EngineCall { part, token, number: 1 },
            Step::Report { part, token },
        ];
        let ids: BTreeSet<SpanId> = steps.iter().map(|step| trace.span_id(*step)).collect();
        assert_eq!(ids.len(), steps.len());
        for step in &steps[1..] {
            assert!(ids.contains(&trace.parent_of(*step).unwrap()), "{step:?}");
        }
        assert_eq!(trace.parent_of(Step::Operation), None);
        let again = Trace::new(FleetId([1; 16]), operation(1), None, Share::ALL);
        assert_eq!(again, trace, "another node computes the same");
    }

    #[test]
    fn trace_of_the_client_takes_precedence() {
        let parent = TraceParent { trace: [2; 16], span: [3; 8], is_sampled: false };
        let of = |index| Trace::new(FleetId([1; 16]), operation(index), Some(&parent), Share::ALL);
        assert_eq!((of(1).id, of(1).parent_of(Step::Operation)), ([2; 16], Some([3; 8])));
        assert!(!of(1).is_sampled);
        assert_ne!(of(1).span_id(Step::Operation), of(2).span_id(Step::Operation));
    }
}
