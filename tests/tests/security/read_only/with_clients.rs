//! What a consumer learns when it asks about its own subscription.

use serde_json::json;
use weir_tests::security::Secrets;
use weir_tests::stock::Client;
use weir_tests::weir::Home;

use crate::driver::Driver;
use crate::security::clients::grant;

#[test]
fn consumer_may_ask_why_but_learns_neither_the_expression_nor_the_values() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).start();
    grant(&weir, "shop");
    let filter = json!({ "class": "weir.Cel", "config": { "expression": "properties.region == 'wanted'" } });
    let _ = weir
        .put("/weir/v1/bindings", &json!({ "topic": "t", "subscription": "s", "filters": [filter] }))
        .ok();
    let mut client =
        Driver::start_as(Client::Java("4.2.4"), &weir.tls_url("pulsar+ssl"), &secrets.token_login("shop"));
    client.subscribe("t", "all", "");
    client.subscribe("t", "s", "");
    client.publish("t", "", &["a\t.region=hidden", "b\t.region=wanted"]);
    client.consume("s", &["b"]);
    client.expect("all", &["a"]);
    let path = format!(
        "/weir/v1/message/why?topic=t&subscription=s&again=true&message={}",
        client.run("identify\tpayload=a")["id"]
    );
    let ask = |role: &str| weir.call_as(&secrets.token(role), "GET", &path, b"");
    let answer = ask("shop").ok().json();
    let mut decisions = weir.get(&path)["decisions"].take();
    assert!(decisions[0]["filters"][0].as_object_mut().unwrap().remove("expression").is_some());
    assert_eq!(answer["decisions"], decisions);
    assert!(weir.get(&path).to_string().contains("hidden"));
    assert!(["hidden", "wanted"].iter().all(|it| !answer.to_string().contains(it)), "{answer}");
    assert_eq!(ask("stranger").status, 403);
    let _ = weir
        .call("POST", "/admin/v2/namespaces/public/default/permissions/subscription/s", br#"["other"]"#)
        .ok();
    assert_eq!(ask("shop").status, 403);
}
