//! Adds up what the containers of a project have used on all hosts.

use std::collections::BTreeMap;

use longshore_api::types::{ApiError, ProjectUsage, UsageSample, UsageSpan};
use longshore_core::{FormatLevel, NodeId, Runtime};

use crate::host::usage::{Span, StepMean};
use crate::service::NodeApi;

impl NodeApi {
    /// The CPU time, memory and requests of a project, summed over all hosts for each step of time.
    pub(super) async fn gather_usage(&self, name: &str, span: UsageSpan) -> Result<ProjectUsage, ApiError> {
        self.require_format(FormatLevel::V0_29).await?;
        let deploys = self.project_named(name).await?.project.history();
        // Samples from before the first deploy are those of a removed project with the same name.
        // If the history has lost that deploy, all samples count.
        let created_ms =
            deploys.first().filter(|deploy| deploy.revision == 1).map_or(0, |deploy| deploy.unix_ms);

        let span = if span == UsageSpan::Day { Span::Day } else { Span::Hour };
        let step_ms = span.step_ms();
        let present_step = Runtime::unix_time_ms() / step_ms;

        let mut sums: BTreeMap<u64, UsageSample> = BTreeMap::new();
        let add = |_: NodeId, means: Vec<StepMean>| {
            for mean in means.into_iter().filter(|mean| mean.steps_ago < span.steps()) {
                let at_ms = present_step.saturating_sub(mean.steps_ago) * step_ms;
                let sum = sums.entry(at_ms).or_default();
                sum.at_ms = at_ms;
                sum.processors += mean.cpu_us_a_second as f64 / 1e6;
                sum.memory_bytes = sum.memory_bytes.saturating_add(mean.memory_bytes);
                sum.requests_per_s += mean.requests_an_hour as f64 / 3_600.0;
            }
        };
        let silent = self.ask_members(|node| self.work.projects.usage(node, name, span), add).await;

        let mut usage = ProjectUsage::default();
        usage.step_ms = step_ms;
        usage.samples = sums.into_values().filter(|sample| sample.at_ms + step_ms > created_ms).collect();
        usage.silent = silent;
        Ok(usage)
    }
}
