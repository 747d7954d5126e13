//! The text that Prometheus reads. Only this file uses the crate of Prometheus.

use std::fmt;

use longshore_api::types::MetricsFormat;
use longshore_core::measure::Distribution;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, prometheus_text, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use super::families::{Family, Kind};

/// Labels of a series, with their values.
pub(super) type Labels = Vec<(&'static str, String)>;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Value {
    Number(f64),
    Distribution(Distribution),
}

/// All series of one family.
#[derive(Debug)]
pub(super) struct Series {
    pub(super) family: &'static Family,
    pub(super) values: Vec<(Labels, Value)>,
}

/// What one scrape returns.
#[derive(Debug)]
struct Scrape(Vec<Series>);

impl Series {
    fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let kind = match self.family.kind {
            Kind::Counter => MetricType::Counter,
            Kind::Gauge => MetricType::Gauge,
            Kind::Histogram => MetricType::Histogram,
            Kind::Info => MetricType::Info,
        };
        let mut metric = encoder.encode_descriptor(self.family.name, self.family.help, None, kind)?;
        for (labels, value) in &self.values {
            match self.family.kind {
                Kind::Info => metric.encode_info(labels)?,
                kind => encode_value(&mut metric.encode_family(labels)?, kind, value)?,
            }
        }
        Ok(())
    }
}

fn encode_value(metric: &mut MetricEncoder<'_>, kind: Kind, value: &Value) -> fmt::Result {
    match value {
        Value::Number(number) if kind == Kind::Counter => {
            metric.encode_counter::<NoLabelSet, f64, f64>(number, None)
        }
        Value::Number(number) => metric.encode_gauge(number),
        Value::Distribution(seen) => {
            metric.encode_histogram::<NoLabelSet>(seen.sum_s, seen.count(), &seen.buckets, None)
        }
    }
}

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|series| series.encode(&mut encoder))
    }
}

pub(super) fn encode(series: Vec<Series>, format: MetricsFormat) -> String {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Scrape(series)));
    let mut written = String::new();
    let done = match format {
        MetricsFormat::Text => prometheus_text::encode(&mut written, &registry),
        MetricsFormat::OpenMetrics => text::encode(&mut written, &registry),
    };
    done.expect("a string has room for all metrics");
    written
}

#[cfg(test)]
mod tests {
    use longshore_core::measure::Histogram;

    use super::*;
    use crate::metrics::families;

    fn series() -> Vec<Series> {
        let took = Histogram::default();
        took.observe(std::time::Duration::from_millis(2));
        let label = |value: &str| vec![("call", value.to_owned())];
        vec![
            Series {
                family: &families::OPERATIONS,
                values: vec![(vec![("action", "pull".to_owned())], Value::Number(3.0))],
            },
            Series { family: &families::SESSIONS, values: vec![(Vec::new(), Value::Number(2.0))] },
            Series {
                family: &families::ENGINE_REQUEST_DURATION,
                values: vec![(label("a\"\n\\"), Value::Distribution(took.read()))],
            },
            Series {
                family: &families::BUILD,
                values: vec![(vec![("version", "1".to_owned())], Value::Number(1.0))],
            },
        ]
    }

    #[test]
    fn both_formats_have_the_same_series() {
        let text = encode(series(), MetricsFormat::Text);
        for line in [
            "# TYPE longshore_operations_total counter",
            "longshore_operations_total{action=\"pull\"} 3.0",
            "longshore_sessions 2.0",
            "longshore_engine_request_duration_seconds_bucket{call=\"a\\\"\\n\\\\\",le=\"0.005\"} 1",
            "longshore_build_info{version=\"1\"} 1",
        ] {
            assert!(text.lines().any(|printed| printed == line), "{line}\n{text}");
        }
        let open = encode(series(), MetricsFormat::OpenMetrics);
        assert!(
            open.ends_with("# EOF\n") && open.contains("longshore_operations_total{action=\"pull\"} 3.0"),
            "{open}"
        );
    }
}
