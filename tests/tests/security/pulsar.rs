//! Pulsar's permission model on the embedded broker. `with_brokers` checks the table against a real Pulsar.

pub(crate) mod with_brokers;
pub(crate) mod with_clients;

use serde_json::{Value, json};
use weir_tests::http::{self, HttpResponse};
use weir_tests::pulsar::{Connection, Fields, Received, kind};
use weir_tests::reference::BrokerAddresses;
use weir_tests::security::{SUPERUSER, Secrets};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

const AUTHORIZATION_ERROR: u64 = 4;

/// The roles of [`TABLE`], by their letters.
const ROLES: [(char, &str); 6] = [
    ('o', "owner"),      // an admin of the tenant
    ('p', "producer"),   // produce on the namespace
    ('c', "consumer"),   // consume on the namespace
    ('l', "listed"),     // consume on the namespace, and the only role of the subscription `private`
    ('t', "topic-only"), // produce and consume on the topic
    ('n', "nobody"),
];

/// Each operation, and the roles that may perform it. A superuser may perform all.
///
/// `~` is the tenant, `@` the namespace and `#` the topic. A refused change must leave the next role's
/// outcome as it is, so an allowed operation may fail for another reason.
const TABLE: &[(&str, &str)] = &[
    ("LOOKUP", "opclt"),
    ("PARTITIONS", "opclt"),
    ("PRODUCE", "opt"),
    ("SUBSCRIBE open", "oclt"),
    ("SUBSCRIBE private", "ol"),
    ("LIST", "opcl"),
    ("WATCH", "opcl"),
    ("GET /admin/v2/clusters", "opcltn"),
    ("GET /admin/v2/tenants", ""),
    ("GET /admin/v2/tenants/~", "o"),
    ("GET /admin/v2/brokers/leaderBroker", ""),
    ("GET /admin/v2/namespaces/~", "o"),
    ("PUT /admin/v2/namespaces/~/new {}", "o"),
    ("GET /admin/v2/namespaces/@", "o"),
    ("GET /admin/v2/namespaces/@/topics", "opcl"),
    ("GET /admin/v2/namespaces/@/retention", "o"),
    ("GET /admin/v2/namespaces/@/entryFilters", "o"),
    ("POST /admin/v2/namespaces/@/messageTTL 3600", "o"),
    ("GET /admin/v2/namespaces/@/permissions", "o"),
    ("POST /admin/v2/namespaces/@/permissions/other [\"consume\"]", "o"),
    ("GET /admin/v2/persistent/@", "opcl"),
    ("PUT /admin/v2/persistent/@/new {}", "o"),
    ("DELETE /admin/v2/persistent/@/new", "o"),
    ("GET /lookup/v2/topic/persistent/#", "opclt"),
    ("GET /admin/v2/persistent/#/partitions", "opclt"),
    ("GET /admin/v2/persistent/#/stats", "opclt"),
    ("GET /admin/v2/persistent/#/internalStats", "opclt"),
    ("GET /admin/v2/persistent/#/properties", "opclt"),
    ("PUT /admin/v2/persistent/#/properties {\"a\":\"b\"}", "o"),
    ("GET /admin/v2/persistent/#/permissions", "o"),
    ("POST /admin/v2/persistent/#/permissions/other [\"consume\"]", "o"),
    ("GET /admin/v2/persistent/#/subscriptions", "oclt"),
    ("GET /admin/v2/persistent/#/lastMessageId", "oclt"),
    ("GET /admin/v2/persistent/#/examinemessage?initialPosition=earliest&messagePosition=1", "oclt"),
    ("PUT /admin/v2/persistent/#/subscription/made {\"ledgerId\":-1,\"entryId\":-1}", "oclt"),
    ("POST /admin/v2/persistent/#/subscription/open/skip_all", "oclt"),
    ("POST /admin/v2/persistent/#/subscription/private/skip_all", "ol"),
    ("POST /admin/v2/persistent/#/subscription/private/resetcursor/1", "ol"),
    ("GET /admin/v2/schemas/#/schema", "opclt"),
    ("POST /admin/v2/schemas/#/schema {\"type\":\"STRING\",\"schema\":\"\",\"properties\":{}}", "opt"),
    ("DELETE /admin/v2/persistent/#/truncate", "o"),
];

/// weir or a real broker.
pub(crate) struct Server<'a> {
    pub(crate) addresses: BrokerAddresses,
    pub(crate) token: &'a dyn Fn(&str) -> String,
    pub(crate) tenant: String,
}

impl Server<'_> {
    fn expand(&self, text: &str) -> String {
        text.replace('#', "@/secret-name").replace('@', "~/shop").replace('~', &self.tenant)
    }

    /// Follows a real cluster's redirects to its other broker.
    fn call(&self, role: &str, line: &str) -> HttpResponse {
        let line = self.expand(line);
        let mut words = line.splitn(3, ' ');
        let (method, path, body) =
            (words.next().unwrap(), words.next().unwrap(), words.next().unwrap_or_default());
        let authorization = format!("Bearer {}", (self.token)(role));
        let headers = [("Content-Type", "application/json"), ("Authorization", &authorization)];
        let mut response = http::call(self.addresses.admin, method, path, &headers, body.as_bytes()).unwrap();
        while let (307, Some(location)) = (response.status, &response.location) {
            let location = location.strip_prefix("http://").unwrap();
            let (address, path) = location.split_at(location.find('/').unwrap());
            response = http::call(address.parse().unwrap(), method, path, &headers, body.as_bytes()).unwrap();
        }
        response
    }

    pub(crate) fn set_up(&self, cluster: &str) {
        for line in [
            &format!(
                "PUT /admin/v2/tenants/~ {}",
                json!({ "adminRoles": ["owner"], "allowedClusters": [cluster] })
            ),
            "PUT /admin/v2/namespaces/@ {}",
            "PUT /admin/v2/persistent/# {}",
            "PUT /admin/v2/persistent/#/subscription/open {\"ledgerId\":-1,\"entryId\":-1}",
            "PUT /admin/v2/persistent/#/subscription/private {\"ledgerId\":-1,\"entryId\":-1}",
            "POST /admin/v2/namespaces/@/permissions/producer [\"produce\"]",
            "POST /admin/v2/namespaces/@/permissions/consumer [\"consume\"]",
            "POST /admin/v2/namespaces/@/permissions/listed [\"consume\"]",
            "POST /admin/v2/namespaces/@/permissions/subscription/private [\"listed\"]",
            "POST /admin/v2/persistent/#/permissions/topic-only [\"produce\",\"consume\"]",
        ] {
            wait::until(line, || match self.call(SUPERUSER, line) {
                response if response.status < 300 => Ok(()),
                response => Err(response.to_string()),
            });
        }
    }

    /// Returns the text of the refusal, if the role is refused.
    fn refusal(&self, role: &str, operation: &str) -> Option<String> {
        if operation.contains('/') {
            let response = self.call(role, operation);
            return [401, 403].contains(&response.status).then(|| response.to_string());
        }
        let (topic, namespace) = (self.expand("persistent://#"), self.expand("@"));
        let mut connection = connect(self.addresses, &(self.token)(role));
        let mut ask = |command, fields| {
            connection.send(command, fields);
            connection.read()
        };
        // Each response type has the error's code and text in other fields.
        let (response, code, text): (Received, _, _) =
            match operation.split_once(' ').unwrap_or((operation, "")) {
                ("LOOKUP", _) => (ask(kind::LOOKUP, Fields::new().bytes(1, &topic).int(2, 1)), 6, 7),
                ("PARTITIONS", _) => {
                    (ask(kind::PARTITIONED_METADATA, Fields::new().bytes(1, &topic).int(2, 1)), 4, 5)
                }
                ("LIST", _) => {
                    (ask(kind::GET_TOPICS_OF_NAMESPACE, Fields::new().int(1, 1).bytes(2, &namespace)), 2, 3)
                }
                ("WATCH", _) => {
                    let watch = Fields::new().int(1, 1).int(2, 1).bytes(3, &namespace);
                    (ask(kind::WATCH_TOPIC_LIST, watch.bytes(4, self.expand("persistent://@/.*"))), 2, 3)
                }
                ("PRODUCE", _) => (connection.producer(&topic, 1, 1), 2, 3),
                (_, subscription) => (connection.subscribe(&topic, subscription, 1, 1), 2, 3),
            };
        let (code, text) = if response.kind == kind::ERROR { (2, 3) } else { (code, text) };
        let has_error = [kind::ERROR, kind::LOOKUP_RESPONSE, kind::PARTITIONED_METADATA_RESPONSE]
            .contains(&response.kind);
        (has_error && response.body.int(code) == Some(AUTHORIZATION_ERROR)).then(|| response.body.text(text))
    }

    /// Returns the rows in which the server differs from [`TABLE`], and the text of all refusals.
    pub(crate) fn differences(&self) -> (Vec<String>, String) {
        let (mut differences, mut refusals) = (Vec::new(), String::new());
        for (operation, expected) in TABLE {
            let mut allowed = String::new();
            for (letter, role) in ROLES {
                match self.refusal(role, operation) {
                    None => allowed.push(letter),
                    Some(text) => refusals += &text,
                }
            }
            assert_eq!(self.refusal(SUPERUSER, operation), None, "{operation}");
            differences.extend(
                (allowed != *expected).then(|| format!("{operation}: {allowed}, expected {expected}")),
            );
        }
        (differences, refusals)
    }
}

fn connect(addresses: BrokerAddresses, token: &str) -> Connection {
    let mut connection = Connection::raw(addresses.pulsar);
    connection.send(
        kind::CONNECT,
        Fields::new().bytes(1, "weir-tests").bytes(3, token).int(4, 21).bytes(5, "token"),
    );
    assert_eq!(connection.read().kind, kind::CONNECTED);
    connection
}

fn addresses(weir: &Weir) -> BrokerAddresses {
    BrokerAddresses { pulsar: weir.pulsar, admin: weir.admin }
}

#[test]
fn roles_may_do_what_the_table_says_also_after_a_restart() {
    let secrets = Secrets::new();
    let token = |role: &str| secrets.token(role);
    let server =
        |weir: &Weir| Server { addresses: addresses(weir), token: &token, tenant: "acme".to_owned() };
    let weir = secrets.secure(Home::new()).start();
    server(&weir).set_up("standalone");
    let weir = weir.kill().start();
    let (differences, refusals) = server(&weir).differences();
    assert!(differences.is_empty(), "{differences:#?}");
    assert!(refusals.contains("is not authorized") && !refusals.contains("secret-name"), "{refusals}");
}

#[test]
fn revocation_closes_only_the_connections_that_use_the_grant() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).start();
    let token = |role: &str| secrets.token(role);
    let server = Server { addresses: addresses(&weir), token: &token, tenant: "acme".to_owned() };
    server.set_up("standalone");
    let topic = server.expand("persistent://#");
    let [mut producer, mut consumer, mut watcher, mut owner] =
        ["producer", "consumer", "listed", "owner"].map(|role| connect(server.addresses, &token(role)));
    assert_eq!(producer.producer(&topic, 1, 1).kind, kind::PRODUCER_SUCCESS);
    assert_eq!(owner.producer(&topic, 1, 1).kind, kind::PRODUCER_SUCCESS);
    assert_eq!(consumer.subscribe(&topic, "open", 1, 1).kind, kind::SUCCESS);
    let watch = Fields::new().int(1, 1).int(2, 1).bytes(3, "acme/shop").bytes(4, "persistent://acme/shop/.*");
    watcher.send(kind::WATCH_TOPIC_LIST, watch);
    assert_eq!(watcher.read().kind, kind::WATCH_TOPIC_LIST_SUCCESS);

    for (mut connection, change) in [
        (consumer, "POST /admin/v2/namespaces/@/permissions/subscription/open [\"listed\"]"),
        (watcher, "DELETE /admin/v2/namespaces/@/permissions/listed"),
        (producer, "POST /admin/v2/namespaces/@/permissions/producer [\"consume\"]"),
        (owner, "POST /admin/v2/tenants/~ {\"adminRoles\":[],\"allowedClusters\":[\"standalone\"]}"),
    ] {
        connection.send(kind::PING, Fields::new());
        assert_eq!(connection.read().kind, kind::PONG, "before {change}");
        let _ = server.call(SUPERUSER, change).ok();
        connection.until_closed();
    }
    weir.wait_for_log("was revoked");
}

#[test]
fn grants_end_with_their_topic_namespace_and_tenant() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).start();
    let token = |role: &str| secrets.token(role);
    let server = Server { addresses: addresses(&weir), token: &token, tenant: "acme".to_owned() };
    server.set_up("standalone");
    let paths = ["persistent/#", "namespaces/@", "tenants/~"];
    let deletions = paths.iter().map(|path| format!("DELETE /admin/v2/{path}"));
    for line in deletions.chain(paths.iter().rev().map(|path| format!("PUT /admin/v2/{path}"))) {
        let _ = server.call(SUPERUSER, &line).ok();
    }
    let weir = weir.kill().start();
    assert_eq!(weir.get("/admin/v2/persistent/acme/shop/secret-name/permissions"), json!({}));
    assert_eq!(weir.get("/admin/v2/tenants/acme")["adminRoles"], json!([]));
    assert_eq!(weir.get("/weir/v1/audit").to_string().matches("all, by deletion").count(), 3);
}

#[test]
fn proxy_cannot_lend_its_role_to_another_principal() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).start();
    let mut connection = Connection::raw(weir.pulsar);
    let connect =
        Fields::new().bytes(1, "proxy").bytes(3, secrets.token(SUPERUSER)).int(4, 21).bytes(5, "token");
    connection.send(kind::CONNECT, connect.bytes(7, "someone"));
    let responses = connection.until_closed();
    assert_eq!(Vec::from_iter(responses.iter().map(|it| it.body.int(2))), [Some(AUTHORIZATION_ERROR)]);
}

#[test]
fn grants_can_come_with_a_namespace_and_for_many_topics() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).start();
    let _ = weir
        .put("/admin/v2/tenants/acme", &json!({ "adminRoles": ["owner"], "allowedClusters": ["standalone"] }))
        .ok();
    let policies =
        json!({ "auth_policies": { "namespace_auth": { "app": ["produce"] }, "destination_auth": null } });
    let _ = weir.put("/admin/v2/namespaces/acme/shop", &policies).ok();
    for topic in ["acme/shop/t", "public/default/t"] {
        let _ = weir.call("PUT", &format!("/admin/v2/persistent/{topic}"), b"").ok();
    }
    let post = |verb: &str, topics: &[&str]| {
        let items =
            topics.iter().map(|topic| json!({ "topic": topic, "role": "app", "actions": ["consume"] }));
        let path = format!("/admin/v2/namespaces/{verb}PermissionsOnTopics");
        let response = weir.call_as(
            &secrets.token("owner"),
            "POST",
            &path,
            Value::from_iter(items).to_string().as_bytes(),
        );
        (response.status, weir.get("/admin/v2/persistent/acme/shop/t/permissions")["app"].clone())
    };
    assert_eq!(post("grant", &["acme/shop/t", "public/default/t"]), (403, json!(["produce"])));
    assert_eq!(post("grant", &["acme/shop/t"]), (204, json!(["produce", "consume"])));
    assert_eq!(post("revoke", &["acme/shop/t"]), (204, json!(["produce"])));
}
