use weir_plugin_api::testing::TestMessage;

use super::*;

#[test]
fn selects_orders() -> Result<(), Error> {
    let verdict = |order: &str| TestMessage::new().payload(order).evaluate(&mut Filter);
    assert_eq!(verdict(r#"{"id": "DE-1", "quantity": 50}"#)?, Verdict::Accept);
    assert_eq!(verdict(r#"{"id": "US-1", "quantity": 50}"#)?, Verdict::Reject);
    Ok(())
}
