use weir_plugin_api::testing::TestListing;

use super::*;

#[test]
fn lists_own_and_shared_topics() -> Result<(), Error> {
    let names = TestListing::new("shop/eu")
        .topic("blue", &[("team", "blue")])
        .topic("news", &[("team", "all")])
        .topic("red", &[("team", "red")])
        .property("team", "red")
        .list(&mut Lister)?;
    let expected = ["persistent://shop/eu/news", "persistent://shop/eu/red"];
    assert_eq!(names, expected);
    Ok(())
}
