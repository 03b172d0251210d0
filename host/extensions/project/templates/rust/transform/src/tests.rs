use weir_plugin_api::testing::TestMessage;

use super::*;

#[test]
fn masks_digits_and_removes_the_user() -> Result<(), Error> {
    let mut transform = Transform { mask: "#".into() };
    let changes = TestMessage::new().payload("room 12").transform(&mut transform)?;
    assert_eq!(changes, Changes::new().payload("room ##").remove_property("user"));
    Ok(())
}
