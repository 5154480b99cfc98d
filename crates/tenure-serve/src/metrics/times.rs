//! Exports latency histograms that were recorded elsewhere.

use prometheus_client::{
    encoding::{EncodeMetric, MetricEncoder, NoLabelSet},
    metrics::MetricType,
};
use tenure_quorum::wire::LatencyHistogram;

/// A histogram with the buckets of [`LatencyHistogram`].
#[derive(Debug)]
pub(super) struct Latencies(pub(super) LatencyHistogram);

impl EncodeMetric for Latencies {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> Result<(), std::fmt::Error> {
        let histogram = &self.0;
        let bounds = LatencyHistogram::BOUNDS.iter().map(|micros| f64::from(*micros) / 1e6);
        let counts = histogram.counts.iter().copied().chain(std::iter::repeat(0));
        let buckets: Vec<_> = bounds.chain([f64::INFINITY]).zip(counts).collect();
        let sum = histogram.total.as_secs_f64();
        let count = histogram.counts.iter().sum();
        encoder.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}
