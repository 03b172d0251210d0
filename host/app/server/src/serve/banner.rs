//! Startup banner, printed when the server is ready. It fits on one screen, and its first lines have a fixed
//! format so that scripts can read the addresses.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use weir_auth::admin_token::Token;
use weir_registry::{ExtensionInfo, RejectedFile};
use weir_text::ShellCommand;

use super::endpoint::Endpoint;

/// Maximum number of extensions listed.
const MAX_LISTED: usize = 8;

/// Contents of the startup banner.
pub(super) struct BannerInfo<'a> {
    pub(super) pulsar: Endpoint,
    pub(super) admin: Endpoint,
    /// Whether Pulsar and admin clients must authenticate.
    pub(super) authenticates: bool,
    /// Address of the RocketMQ name server, if enabled.
    pub(super) rocketmq: Option<SocketAddr>,
    /// The Pulsar cluster behind the gateway, or empty.
    pub(super) cluster: &'a str,
    pub(super) data: PathBuf,
    pub(super) plugins: PathBuf,
    pub(super) token: Option<&'a Token>,
    pub(super) extensions: &'a [ExtensionInfo],
    pub(super) rejected: &'a [RejectedFile],
}

pub(super) fn render(info: &BannerInfo<'_>) -> String {
    let mut lines = vec![format!("weir {}", env!("CARGO_PKG_VERSION"))];
    for (name, scheme, address) in [
        ("pulsar", "pulsar", info.pulsar.plain),
        ("admin", "http", info.admin.plain),
        ("pulsar", "pulsar+ssl", info.pulsar.tls),
        ("admin", "https", info.admin.tls),
    ] {
        if let Some(address) = address {
            lines.push(format!("{name:8} {scheme}://{address}"));
        }
    }
    if let Some(name_server) = info.rocketmq {
        lines.push(format!("rocketmq {name_server}"));
    }
    if !info.cluster.is_empty() {
        lines.push(format!("cluster  {}", info.cluster));
    }
    lines.push(format!("data     {}", info.data.display()));
    lines.push(format!("plugins  {}", info.plugins.display()));
    if info.authenticates {
        lines.push("auth     clients need a token (--token, WEIR_TOKEN) or a certificate".to_owned());
    } else if let Some(token) = info.token {
        lines.push(match &token.generated_file {
            Some(file) => {
                format!("token    {} (shown only once; stored in {})", token.reveal(), file.display())
            }
            None => "token    required to change extensions and bindings (--token, WEIR_TOKEN)".to_owned(),
        });
    }
    lines.push(String::new());
    lines.push("extensions".to_owned());
    lines.extend(rows(info.extensions).iter().map(|row| format!("  {row}")));
    if info.extensions.len() > MAX_LISTED {
        lines.push(format!("  … and {} more: weir extension list", info.extensions.len() - MAX_LISTED));
    }
    for file in info.rejected.iter().take(MAX_LISTED) {
        lines.push(format!("  not active: {}: {}", file.path.display(), file.reason));
    }
    lines.push(String::new());
    lines.push("try next".to_owned());
    lines.extend(commands(info).map(|command| format!("  {command}")));
    lines.iter().map(|line| weir_text::escape(line).into_owned() + "\n").collect()
}

/// Formats the name, form, version and state of each extension in columns.
fn rows(extensions: &[ExtensionInfo]) -> Vec<String> {
    let shown = extensions.iter().take(MAX_LISTED).map(|extension| &extension.summary);
    let width = shown.clone().map(|e| e.class.len()).max().unwrap_or(0);
    let build = |e: &weir_model::Extension| weir_model::build_label(&e.version, &e.sha256);
    shown.map(|e| format!("{:width$}  {:9}  {:14}  {}", e.class, e.form, build(e), e.state_text())).collect()
}

/// Returns three example commands that can be pasted into another terminal.
fn commands(info: &BannerInfo<'_>) -> [String; 3] {
    let reachable = |address: SocketAddr| match address.ip().is_unspecified() {
        true => SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), address.port()),
        false => address,
    };
    let with_address =
        |command: ShellCommand, name, endpoint: Endpoint, [plain, tls]: [&str; 2], default_port| {
            match endpoint.plain {
                Some(address) if address.port() == default_port && address.ip().is_loopback() => command,
                Some(address) => command.option(name, format!("{plain}://{}", reachable(address))),
                None => command.option(name, format!("{tls}://{}", reachable(endpoint.first()))),
            }
        };
    let admin = |start| with_address(ShellCommand::new(start), "--url", info.admin, ["http", "https"], 8080);
    let client = |start| {
        with_address(ShellCommand::new(start), "--service-url", info.pulsar, ["pulsar", "pulsar+ssl"], 6650)
    };
    let produce = client("weir produce hello");
    let consume = client("weir consume hello -s first -n 1 --from-start");
    [
        admin("weir extension list").to_string(),
        format!("echo 'hello, weir' | {produce}; {consume}"),
        admin(if info.cluster.is_empty() { "weir topic stats hello" } else { "weir gateway status" })
            .to_string(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info<'a>(pulsar: &str, admin: &str, token: Option<&'a Token>) -> BannerInfo<'a> {
        BannerInfo {
            pulsar: Endpoint { plain: pulsar.parse().ok(), tls: None },
            admin: Endpoint { plain: admin.parse().ok(), tls: None },
            authenticates: false,
            rocketmq: Some("127.0.0.1:9876".parse().unwrap()),
            cluster: "",
            data: "/d".into(),
            plugins: "/p".into(),
            token,
            extensions: &[],
            rejected: &[],
        }
    }

    #[test]
    fn address_lines_have_a_fixed_format() {
        let text = render(&info("127.0.0.1:6650", "127.0.0.1:8080", None));
        for line in [
            "pulsar   pulsar://127.0.0.1:6650",
            "admin    http://127.0.0.1:8080",
            "rocketmq 127.0.0.1:9876",
            "data     /d",
        ] {
            assert!(text.lines().any(|l| l == line), "{line:?} is not in:\n{text}");
        }
        assert!(!text.contains("--url"), "{text}");
        assert!(text.lines().count() <= 24);
    }

    #[test]
    fn versions_have_a_short_digest() {
        let mut extensions =
            weir_registry::Registry::with_builtins(weir_host::unstable::builtins(None)).list();
        extensions[0].summary.sha256 = "3fa9c1d2".repeat(8);
        let rows = rows(&extensions);
        assert!(rows[0].contains("+3fa9c1d2 ") && !rows[1].contains('+'), "{rows:?}");
    }

    #[test]
    fn example_commands_include_non_default_addresses() {
        let text = render(&info("0.0.0.0:7000", "127.0.0.1:41000", None));
        assert!(text.contains("--service-url pulsar://127.0.0.1:7000"), "{text}");
        assert!(text.contains("--url http://127.0.0.1:41000"), "{text}");
    }
}
