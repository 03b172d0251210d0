//! The permission that each route needs. A route without a row is open only to superusers, and fails a test.
//!
//! `docs/reference/permissions.md` is generated from this table.

use axum::http::Method;

/// What a route needs while authentication is on. Names come from the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// Nothing, not even credentials.
    Nothing,
    /// Any role.
    Role,
    /// Any role. The handler shows and changes only what belongs to the tenants of which the role is an admin.
    OwnTenants,
    /// One of `auth.metrics-roles`.
    Metrics,
    Superuser,
    TenantAdmin,
    /// Admin of the tenant in `CLASS@TENANT`. Superuser for any other class.
    ClassOwner,
    /// The same for `TABLE@TENANT`.
    TableOwner,
    /// Admin of the tenant of the query parameter `topic`. Superuser without one.
    TopicOwner,
    /// `consume` on the query parameters `topic` and `subscription`.
    Subscriber,
    List,
    Lookup,
    Produce,
    /// With the rules of the subscription, if the path has one.
    Consume,
}

use Need::{
    ClassOwner, Consume, List, Lookup, Metrics, Nothing, OwnTenants, Produce, Role, Subscriber, Superuser,
    TableOwner, TenantAdmin, TopicOwner,
};

/// Methods separated by spaces, a path below the group's prefix, and what they need.
type Row = (&'static str, &'static str, Need);

/// Groups of rows, each with the prefixes under which it is served.
const TABLE: &[(&[&str], &[Row])] = &[
    (&[""], &[("GET", "/metrics", Metrics), ("GET", "/openapi.json", Role)]),
    (&["/weir/v1"], WEIR),
    (&["/admin/v2"], CLUSTER),
    (&["/admin/v2/namespaces/{tenant}/{namespace}"], NAMESPACE),
    (&["/admin/v2/persistent/{tenant}/{namespace}", "/admin/v2/non-persistent/{tenant}/{namespace}"], TOPIC),
    (&["/admin/v2/schemas/{tenant}/{namespace}/{topic}"], SCHEMA),
    (&["/lookup/v2"], &[("GET", "/topic/{domain}/{tenant}/{namespace}/{topic}", Lookup)]),
];

const WEIR: &[Row] = &[
    ("GET", "/ready", Nothing),
    ("GET POST", "/sign-in", Nothing),
    ("GET", "/session", Role),
    ("GET", "/tenants", OwnTenants),
    ("GET", "/overview", OwnTenants),
    ("GET POST", "/extensions", OwnTenants),
    ("GET", "/extensions/{class}", OwnTenants),
    ("PUT DELETE", "/extensions/{class}", ClassOwner),
    ("GET PUT DELETE", "/extensions/{class}/config", ClassOwner),
    ("GET", "/extensions/{class}/schema", OwnTenants),
    ("GET", "/extensions/{class}/artifact", ClassOwner),
    ("GET", "/extensions/{class}/diff", ClassOwner),
    ("GET", "/extensions/{class}/logs", ClassOwner),
    ("POST", "/extensions/{class}/activate", ClassOwner),
    ("POST", "/extensions/{class}/preview", ClassOwner),
    ("POST", "/extensions/{class}/promote", ClassOwner),
    ("POST", "/extensions/{class}/replay", ClassOwner),
    ("POST", "/extensions/{class}/rollback", ClassOwner),
    ("GET", "/refused", OwnTenants),
    ("GET", "/missing", OwnTenants),
    ("GET", "/tables", OwnTenants),
    ("GET PUT DELETE", "/tables/{table}", TableOwner),
    ("POST", "/tables/{table}/rollback", TableOwner),
    ("GET", "/tables/{table}/row", TableOwner),
    ("GET", "/tables/{table}/rows", TableOwner),
    ("GET PUT POST DELETE", "/bindings", OwnTenants),
    ("GET", "/bindings/history", OwnTenants),
    ("POST", "/bindings/rollback", OwnTenants),
    ("POST", "/bindings/check", OwnTenants),
    ("POST", "/bindings/diff", OwnTenants),
    ("POST", "/bindings/preview", OwnTenants),
    ("GET", "/manifest", OwnTenants),
    ("POST", "/manifest/diff", OwnTenants),
    ("POST", "/manifest/apply", OwnTenants),
    ("GET", "/listing/lister", Role),
    ("PUT DELETE", "/listing/lister", Superuser),
    ("POST", "/listing/diff", Superuser),
    ("GET", "/listing/preview/{tenant}/{namespace}", TenantAdmin),
    ("GET", "/audit", OwnTenants),
    ("GET", "/filter/trace", TopicOwner),
    ("GET", "/message/why", Subscriber),
    ("GET", "/messages", TopicOwner),
    ("GET DELETE", "/subscriptions", TopicOwner),
    ("POST", "/subscriptions/recover", TopicOwner),
    ("POST", "/subscriptions/rewind", TopicOwner),
    ("POST", "/subscriptions/assign", TopicOwner),
    ("POST", "/subscriptions/pause", TopicOwner),
    ("POST", "/subscriptions/resume", TopicOwner),
    ("GET", "/quarantine", TopicOwner),
    ("GET", "/quarantine/message", TopicOwner),
    ("POST", "/quarantine/release", TopicOwner),
    ("POST", "/quarantine/drop", TopicOwner),
    ("GET", "/topics", OwnTenants),
    ("GET", "/topics/{tenant}/{namespace}", TenantAdmin),
    ("POST", "/objects/claim", Superuser),
    ("GET", "/gateway", Superuser),
    ("POST", "/gateway/init", Superuser),
    ("DELETE", "/gateway/instances", Superuser),
    ("GET", "/rocketmq/groups", Superuser),
    ("GET", "/rocketmq/topics", Superuser),
];

const CLUSTER: &[Row] = &[
    ("GET", "/clusters", Role),
    ("GET", "/clusters/{cluster}", Superuser),
    ("GET", "/brokers", Superuser),
    ("GET", "/brokers/{cluster}", Superuser),
    ("GET", "/brokers/configuration", Superuser),
    ("GET", "/brokers/configuration/runtime", Role),
    ("GET", "/brokers/configuration/values", Superuser),
    ("GET", "/brokers/health", Superuser),
    ("GET", "/brokers/leaderBroker", Superuser),
    ("GET", "/brokers/ready", Role),
    ("GET", "/brokers/version", Role),
    ("GET", "/tenants", Superuser),
    ("GET", "/tenants/{tenant}", TenantAdmin),
    ("PUT POST DELETE", "/tenants/{tenant}", Superuser),
    ("GET", "/namespaces/{tenant}", TenantAdmin),
    ("POST", "/namespaces/grantPermissionsOnTopics", OwnTenants),
    ("POST", "/namespaces/revokePermissionsOnTopics", OwnTenants),
];

const NAMESPACE: &[Row] = &[
    ("GET PUT DELETE", "", TenantAdmin),
    ("GET", "/topics", List),
    ("GET", "/bundles", List),
    ("PUT", "/unload", Superuser),
    ("POST", "/clearBacklog", TenantAdmin),
    ("POST", "/clearBacklog/{subscription}", TenantAdmin),
    ("POST", "/unsubscribe/{subscription}", TenantAdmin),
    ("GET", "/permissions", TenantAdmin),
    ("POST DELETE", "/permissions/{role}", TenantAdmin),
    ("GET", "/permissions/subscription", TenantAdmin),
    ("POST", "/permissions/subscription/{subscription}", TenantAdmin),
    ("DELETE", "/permissions/{subscription}/{role}", TenantAdmin),
    ("GET POST", "/subscriptionAuthMode", TenantAdmin),
    ("GET POST DELETE", "/deduplication", TenantAdmin),
    ("GET POST DELETE", "/entryFilters", TenantAdmin),
    ("GET POST DELETE", "/messageTTL", TenantAdmin),
    ("GET PUT DELETE", "/offloadDeletionLagMs", TenantAdmin),
    ("GET POST", "/offloadPolicies", TenantAdmin),
    ("DELETE", "/removeOffloadPolicies", TenantAdmin),
    ("GET PUT", "/offloadThreshold", TenantAdmin),
    ("GET PUT", "/offloadThresholdInSeconds", TenantAdmin),
    ("GET", "/replication", TenantAdmin),
    ("GET POST DELETE", "/retention", TenantAdmin),
    ("GET PUT", "/schemaCompatibilityStrategy", TenantAdmin),
];

const TOPIC: &[Row] = &[
    ("GET", "", List),
    // GET lists the partitioned topics, without the lister.
    ("GET PUT DELETE", "/{topic}", TenantAdmin),
    ("GET", "/{topic}/partitions", Lookup),
    ("PUT POST DELETE", "/{topic}/partitions", TenantAdmin),
    ("POST", "/{topic}/createMissedPartitions", TenantAdmin),
    ("GET", "/{topic}/properties", Lookup),
    ("PUT DELETE", "/{topic}/properties", TenantAdmin),
    ("GET", "/{topic}/stats", Lookup),
    ("GET", "/{topic}/internalStats", Lookup),
    ("GET", "/{topic}/partitioned-stats", Lookup),
    ("GET", "/{topic}/partitioned-internalStats", Lookup),
    ("PUT", "/{topic}/backlogSize", Consume),
    ("GET", "/{topic}/examinemessage", Consume),
    ("GET", "/{topic}/lastMessageId", Consume),
    ("GET", "/{topic}/ledger/{ledger}/entry/{entry}", Consume),
    ("GET", "/{topic}/messageid/{timestamp}", Consume),
    ("GET", "/{topic}/subscriptions", Consume),
    ("PUT DELETE", "/{topic}/subscription/{subscription}", Consume),
    ("POST", "/{topic}/subscription/{subscription}/analyzeBacklog", Consume),
    ("POST", "/{topic}/subscription/{subscription}/expireMessages/{seconds}", Consume),
    ("GET", "/{topic}/subscription/{subscription}/position/{number}", Consume),
    ("GET PUT", "/{topic}/subscription/{subscription}/properties", Consume),
    ("POST", "/{topic}/subscription/{subscription}/resetcursor", Consume),
    ("POST", "/{topic}/subscription/{subscription}/resetcursor/{timestamp}", Consume),
    ("POST", "/{topic}/subscription/{subscription}/skip/{number}", Consume),
    ("POST", "/{topic}/subscription/{subscription}/skip_all", Consume),
    ("POST", "/{topic}/all_subscription/expireMessages/{seconds}", TenantAdmin),
    ("GET", "/{topic}/permissions", TenantAdmin),
    ("POST DELETE", "/{topic}/permissions/{role}", TenantAdmin),
    ("GET POST DELETE", "/{topic}/deduplicationEnabled", TenantAdmin),
    ("GET POST DELETE", "/{topic}/entryFilters", TenantAdmin),
    ("GET POST DELETE", "/{topic}/messageTTL", TenantAdmin),
    ("GET PUT", "/{topic}/offload", TenantAdmin),
    ("GET POST DELETE", "/{topic}/offloadPolicies", TenantAdmin),
    ("GET POST DELETE", "/{topic}/retention", TenantAdmin),
    ("POST", "/{topic}/trim", TenantAdmin),
    ("DELETE", "/{topic}/truncate", TenantAdmin),
    ("PUT", "/{topic}/unload", TenantAdmin),
];

const SCHEMA: &[Row] = &[
    ("GET", "/schema", Lookup),
    ("POST", "/schema", Produce),
    ("DELETE", "/schema", TenantAdmin),
    ("GET", "/schema/{version}", Lookup),
    ("GET", "/schemas", Lookup),
    ("POST", "/compatibility", Lookup),
    ("POST", "/version", Lookup),
];

/// weir's routes whose responses are about the content of messages.
const CONTENT: &[&str] = &[
    "/messages",
    "/message/why",
    "/quarantine/message",
    "/filter/trace",
    "/extensions/{class}/diff",
    "/extensions/{class}/logs",
];

/// weir's routes that return the rows of a table.
const ROWS: &[&str] = &["/tables/{table}/row", "/tables/{table}/rows"];

/// What a route that depends on the content of messages does for a caller to whom a required binding applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// It works on the messages as the bindings leave them.
    Obeyed,
    /// It has ids and verdicts. Errors of code that has seen originals are not quoted.
    NoContent,
    Refused,
    /// It evaluates with the rights of a subscription, which may be greater than the caller's.
    RefusedWithExemptions,
}

/// The rules, by the end of a route. The guard enforces those of Pulsar's API, and the handlers the others.
const RULES: &[(&str, Rule)] = &[
    ("/weir/v1/messages", Rule::Obeyed),
    ("/weir/v1/bindings/check", Rule::Obeyed),
    ("/weir/v1/bindings/diff", Rule::Obeyed),
    ("/weir/v1/bindings/preview", Rule::Obeyed),
    ("/weir/v1/manifest/diff", Rule::Obeyed),
    ("/weir/v1/extensions/{class}/replay", Rule::Obeyed),
    ("/weir/v1/extensions/{class}/logs", Rule::Obeyed),
    ("/weir/v1/extensions/{class}/diff", Rule::NoContent),
    ("/weir/v1/filter/trace", Rule::NoContent),
    ("/weir/v1/message/why", Rule::NoContent),
    ("/weir/v1/quarantine", Rule::NoContent),
    ("/weir/v1/quarantine/message", Rule::Refused),
    ("/{topic}/examinemessage", Rule::Refused),
    ("/{topic}/ledger/{ledger}/entry/{entry}", Rule::Refused),
    ("/{topic}/subscription/{subscription}/position/{number}", Rule::Refused),
    ("/{topic}/subscription/{subscription}/analyzeBacklog", Rule::RefusedWithExemptions),
];

/// Returns the rule of a route, if it depends on the content of messages.
pub(crate) fn rule(route: &str) -> Option<Rule> {
    RULES.iter().find(|(end, _)| route.ends_with(end)).map(|(_, rule)| *rule)
}

/// Returns whether a role in `auth.read-only-roles` reads a route as a superuser does.
pub(crate) fn is_for_read_only_roles(route: &str) -> bool {
    route.strip_prefix("/weir/v1").is_some_and(|rest| !CONTENT.contains(&rest) && !ROWS.contains(&rest))
}

/// Returns whether reading a route needs the admin token, if there is one and authentication is off.
pub(crate) fn is_read_with_admin_token(route: &str, is_gateway: bool) -> bool {
    const SECRETS: &[&str] = &["/config", "/audit", "/history", "/manifest", "/artifact"];
    let Some(rest) = route.strip_prefix("/weir/v1") else { return rule(route) == Some(Rule::Refused) };
    // A gateway lists topics with its own credentials.
    let lists_topics = is_gateway && (rest.starts_with("/topics") || rest.starts_with("/listing/preview/"));
    rule(route).is_some()
        || ROWS.contains(&rest)
        || lists_topics
        || SECRETS.iter().any(|it| rest.ends_with(it))
}

/// Returns what a method needs on a path template, or `None` if the table has no such row.
pub(crate) fn need(method: &Method, route: &str) -> Option<Need> {
    let method = if method == Method::HEAD { "GET" } else { method.as_str() };
    TABLE.iter().find_map(|(prefixes, rows)| {
        let rest = prefixes.iter().find_map(|prefix| route.strip_prefix(prefix))?;
        let row =
            rows.iter().find(|(methods, path, _)| *path == rest && methods.split(' ').any(|it| it == method));
        row.map(|(.., need)| *need)
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fmt::Write as _;

    use super::*;

    #[test]
    fn every_route_has_exactly_one_row() {
        let served = crate::all_routes().operations.into_iter();
        let mut served: BTreeSet<_> =
            served.map(|it| format!("{} {}", it.method.to_uppercase(), it.path)).collect();
        served.insert("GET /openapi.json".to_owned());
        for (prefixes, rows) in TABLE {
            for (prefix, (methods, path, declared)) in
                prefixes.iter().flat_map(|it| rows.iter().map(move |row| (it, row)))
            {
                for method in methods.split(' ') {
                    let route = format!("{prefix}{path}");
                    assert!(
                        served.remove(&format!("{method} {route}")),
                        "{method} {route} is not served, or has two rows"
                    );
                    assert_eq!(need(&method.parse().unwrap(), &route), Some(*declared));
                }
            }
        }
        assert!(served.is_empty(), "these routes declare no permission: {served:#?}");
    }

    fn describe(need: Need) -> &'static str {
        match need {
            Nothing => "No credentials",
            Role => "Any role",
            OwnTenants => "Any role; limited to its own tenants",
            Metrics => "A role in `auth.metrics-roles`",
            Superuser => "Superuser",
            TenantAdmin => "Tenant admin",
            TableOwner => "Admin of the tenant in `TABLE@TENANT`; superuser for any other table",
            ClassOwner => "Admin of the class's tenant; superuser for an installed class",
            TopicOwner => "Admin of the tenant of `topic`; superuser for RocketMQ or without `topic`",
            Subscriber => "`consume` on `topic`, with the rules of `subscription`; superuser for RocketMQ",
            List => "`produce` or `consume` on the namespace",
            Lookup => "`produce` or `consume`",
            Produce => "`produce`",
            Consume => "`consume`",
        }
    }

    #[test]
    fn every_rule_has_a_route() {
        let routes = crate::all_routes().operations;
        for (end, _) in RULES {
            assert!(routes.iter().any(|route| route.path.ends_with(end)), "no route ends with {end}");
        }
        for route in CONTENT {
            assert!(rule(&format!("/weir/v1{route}")).is_some(), "{route} has no rule");
        }
    }

    #[test]
    fn admin_token_guards_the_topics_of_only_a_gateway_and_never_its_health() {
        for (route, embedded, gateway) in [
            ("/weir/v1/topics", false, true),
            ("/weir/v1/topics/{tenant}/{namespace}", false, true),
            ("/weir/v1/listing/preview/{tenant}/{namespace}", false, true),
            ("/weir/v1/ready", false, false),
            ("/weir/v1/gateway", false, false),
            ("/metrics", false, false),
        ] {
            assert!(need(&Method::GET, route).is_some(), "{route}");
            assert_eq!(
                [false, true].map(|it| is_read_with_admin_token(route, it)),
                [embedded, gateway],
                "{route}"
            );
        }
    }

    fn describe_rule(rule: Rule) -> &'static str {
        match rule {
            Rule::Obeyed => "Obeyed",
            Rule::NoContent => "No content",
            Rule::Refused => "Refused",
            Rule::RefusedWithExemptions => "Refused if a role is exempt",
        }
    }

    #[test]
    fn permission_reference_is_current() {
        let mut page = "# Permissions of REST routes\n\n<!-- Generated by `make docs`. -->\n\n\
            A superuser may call every route, and a tenant's admins have every grant within it. A grant may be on the topic or\n\
            its namespace. With a subscription in the path, that subscription's rules apply too. [Security](../security.md)\n\
            has the rest of the model. The console's static files need no credentials.\n"
            .to_owned();
        let content = [CONTENT, ROWS].concat().join("`, `");
        write!(page, "\nA role in `auth.read-only-roles` may use only GET, and `/manifest/diff` for a list of changes. It reads `/weir/v1` as a superuser does, except for these\nroutes: `{content}`.\n").unwrap();
        page.push_str("\nThe last column is for routes that depend on the content of messages. It says what they do for a caller to whom a\n\
            [required binding](../hide-fields.md) applies.\n");
        for (prefixes, rows) in TABLE {
            let prefix = prefixes[0].replace("/persistent", "/[non-]persistent");
            let title = if prefix.is_empty() { "/" } else { &prefix };
            write!(page, "\n## `{title}`\n\n| Path | Methods | Needs | Required bindings |\n| --- | --- | --- | --- |\n").unwrap();
            for (methods, path, need) in *rows {
                let rule = rule(&format!("{}{path}", prefixes[0])).map_or("", describe_rule);
                let path = if path.is_empty() { "/" } else { path };
                writeln!(
                    page,
                    "| `{path}` | {} | {} | {rule} |",
                    methods.replace(' ', ", "),
                    describe(*need)
                )
                .unwrap();
            }
        }
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/permissions.md");
        if std::env::var_os("WEIR_TESTS_WRITE").is_some() {
            std::fs::write(path, &page).unwrap();
        }
        assert!(std::fs::read_to_string(path).is_ok_and(|stored| stored == page), "run `make docs`");
    }
}
