//! Loopback throughput of the stock Python client, publishing and consuming with and without a filter.
//!
//! Three release builds of weir run at once: one without a filter, one with a native library, and one with a
//! component built from the same source. Each round visits all three, so changes in machine speed affect them
//! equally. Ratios are medians of the per-round ratios. The client's own work dominates every result.
//!
//! Run with `make bench`.

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::load::median;
use weir_tests::python;
use weir_tests::weir::{Home, Weir};

const ROUNDS: usize = 5;

/// Messages per topic. The client needs about a second for them.
const MESSAGES: usize = 20_000;

const CLASS: &str = "demo.UrgentWest";

/// One of the three weir instances and its results.
struct Instance {
    name: &'static str,
    weir: Weir,
    filtered: bool,
    publish: Vec<f64>,
    /// Consume rates when all messages pass.
    consume_all: Vec<f64>,
    /// Consume rates when a quarter of the messages pass.
    consume_quarter: Vec<f64>,
}

fn instance(name: &'static str, form: Option<Form>) -> Instance {
    let weir = Home::new().set("plugins.poll=100ms").start();
    if let Some(form) = form {
        let artifact = artifacts::read("urgent-west", form);
        weir.home().install_plugin(&format!("urgent-west.{}", form.file_extension()), &artifact);
        weir.wait_until_active(CLASS, &artifact);
    }
    let (publish, consume_all, consume_quarter) = (Vec::new(), Vec::new(), Vec::new());
    Instance { name, weir, filtered: form.is_some(), publish, consume_all, consume_quarter }
}

/// Runs the Python driver and returns its final report.
fn script(weir: &Weir, command: &str, topic: &str, options: &[&str]) -> Value {
    let url = weir.service_url();
    let mut arguments = vec![command, &url, topic];
    arguments.extend_from_slice(options);
    python::start("throughput.py", &arguments).rest().pop().expect("the script reports")
}

fn rate(report: &Value) -> Option<f64> {
    Some(MESSAGES as f64 / report["seconds"].as_f64()?)
}

impl Instance {
    /// Publishes to a topic and consumes it. Returns both rates in messages per second, counting filtered-out
    /// messages too.
    fn publish_and_consume(&self, round: usize, passing: &str) -> (f64, f64) {
        let topic = format!("persistent://public/default/{passing}-{round}");
        if self.filtered {
            self.weir.bind(&topic, "bench", CLASS, &Value::Null, "withhold");
        }
        let (count, seed) = (MESSAGES.to_string(), (round + 1).to_string());
        let options = ["--count", &count, "--passing", passing, "--seed", &seed];
        let published = script(&self.weir, "publish", &topic, &options);
        let delivered = if self.filtered { published["passing"].clone() } else { json!(MESSAGES) };
        let consumed = script(&self.weir, "consume", &topic, &["--count", &delivered.to_string()]);
        (rate(&published).expect("a rate"), rate(&consumed).expect("a rate"))
    }

    fn round(&mut self, round: usize) {
        let (publish, consume) = self.publish_and_consume(round, "all");
        self.consume_all.push(consume);
        self.publish.push(publish);
        self.consume_quarter.push(self.publish_and_consume(round, "quarter").1);
    }
}

/// Formats the message rate and its ratio to the unfiltered instance, such as `49210  0.98x`.
fn cell(rates: &[f64], baseline: &[f64]) -> String {
    let ratio = median(rates.iter().zip(baseline).map(|(rates, baseline)| rates / baseline));
    format!("{:>8.0} {ratio:>6.2}x", median(rates.iter().copied()))
}

#[expect(clippy::print_stdout, reason = "benchmarks print their results")]
fn measure() {
    let mut instances = vec![
        instance("none", None),
        instance("native", Some(Form::Native)),
        instance("component", Some(Form::Component)),
    ];
    for round in 0..ROUNDS {
        for instance in &mut instances {
            instance.round(round);
        }
    }
    println!("messages per second with the stock Python client, and ratio to no filter; higher is better");
    println!("{MESSAGES} messages per topic, 1 KiB and six properties each; medians of {ROUNDS} rounds\n");
    println!("{:<12}{:>18}{:>22}{:>24}", "filter", "publish", "consume, all pass", "consume, 25% pass");
    let baseline = &instances[0];
    for instance in &instances {
        println!(
            "{:<12}{:>18}{:>22}{:>24}",
            instance.name,
            cell(&instance.publish, &baseline.publish),
            cell(&instance.consume_all, &baseline.consume_all),
            cell(&instance.consume_quarter, &baseline.consume_quarter),
        );
    }
}

fn main() {
    measure();
}
