//! The page `docs/clients.md`. It has two sections, each checked by its own test.

use std::fs;
use std::path::PathBuf;

use parking_lot::Mutex;
use weir_tests::{golden_files, workspace};

use super::features::FEATURES;
use super::features::FeatureFailure::{Error, Unresponsive, Unsupported, WrongResult};
use super::{Column, LISTED, exceptions, fails_with_pulsar};

const INTRODUCTION: &str = "\
# Client compatibility

The tables show which features work with each unmodified Pulsar client, [through the gateway](#gateway) and on the
[embedded broker](#embedded-broker). `make test-full` runs them over real connections and fails if this page differs.
`make compatibility` regenerates the page. See also [Embedded broker](embedded-broker.md) and
[Guarantees](guarantees.md).

- *rejected*: the client reports an error.
- *no*: the request is accepted but has no effect.
- *no\\**: the same test fails against Pulsar 4.2.4 without weir, so the limitation is in the client.
- *–*: the client does not have this feature.

## Temporary conditions

A running client gives up permanently at most error codes. weir answers with `ServiceNotReady`, which every client retries, if the cause
can pass by itself: an outage of the cluster, the state, the disk or a [consumer's filter](consumer-filters.md#if-the-filter-cannot-be-used),
a broker that `gateway.pulsar-allowed-brokers` lacks, or a limit on connections, producers or consumers. A new client behaves differently.
At a limit, Java and Python wait until they time out, Go fails at once, and Rust keeps retrying. Look for the cause in weir's log or
status. A mistake, such as a misspelt class, gets a final error at once.

- If a client reconnects while its old connection still looks open, that connection is pinged, and closed after five seconds of silence.
  The client then gets back its Exclusive subscription, hash ranges or producer name. A holder that answers keeps them.
- The Rust client gives up at any error in response to its CONNECT. During an outage, a gateway therefore leaves it unanswered, and the
  client tries again after its connection timeout, by default for about three minutes. It still gives up at `limits.connections`.

## Other clients

| Client | What was tried | Note |
| --- | --- | --- |
| Java 5.0.2 | `make test-full` checks, in both modes, that it has every feature that the tables show for Java 4.2.4 | |
| Go 0.19.0 | `make test-full` compares its deliveries with those on Pulsar, and filters its payloads | Before 0.22, Go completes a [masked batch](batches.md#index-acknowledgement-turned-off) only with index acknowledgement, and sends no schema version outside a batch |
| DotPulsar 5.3.1 (.NET) | Filtered batches and their acknowledgements, in both modes, once. No test runs it | It can silently lose a consumer when the server closes several at once, also without weir |

## Gateway

weir runs in front of two Pulsar 4.2.4 brokers. Cells marked *no\\** are not tested again through the gateway.

- The gateway ignores an index acknowledgement of a rewritten batch if it [cannot prove its numbering](batches.md#partly-acknowledged-batches).
  The batch is then redelivered whole. A [client setting](batches.md#which-setting-a-client-needs) avoids that.
- The Go client does not mark messages with their transaction. Those of an aborted transaction are therefore delivered,
  with or without weir.

";

const EMBEDDED_HEADING: &str = "\n## Embedded broker\n\n";

/// Serialises the two tests when they regenerate the page.
static PAGE: Mutex<()> = Mutex::new(());

fn path() -> PathBuf {
    workspace().join("docs/clients.md")
}

/// A section of the page.
pub(crate) enum Section {
    Embedded,
    Gateway,
}

/// Compares a section with the results, or regenerates it.
pub(crate) fn check(section: &Section, columns: &[Column]) {
    let _exclusive = PAGE.lock();
    let stored = fs::read_to_string(path()).unwrap();
    let (gateway, embedded) = stored.split_once(EMBEDDED_HEADING).unwrap_or((&stored, ""));
    let page = match section {
        Section::Gateway => format!("{INTRODUCTION}{}{EMBEDDED_HEADING}{embedded}", table(columns)),
        Section::Embedded => format!("{gateway}{EMBEDDED_HEADING}{}", table(columns)),
    };
    golden_files::check(&path(), &page, "compatibility", &failures(columns));
}

/// Compares the page up to the end of the gateway's table with the results of its first clients.
pub(crate) fn check_first_gateway_columns(columns: &[Column]) {
    let stored = fs::read_to_string(path()).unwrap();
    let rest =
        stored.strip_prefix(INTRODUCTION).expect("the introduction is current; run `make compatibility`");
    let mut rows = rest.lines();
    for found in table(columns).lines() {
        let row = rows.next().unwrap_or_default();
        assert!(
            row.starts_with(found),
            "the page has {row}\nbut the clients show {found}\n{}",
            failures(columns)
        );
    }
}

fn failures(columns: &[Column]) -> String {
    exceptions(columns).iter().map(|(line, failure)| format!("{line}: {failure}\n")).collect()
}

fn table(columns: &[Column]) -> String {
    let clients = &LISTED[..columns.len()];
    let titles = Vec::from_iter(clients.iter().map(|client| client.title())).join(" | ");
    let mut table = format!("| Feature | {titles} |\n| ---{} |\n", " | ---".repeat(clients.len()));
    for (row, (feature, _)) in FEATURES.iter().enumerate() {
        let cells = clients.iter().zip(columns).map(|(client, column)| match &column[row] {
            Some(Ok(())) => "yes",
            Some(Err(Unsupported)) => "–",
            _ if fails_with_pulsar(*client, feature) => "no*",
            Some(Err(Error(_))) => "rejected",
            Some(Err(WrongResult(_) | Unresponsive)) => "no",
            None => "not tested",
        });
        table.push_str(&format!("| {feature} | {} |\n", Vec::from_iter(cells).join(" | ")));
    }
    table
}
