use super::{TestListing, TestMessage};
use crate::{Error, Field, Fields, Message, MessageFilter, Mode, Request, Set, TopicLister, Topics, Verdict};

/// Accepts the messages that satisfy a condition.
struct Condition(fn(&Message<'_>) -> Result<bool, Error>);

impl MessageFilter for Condition {
    type Config = ();
    const CLASS: &'static str = "test.Condition";
    const READS: Fields = Fields::number("n").and_schema().and(Field::Payload).and_role();

    fn new((): ()) -> Result<Self, Error> {
        Ok(Self(|_| Ok(true)))
    }

    fn reads(&self) -> Fields {
        Self::READS.and(Field::EventTime).and_configured_of_consumer("n")
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        self.0(message).map(Verdict::accept_if)
    }
}

#[test]
fn filter_reads_the_fields_that_were_set() {
    let message = TestMessage::new().property("n", "7").consumer_property("n", "c").role("r").event_time(9);
    let message = message.payload("[1, 2]").schema("JSON", "{}", 3);
    let mut full = Condition(|message| {
        let schema = message.schema().unwrap();
        assert_eq!((schema.kind, schema.definition, schema.version), ("JSON", &b"{}"[..], Some(3)));
        assert_eq!((message.number("n"), message.event_time()), (Some(7), Some(9)));
        assert_eq!((message.consumer_property("n"), message.role()), (Some("c"), Some("r")));
        Ok(message.json::<Vec<u8>>()? == [1, 2])
    });
    assert_eq!(message.evaluate(&mut full).unwrap(), Verdict::Accept);

    let mut empty = Condition(|message| {
        assert_eq!((message.schema(), message.number("n")), (None, None));
        Ok(message.payload()?.is_empty())
    });
    assert_eq!(TestMessage::new().property("n", "x").evaluate(&mut empty).unwrap(), Verdict::Accept);
}

#[test]
#[should_panic(expected = "Field::Key is not among the fields")]
fn undeclared_field_panics() {
    drop(TestMessage::new().key("k").evaluate(&mut Condition(|message| Ok(message.key().is_some()))));
}

#[test]
fn error_is_located_in_the_filter() {
    for (line, mut filter) in [
        (line!(), Condition(|_| Err(Error::new("no")))),
        (line!(), Condition(|_| Ok("x".parse::<bool>()?))),
        (line!(), Condition(|message| Ok(message.json::<u8>()? > 1))),
    ] {
        let logged = TestMessage::new().evaluate(&mut filter).unwrap_err().with_location();
        assert!(logged.contains(&format!(" (at {}:{line}:", file!())), "{logged}");
    }
    assert_eq!(["no"].map(Error::new)[0].with_location(), "no");
}

/// Lists a team's topics except temporary ones, and the topic that is named after the role.
struct Team;

impl TopicLister for Team {
    type Config = ();
    const CLASS: &'static str = "test.Team";

    fn new((): ()) -> Result<Self, Error> {
        Ok(Self)
    }

    fn answer<'t>(&mut self, request: &Request, topics: &Topics<'t>) -> Result<Set<'t>, Error> {
        let role = request.role.as_ref().ok_or_else(|| Error::new("no role"))?;
        let own = topics.named(&[format!("persistent://a/b/{role}"), format!("persistent://a/c/{role}")])?;
        let lasting = topics.all().difference(&topics.matching("a/b/tmp.")?)?;
        topics.with_property("team", &request.properties["team"]).intersect(&lasting)?.union(&own)
    }
}

#[test]
fn lister_sees_the_topics_of_the_namespace_and_mode() {
    let red = [("team", "red")];
    let listing = TestListing::new("a/b").property("team", "red").topic("other", &[]);
    let listing = listing.topic("tmp1", &red).topic("tmp12", &red).topic("non-persistent://a/b/live", &red);
    assert_eq!(listing.list(&mut Team).unwrap_err().message(), "no role");
    let listing = listing.role("ann");
    assert_eq!(listing.list(&mut Team).unwrap(), ["persistent://a/b/ann", "persistent://a/b/tmp12"]);
    assert_eq!(listing.mode(Mode::NonPersistent).list(&mut Team).unwrap(), ["non-persistent://a/b/live"]);
}
