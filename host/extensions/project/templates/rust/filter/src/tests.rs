use weir_plugin_api::testing::TestMessage;

use super::*;

#[test]
fn accepts_only_priorities_above_the_threshold() -> Result<(), Error> {
    let mut filter = Filter { above: 5 };
    let message = |priority| TestMessage::new().payload(format!(r#"{{"priority": {priority}}}"#));
    assert_eq!(message(6).evaluate(&mut filter)?, Verdict::Accept);
    assert_eq!(message(5).evaluate(&mut filter)?, Verdict::Reject);
    assert!(TestMessage::new().payload("{}").evaluate(&mut filter).is_err());
    Ok(())
}
