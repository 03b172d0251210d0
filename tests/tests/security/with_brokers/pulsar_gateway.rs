//! TLS and authentication on both sides of the Pulsar gateway, in front of the shared cluster.
//!
//! That cluster treats a connection without credentials as a superuser, so a refusal shows that a role reached it.

use std::time::SystemTime;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, Received, error, frame, kind};
use weir_tests::pulsar_cluster::{PulsarCluster, TOKEN_KEY, sign, topic_path};
use weir_tests::security::{Login, SUPERUSER, Secrets, setting};
use weir_tests::stock::{Client, DriverError};
use weir_tests::weir::{Home, Weir};
use weir_tests::{process, wait};

use crate::driver::Driver;
use crate::pulsar_gateway::with_brokers::credentials::check_refresh;

const CLIENTS: [Client; 3] = [Client::Java("4.2.4"), Client::Python, Client::Go];

const AUTH_CHALLENGE: u64 = 36;
const AUTH_RESPONSE: u64 = 37;
const AUTHORIZATION_ERROR: u64 = 4;

const PROXY_ROLE: &str = "gateway.pulsar-proxy-role=true";

/// A namespace of the cluster in which `alice` may produce and consume, and the files of its gateways.
struct Fixture {
    cluster: &'static PulsarCluster,
    namespace: String,
    secrets: Secrets,
}

impl Fixture {
    fn create(name: &str) -> Self {
        let cluster = PulsarCluster::shared();
        let fixture = Self { cluster, namespace: cluster.create_namespace(name), secrets: Secrets::new() };
        fixture.secrets.write("secret.key", TOKEN_KEY);
        fixture.grant(&fixture.namespace, "alice");
        fixture
    }

    fn grant(&self, namespace: &str, role: &str) {
        let path = format!("/admin/v2/namespaces/{namespace}/permissions/{role}");
        let _ = self.cluster.call("POST", &path, &json!(["produce", "consume"])).ok();
    }

    /// Adds TLS listeners and authentication, with the cluster's key for tokens.
    fn secure(&self, home: Home) -> Home {
        self.secrets.secure(home).acting_with(&token(SUPERUSER))
    }

    /// Returns a gateway whose proxy role comes from its certificate.
    fn proxy(&self) -> Home {
        self.secure(self.cluster.certified_gateway("proxy")).set(PROXY_ROLE)
    }

    fn token_login(&self, role: &str) -> Login {
        let file = self.secrets.write(&format!("{role}.token"), token(role));
        Login { token_file: Some(file), ..self.secrets.anonymous() }
    }

    fn topic(&self, name: &str) -> String {
        format!("persistent://{}/{name}", self.namespace)
    }

    /// Returns a topic of the second broker, which gateways reach only after a lookup, with a filter for `delay=90`.
    fn filtered_topic(&self, weir: &Weir) -> String {
        let topic = self.topic("t");
        self.cluster.move_topic(&topic, 1);
        let _ = weir.put("/weir/v1/bindings", &binding(&topic)).ok();
        topic
    }

    /// Returns whether the cluster lets a connection list the namespace.
    #[track_caller]
    fn may_list(&self, connection: &mut Connection) -> bool {
        connection.send(kind::GET_TOPICS_OF_NAMESPACE, listing(&self.namespace));
        let response = connection.read();
        assert_eq!(response.body.int(1), Some(7), "{response:?}");
        let is_refused = response.kind == kind::ERROR && response.body.int(2) == Some(AUTHORIZATION_ERROR);
        assert!(is_refused || response.kind == kind::GET_TOPICS_OF_NAMESPACE_RESPONSE, "{response:?}");
        !is_refused
    }

    /// Publishes and consumes through the filter and the gateway's connection to `broker_port`, then deletes the topic.
    #[track_caller]
    fn exchange(&self, weir: &Weir, client: &mut Driver, topic: &str, broker_port: u16) {
        let (name, payload) = (client.name.clone(), format!("from {}", client.name));
        client.subscribe(topic, &name, "");
        client.publish(topic, "", &["rejected\t.delay=0".to_owned(), format!("{payload}\t.delay=90")]);
        client.consume(&name, &[payload]);
        self.cluster.wait_for_backlog(topic, &name, 0);
        let stats = self.cluster.stats(topic);
        let address = stats["subscriptions"][&name]["consumers"][0]["address"].as_str().unwrap();
        let socket = (address.rsplit_once(':').unwrap().1.parse().unwrap(), broker_port);
        assert!(process::tcp_ports(weir.pid()).contains(&socket), "{name} bypasses the gateway: {stats}");
        client.run(&format!("close\tas={name}"));
        let _ = self.cluster.call("DELETE", &format!("{}?force=true", topic_path(topic)), &Value::Null).ok();
    }
}

fn token(role: &str) -> String {
    sign(&json!({ "sub": role }))
}

fn expiring_token(role: &str, seconds: i64) -> String {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    sign(&json!({ "sub": role, "exp": now.saturating_add_signed(seconds) }))
}

fn binding(topic: &str) -> Value {
    json!({ "topic": topic, "filters": [{ "class": "weir.Sql92", "config": { "expression": "delay = 90" } }] })
}

fn listing(namespace: &str) -> Fields {
    Fields::new().int(1, 7).bytes(2, namespace)
}

/// The fields of CONNECT that present a token.
fn presenting(token: &str) -> Fields {
    Fields::new().bytes(5, "token").bytes(3, token)
}

fn connect(weir: &Weir, credentials: Fields) -> (Connection, Received) {
    let mut connection = Connection::raw(weir.pulsar);
    connection.send(kind::CONNECT, Fields::new().bytes(1, "weir-tests").int(4, 21).and(credentials));
    let response = connection.read();
    (connection, response)
}

#[track_caller]
fn accepted(weir: &Weir, credentials: Fields) -> Connection {
    let (connection, response) = connect(weir, credentials);
    assert_eq!(response.kind, kind::CONNECTED, "{}", response.body.text(3));
    connection
}

/// Asserts that `response` is an authentication error with this reason, and that the connection then closes.
#[track_caller]
fn assert_refused((mut connection, response): (Connection, Received), reason: &str) {
    assert_eq!((response.kind, response.body.int(2)), (kind::ERROR, Some(error::AUTHENTICATION)), "{reason}");
    assert!(response.body.text(3).contains(reason), "{}", response.body.text(3));
    assert_eq!(connection.until_closed(), []);
}

#[track_caller]
fn assert_not_authorized(client: &mut Driver, topic: &str) {
    let reply = client.session.request(&format!("consume\tas=s\ttopic={topic}\tsubscription=s"));
    let is_refusal = |message: &str| message.to_lowercase().contains("authoriz");
    assert!(matches!(&reply, Err(DriverError::Error(message)) if is_refusal(message)), "{reply:?}");
}

#[test]
fn stock_clients_pass_their_tokens_through_tls_on_both_sides() {
    let fixture = Fixture::create("tls-tokens");
    let weir = fixture.secure(fixture.cluster.tls_gateway()).start();
    let (url, topic) = (weir.tls_url("pulsar+ssl"), fixture.filtered_topic(&weir));
    for client in CLIENTS {
        let mut alice = Driver::start_as(client, &url, &fixture.token_login("alice"));
        fixture.exchange(&weir, &mut alice, &topic, fixture.cluster.tls_brokers[1].pulsar.port());
    }
    let mut bob = Driver::start_as(Client::Python, &url, &fixture.token_login("bob"));
    assert_not_authorized(&mut bob, &topic);

    let login = fixture.secrets.certificate_login("alice");
    let mut certified = Driver::start_as(CLIENTS[0], &url, &login);
    let reply = certified.session.request(&format!("produce\tas=p\ttopic={topic}"));
    let names_the_key = |message: &str| message.contains("gateway.pulsar-proxy-role");
    assert!(matches!(&reply, Err(DriverError::Error(message)) if names_the_key(message)), "{reply:?}");
}

#[test]
fn stock_clients_with_certificates_use_the_proxy_role() {
    let fixture = Fixture::create("tls-certificates");
    let weir = fixture.proxy().start();
    let (url, topic) = (weir.tls_url("pulsar+ssl"), fixture.filtered_topic(&weir));
    let [alice, bob] = ["alice", "bob"].map(|role| fixture.secrets.certificate_login(role));
    for client in CLIENTS {
        let mut alice = Driver::start_as(client, &url, &alice);
        fixture.exchange(&weir, &mut alice, &topic, fixture.cluster.tls_brokers[1].pulsar.port());
    }
    let mut bob = Driver::start_as(Client::Python, &url, &bob);
    assert_not_authorized(&mut bob, &topic);

    // The search for the last accepted message uses a side connection on behalf of the client.
    let mut go = Driver::start_as(Client::Go, &url, &alice);
    go.publish(&topic, "", &["first\t.delay=90"]);
    go.publish(&topic, "", &["last\t.delay=0"]);
    go.run(&format!("read\tas=reader\ttopic={topic}"));
    go.expect("reader", &["first"]);
    assert!(!go.has_more("reader"));

    // The gateway's own requests: the binary protocol, and the admin API with a redirect to the topic's owner.
    assert_eq!(weir.get(&format!("/admin/v2/persistent/{}", fixture.namespace)), json!([topic]));
    let unknown = weir.call("GET", &format!("/weir/v1/quarantine?topic={topic}&subscription=unknown"), b"");
    assert!(unknown.status == 404 && unknown.reason().contains("unknown"), "{unknown}");
}

#[test]
fn tls_on_one_side_only_still_leads_clients_back_to_the_gateway() {
    let fixture = Fixture::create("tls-one-side");
    let cluster = fixture.cluster;
    for (home, scheme, brokers) in [
        (cluster.gateway(), "pulsar+ssl", cluster.brokers),
        (cluster.tls_gateway(), "pulsar", cluster.tls_brokers),
    ] {
        let weir = fixture.secrets.with_tls(home).start();
        let topic = fixture.filtered_topic(&weir);
        let (url, login) = match scheme {
            "pulsar" => (weir.service_url(), Login::default()),
            _ => (weir.tls_url(scheme), fixture.secrets.anonymous()),
        };
        for client in [Client::Python, Client::Go] {
            let mut client = Driver::start_as(client, &url, &login);
            fixture.exchange(&weir, &mut client, &topic, brokers[1].pulsar.port());
        }
    }
}

#[test]
fn untrusted_or_misnamed_broker_certificate_is_refused() {
    let fixture = Fixture::create("tls-untrusted");
    let (cluster, seed) = (fixture.cluster, fixture.cluster.tls_brokers[0]);
    let untrusted =
        cluster.tls_gateway().set(&setting("gateway.tls-ca-file", &fixture.secrets.path("ca.pem")));
    let misnamed = cluster
        .tls_gateway()
        .set(&format!("gateway.pulsar-service-url=pulsar+ssl://localhost:{}", seed.pulsar.port()))
        .set(&format!("gateway.pulsar-admin-url=https://localhost:{}", seed.admin.port()));
    for (home, reason) in [(untrusted, "UnknownIssuer"), (misnamed, "not valid for name")] {
        let Ok(weir) = home.try_listen() else { panic!("weir did not start") };
        for path in ["/weir/v1/ready".to_owned(), format!("/weir/v1/topics/{}", fixture.namespace)] {
            wait::until(&format!("{reason:?} from {path}"), || {
                let response = weir.call("GET", &path, b"");
                if response.status == 503 && response.to_string().contains(reason) {
                    Ok(())
                } else {
                    Err(response)
                }
            });
        }
        let (_, response) = connect(&weir, presenting(&token("alice")));
        assert_eq!(response.body.int(2), Some(error::SERVICE_NOT_READY), "{response:?}");
        weir.wait_for_log(reason);
    }
}

#[test]
fn bad_credentials_are_refused_before_a_broker_is_contacted_and_are_rate_limited() {
    let fixture = Fixture::create("auth-refusals");
    let weir = fixture.secure(fixture.cluster.gateway()).set("auth.failures-per-minute=2").start();
    // The second broker is contacted only for a client that names it.
    let target = fixture.cluster.brokers[1].pulsar.to_string();
    let forged = || presenting(&fixture.secrets.token("alice"));
    for (credentials, reason) in [
        (Fields::new(), "authentication is required"),
        (Fields::new().bytes(5, "tls"), "authentication is required"),
        (Fields::new().bytes(5, "none").bytes(3, token("alice")), "authentication is required"),
        (presenting(&expiring_token("alice", -60)), "expired"),
        (forged(), "signature"),
    ] {
        assert_refused(connect(&weir, credentials.bytes(6, &target)), reason);
        weir.wait_for_log(reason);
    }
    assert!(!weir.get("/weir/v1/gateway").to_string().contains(&target));
    wait::until("the rate limit", || {
        let reason = connect(&weir, forged()).1.body.text(3);
        if reason.contains("auth.failures-per-minute") { Ok(()) } else { Err(reason) }
    });
}

#[test]
fn client_cannot_use_the_certificate_of_a_gateway_without_a_proxy_role() {
    let fixture = Fixture::create("auth-inherit");
    let weir = fixture.cluster.certified_gateway("admin").start();
    // This leaves TLS sessions with the certificate that a later connection could resume.
    assert_eq!(weir.get(&format!("/admin/v2/persistent/{}", fixture.namespace)), json!([]));
    assert_refused(connect(&weir, Fields::new().bytes(5, "tls")), "Failed to authenticate");
    assert!(!fixture.may_list(&mut accepted(&weir, presenting(&token("bob")))));
}

#[test]
fn proxy_role_names_only_the_authenticated_role() {
    let fixture = Fixture::create("auth-principal");
    let own_token = fixture.secrets.write("gateway.token", token("proxy"));
    // The token decides the gateway's role, although the certificate has another.
    let home = fixture.secure(fixture.cluster.certified_gateway("admin")).set(PROXY_ROLE);
    let weir =
        home.set(&setting("gateway.pulsar-token-file", &own_token)).set("auth.anonymous-role=guest").start();
    let claim = || Fields::new().bytes(7, "alice").bytes(8, token("alice")).bytes(9, "token");
    for (credentials, may_list) in [
        (presenting(&token("alice")), true),
        (presenting(&token("bob")), false),
        (presenting(&token("bob")).and(claim()), false),
        (Fields::new().bytes(5, "tls").and(claim()), false),
        (Fields::new(), false),
    ] {
        let mut connection = accepted(&weir, credentials.clone());
        assert_eq!(fixture.may_list(&mut connection), may_list, "{credentials:?}");
    }
    assert_refused(connect(&weir, presenting(&token("weir-gateway"))), "the gateway's own");
    let (_, response) = connect(&weir, presenting(&token("proxy")));
    assert_eq!((response.kind, response.body.int(2)), (kind::ERROR, Some(AUTHORIZATION_ERROR)));
    let _ = weir.get(&format!("/weir/v1/topics/{}", fixture.namespace));
}

#[test]
fn unverified_token_gives_a_role_only_if_the_brokers_verify_it() {
    let fixture = Fixture::create("auth-claimed");
    let [trusting, default] = [true, false].map(|is_set| {
        fixture.cluster.gateway().set(&format!("gateway.pulsar-verifies-tokens={is_set}")).start()
    });
    assert_refused(
        connect(&trusting, presenting(&fixture.secrets.token("forger"))),
        "Failed to authenticate",
    );
    for (weir, version, method, has_role) in [
        (&trusting, "checked-client", "token", true),
        // The brokers accept this one as anonymous, without looking at its data.
        (&trusting, "anonymous-client", "none", false),
        (&default, "other-client", "token", false),
    ] {
        accepted(weir, Fields::new().bytes(1, version).bytes(5, method).bytes(3, token("alice")));
        weir.wait_for_log(version);
        let line = weir.log().into_iter().find(|line| line.contains(version)).unwrap();
        assert_eq!(line.contains("alice"), has_role, "{line}");
    }
    assert!(trusting.log().iter().all(|line| !line.contains("forger")));
}

#[test]
fn admin_token_never_reaches_a_broker() {
    let fixture = Fixture::create("auth-admin-token");
    // The brokers would accept this one.
    let (cluster, admin_token) = (fixture.cluster, token("alice"));
    for (home, reason) in [
        (cluster.gateway(), "Failed to authenticate"),
        (fixture.secure(cluster.gateway()), "only for weir's admin API"),
        (fixture.proxy(), "only for weir's admin API"),
    ] {
        let weir = home.set(&format!("listen.token={admin_token}")).start();
        assert_refused(connect(&weir, presenting(&admin_token)), reason);
        accepted(&weir, presenting(&token("bob")));
        assert!(weir.log().iter().all(|line| !line.contains(&admin_token)));
    }
}

#[test]
fn gateway_with_a_proxy_role_enforces_the_expiry_of_tokens() {
    let fixture = Fixture::create("auth-expiry");
    let weir = fixture.proxy().start();
    let expiring = |can_refresh: u64| {
        // On a busy machine, the token can expire before it arrives.
        wait::until("a connection", || {
            let flags = Fields::new().int(1, can_refresh).done();
            match connect(&weir, presenting(&expiring_token("alice", 2)).bytes(10, flags)) {
                (connection, Received { kind: kind::CONNECTED, .. }) => Ok(connection),
                (_, refusal) => Err(format!("{refusal:?}")),
            }
        })
    };
    let challenged = |mut connection: Connection, token: &str| {
        let challenge = connection.read();
        assert_eq!(challenge.kind, AUTH_CHALLENGE, "{challenge:?}");
        assert_eq!(challenge.body.message(2).unwrap().text(2), "PulsarAuthRefresh");
        let data = Fields::new().bytes(1, "token").bytes(2, token);
        connection.send(AUTH_RESPONSE, Fields::new().bytes(2, data.done()));
        connection
    };
    let assert_closed = |mut connection: Connection, reason: &str| {
        let response = connection.read();
        assert_refused((connection, response), reason);
    };
    let mut refreshed = std::thread::scope(|scope| {
        scope.spawn(|| assert_closed(expiring(0), "expired"));
        scope.spawn(|| assert_closed(challenged(expiring(1), &token("admin")), "role cannot change"));
        scope.spawn(|| assert_closed(challenged(expiring(1), "a.b.c"), "not a JWT"));
        challenged(expiring(1), &token("alice"))
    });
    assert!(fixture.may_list(&mut refreshed));
}

#[test]
fn stock_client_refreshes_its_token_while_the_gateway_verifies_it() {
    let fixture = Fixture::create("auth-refresh");
    let check = |name: &str, home: Home| {
        let (weir, topic) = (home.start(), fixture.topic(name));
        let _ = weir.put("/weir/v1/bindings", &binding(&topic)).ok();
        check_refresh(fixture.cluster, &weir.service_url(), &topic);
    };
    std::thread::scope(|scope| {
        scope.spawn(|| check("proxied", fixture.proxy()));
        check("passed-through", fixture.secure(fixture.cluster.gateway()));
    });
}

#[test]
fn cached_topics_are_not_listed_for_a_role_that_the_cluster_refuses() {
    let fixture = Fixture::create("auth-listing");
    let weir = fixture.proxy().start();
    let bobs = fixture.cluster.create_namespace("auth-listing-bob");
    fixture.grant(&bobs, "bob");
    let _ = fixture.cluster.call("PUT", &topic_path(&fixture.topic("hidden")), &Value::Null).ok();
    let mut alice = accepted(&weir, presenting(&token("alice")));
    wait::until("the topic to be cached", || {
        alice.send(kind::GET_TOPICS_OF_NAMESPACE, listing(&fixture.namespace));
        let topics = alice.read().body.texts(2);
        if topics == [fixture.topic("hidden")] { Ok(()) } else { Err(format!("{topics:?}")) }
    });

    // Each response belongs to its own request, even if the client gives both the same id.
    let mut bob = accepted(&weir, presenting(&token("bob")));
    bob.write(
        &[&bobs, &fixture.namespace].map(|it| frame(kind::GET_TOPICS_OF_NAMESPACE, listing(it))).concat(),
    );
    let mut responses = [bob.read(), bob.read()];
    responses.sort_by_key(|response| response.kind);
    let [refusal, list] = responses;
    assert_eq!((refusal.kind, refusal.body.int(2)), (kind::ERROR, Some(AUTHORIZATION_ERROR)));
    assert!(!refusal.body.text(3).contains("hidden"));
    assert_eq!((list.kind, list.body.texts(2)), (kind::GET_TOPICS_OF_NAMESPACE_RESPONSE, Vec::new()));
}

#[test]
fn admin_api_follows_the_tenant_admins_and_grants_of_the_cluster() {
    let fixture = Fixture::create("auth-admins");
    let (weir, cluster) = (fixture.proxy().start(), fixture.cluster);
    let tenant = format!("acme-{}", std::process::id());
    let set_admin = |method: &str, role: &str| {
        let info = json!({ "adminRoles": [role], "allowedClusters": ["test"] });
        let _ = cluster.call(method, &format!("/admin/v2/tenants/{tenant}"), &info).ok();
    };
    set_admin("PUT", "owner");
    let _ = cluster.call("PUT", &format!("/admin/v2/namespaces/{tenant}/orders"), &Value::Null).ok();
    fixture.grant(&format!("{tenant}/orders"), "alice");
    let bind = |role: &str, topic: &str| {
        weir.call_as(&token(role), "PUT", "/weir/v1/bindings", binding(topic).to_string().as_bytes()).status
    };
    let topic = format!("persistent://{tenant}/orders/t");
    assert_eq!(bind("alice", &topic), 403);
    assert_eq!(bind("owner", &fixture.topic("t")), 403);
    assert_eq!(bind("owner", "persistent://no-such-tenant/orders/t"), 403);
    assert_eq!(weir.get("/weir/v1/bindings"), json!([]));
    assert_eq!(bind("owner", &topic), 204);
    assert_eq!(weir.get("/weir/v1/bindings")[0]["topic"], topic);

    let list = |role: &str, namespace: &str| {
        weir.call_as(&token(role), "GET", &format!("/admin/v2/namespaces/{namespace}/topics"), b"").status
    };
    assert_eq!([list("alice", &fixture.namespace), list("bob", &fixture.namespace)], [200, 403]);
    assert_eq!(list("alice", "public/no-such-namespace"), 403);

    set_admin("POST", "successor");
    wait::until("the cached admins to expire", || match bind("owner", &topic) {
        403 => Ok(()),
        status => Err(status),
    });
}

#[test]
fn filter_and_listing_rule_see_the_role() {
    let filter = artifacts::read("region", Form::Component);
    let fixture = Fixture::create("caller-role");
    let rule = "[[listing.rules]]\nrole = 'alice'\nproperties = { owner = 'alice' }\n";
    let weir = fixture.proxy().config(rule).start();
    let _ = weir.register("demo.Region", &filter).ok();
    for owner in ["alice", "bob"] {
        let _ =
            fixture.cluster.call("PUT", &topic_path(&fixture.topic(owner)), &json!({ "owner": owner })).ok();
    }
    let (topic, login) = (fixture.topic("alice"), fixture.secrets.certificate_login("alice"));
    weir.bind(&topic, "s", "demo.Region", &json!({ "by_role": true }), "withhold");
    let mut alice = Driver::start_as(Client::Python, &weir.tls_url("pulsar+ssl"), &login);
    let pattern = fixture.topic(".*");
    alice.run(&format!("consume\tas=s\tpattern={pattern}\tsubscription=s\ttype=shared\t.region=bob"));
    alice.publish(&topic, "", &["theirs\t.region=bob", "hers\t.region=alice"]);
    alice.consume("s", &["hers"]);
    assert_eq!(
        fixture.cluster.get(&format!("{}/subscriptions", topic_path(&fixture.topic("bob")))),
        json!([])
    );
}
