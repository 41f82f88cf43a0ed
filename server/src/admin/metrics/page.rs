//! The text format: one call for each metric.

use prometheus::TextEncoder;
use prometheus::proto::{
    Bucket, Counter, Gauge, Histogram as Buckets, LabelPair, Metric, MetricFamily, MetricType,
};
use support::metrics::Histogram;

/// The unit of a histogram's values.
#[derive(Clone, Copy)]
pub(super) enum Unit {
    /// Nanoseconds, shown as seconds.
    Nanos,
    /// Shown as it is.
    One,
}

/// A value of a gauge or a counter.
pub(super) trait Value {
    fn into_f64(self) -> f64;
}

impl Value for f64 {
    fn into_f64(self) -> f64 {
        self
    }
}

impl Value for u64 {
    fn into_f64(self) -> f64 {
        self as f64
    }
}

impl Value for usize {
    fn into_f64(self) -> f64 {
        self as f64
    }
}

impl Value for bool {
    fn into_f64(self) -> f64 {
        self.into()
    }
}

/// A page under construction.
#[derive(Default)]
pub(super) struct Page(Vec<MetricFamily>);

impl Page {
    /// Adds a gauge: a number that goes up and down.
    pub(super) fn gauge(&mut self, name: &str, help: &str, value: impl Value) {
        self.known_gauge(name, help, Some(value));
    }

    /// Adds a gauge, if its value is known.
    pub(super) fn known_gauge(&mut self, name: &str, help: &str, value: Option<impl Value>) {
        let values = value.into_iter().map(gauge);
        self.family(name, help, MetricType::GAUGE, values.collect());
    }

    /// Adds a counter: a number that only grows.
    pub(super) fn counter(&mut self, name: &str, help: &str, value: impl Value) {
        self.family(name, help, MetricType::COUNTER, vec![counter(value)]);
    }

    /// Adds a gauge for each value of a label.
    pub(super) fn labelled_gauge<'v>(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        values: impl IntoIterator<Item = (&'v str, impl Value)>,
    ) {
        let values = values.into_iter();
        let values = values.map(|(text, value)| labelled(gauge(value), label, text));
        self.family(name, help, MetricType::GAUGE, values.collect());
    }

    /// Adds a counter for each value of a label.
    pub(super) fn labelled_counter<'v>(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        values: impl IntoIterator<Item = (&'v str, u64)>,
    ) {
        let values = values.into_iter();
        let values = values.map(|(text, value)| labelled(counter(value), label, text));
        self.family(name, help, MetricType::COUNTER, values.collect());
    }

    /// Adds a counter for each pair of values of two labels.
    pub(super) fn twice_labelled_counter<'v>(
        &mut self,
        name: &str,
        help: &str,
        labels: [&str; 2],
        values: impl IntoIterator<Item = ([&'v str; 2], u64)>,
    ) {
        let values = values.into_iter().map(|([first, second], value)| {
            labelled(
                labelled(counter(value), labels[0], first),
                labels[1],
                second,
            )
        });
        self.family(name, help, MetricType::COUNTER, values.collect());
    }

    /// Adds a histogram.
    pub(super) fn histogram(&mut self, name: &str, help: &str, values: &Histogram, unit: Unit) {
        let scale = |number: u64| match unit {
            Unit::Nanos => number as f64 / 1e9,
            Unit::One => number as f64,
        };
        let bucket = |(bound, count)| {
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(scale(bound));
            bucket.set_cumulative_count(count);
            bucket
        };
        let mut buckets = Buckets::default();
        buckets.set_bucket(values.cumulative().map(bucket).collect());
        buckets.set_sample_count(values.count());
        buckets.set_sample_sum(scale(values.sum()));
        let mut metric = Metric::default();
        metric.set_histogram(buckets);
        self.family(name, help, MetricType::HISTOGRAM, vec![metric]);
    }

    /// Returns the page as text.
    pub(super) fn text(&self) -> String {
        TextEncoder::new()
            .encode_to_string(&self.0)
            .expect("writing to a string does not fail, and every family has a name and a value")
    }

    /// Adds the series of one metric. A metric without series is left out.
    fn family(&mut self, name: &str, help: &str, kind: MetricType, metrics: Vec<Metric>) {
        if metrics.is_empty() {
            return;
        }
        let mut family = MetricFamily::default();
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        family.set_field_type(kind);
        family.set_metric(metrics);
        self.0.push(family);
    }
}

fn gauge(value: impl Value) -> Metric {
    let mut gauge = Gauge::default();
    gauge.set_value(value.into_f64());
    Metric::from_gauge(gauge)
}

fn counter(value: impl Value) -> Metric {
    let mut counter = Counter::default();
    counter.set_value(value.into_f64());
    let mut metric = Metric::default();
    metric.set_counter(counter);
    metric
}

fn labelled(mut metric: Metric, label: &str, value: &str) -> Metric {
    let mut pair = LabelPair::default();
    pair.set_name(label.to_owned());
    pair.set_value(value.to_owned());
    let mut pairs = metric.take_label();
    pairs.push(pair);
    metric.set_label(pairs);
    metric
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_its_text() {
        let mut page = Page::default();
        page.counter("a_total", "A.", 3_u64);
        page.labelled_gauge("b", "B.", "peer", [("x:1", 1_u64), ("y\"\n", 0)]);
        page.labelled_gauge("none", "None.", "peer", [("", 0_u64); 0]);
        page.known_gauge("unknown", "Unknown.", None::<u64>);
        let mut values = Histogram::new(&[500_000_000, 1_000_000_000]);
        values.observe(400_000_000);
        values.observe(2_000_000_000);
        page.histogram("c_seconds", "C.", &values, Unit::Nanos);
        let expected = "\
# HELP a_total A.
# TYPE a_total counter
a_total 3
# HELP b B.
# TYPE b gauge
b{peer=\"x:1\"} 1
b{peer=\"y\\\"\\n\"} 0
# HELP c_seconds C.
# TYPE c_seconds histogram
c_seconds_bucket{le=\"0.5\"} 1
c_seconds_bucket{le=\"1\"} 1
c_seconds_bucket{le=\"+Inf\"} 2
c_seconds_sum 2.4
c_seconds_count 2
";
        assert_eq!(page.text(), expected);
    }
}
