//! The metrics of one scrape. Each scrape builds its own, so no series can go stale.

use std::sync::atomic::AtomicU64;

use prometheus_client::{
    encoding::{EncodeGaugeValue, text::encode},
    metrics::{
        MetricType,
        family::Family,
        gauge::{ConstGauge, Gauge},
    },
    registry::{Metric, Registry},
};
use tenure_core::ElectionName;

pub(super) type Labels = Vec<(&'static str, String)>;
pub(super) type Gauges = Family<Labels, Gauge>;
pub(super) type FloatGauges = Family<Labels, Gauge<f64, AtomicU64>>;

#[derive(Debug, Default)]
pub(super) struct Scrape {
    registry: Registry,
    /// The name and help text of each metric, even of one that has no value now.
    pub(super) descriptions: Vec<(String, String)>,
}

impl Scrape {
    /// Adds a metric, unless it is `None`.
    pub(super) fn add(&mut self, name: &str, help: &str, metric: Option<impl Metric>) {
        // The library appends this suffix to counter names.
        let is_counter =
            metric.as_ref().is_some_and(|it| matches!(it.metric_type(), MetricType::Counter));
        let suffix = if is_counter { "_total" } else { "" };
        self.descriptions.push((format!("{name}{suffix}"), help.to_owned()));
        if let Some(metric) = metric {
            self.registry.register(name, help, metric);
        }
    }

    /// Adds a gauge without labels, unless its value is `None`.
    pub(super) fn gauge<N>(&mut self, name: &str, help: &str, value: Option<N>)
    where
        N: EncodeGaugeValue + std::fmt::Debug + Send + Sync + 'static,
    {
        self.add(name, help, value.map(ConstGauge::new));
    }

    /// Adds an empty family of series, for the caller to fill.
    pub(super) fn family<M: Metric + Clone + Default>(&mut self, name: &str, help: &str) -> M {
        let family = M::default();
        self.add(name, help, Some(family.clone()));
        family
    }

    /// The OpenMetrics text.
    pub(super) fn encode(&self) -> String {
        let mut text = String::new();
        // Writing to a string does not fail.
        let _ = encode(&mut text, &self.registry);
        text
    }
}

pub(super) fn label(name: &'static str, value: &str) -> (&'static str, String) {
    (name, value.to_owned())
}

/// The label `election`, followed by others.
pub(super) fn labels(election: &ElectionName, others: &[(&'static str, &str)]) -> Labels {
    let all = [("election", election.as_str())].into_iter().chain(others.iter().copied());
    all.map(|(name, value)| label(name, value)).collect()
}

#[allow(clippy::cast_possible_wrap)] // tokens and indices count changes
pub(super) fn to_i64(number: u64) -> i64 {
    number as i64
}
