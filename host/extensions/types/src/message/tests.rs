use super::*;

/// Constructor of a batch view.
type NewView = fn(Arc<[Field]>) -> Messages<'static>;

/// Both property layouts of a view.
const FORMS: [NewView; 2] = [Messages::new, Messages::for_components];

fn fields(names: &[&str]) -> Arc<[Field]> {
    names.iter().map(|name| Field::Property((*name).into())).collect()
}

/// Checks two columns after setting the properties individually and in bulk.
#[track_caller]
fn check(properties: &[(&str, &str)], expected: [Option<&str>; 2]) {
    for new in FORMS {
        let mut messages = new(fields(&["region", "priority"])).recycle();
        // Run twice, so that the second pass uses the learned property order.
        for _ in 0..2 {
            let mut row = messages.row();
            for (name, value) in properties {
                row.property(name, value);
            }
            let first = messages.append(1);
            messages.fill_properties(first, once(properties));
        }
        for row in 0..4 {
            let cells = [0, 1].map(|column| match messages.cell(row, column) {
                Cell::Missing => None,
                Cell::Text(text) => Some(text),
                other => panic!("{other:?}"),
            });
            assert_eq!(cells, expected, "row {row}");
        }
    }
}

#[test]
fn only_requested_properties_are_retained() {
    check(&[("region", "eu"), ("x", "y"), ("priority", "3")], [Some("eu"), Some("3")]);
    check(&[("priority", ""), ("regiom", "eu")], [None, Some("")]);
    check(&[], [None, None]);
}

#[test]
fn last_value_of_a_property_wins() {
    for new in FORMS {
        let mut messages = new(fields(&["region"]));
        messages.row();
        let mut row = messages.row();
        row.property("region", "eu");
        row.property("region", "us");
        let found = [0, 1].map(|row| messages.cell(row, 0));
        assert_eq!(found, [Cell::Missing, Cell::Text("us")]);
    }
}

#[test]
fn numbers_are_parsed_from_text() {
    let texts = ["0", "7", "42", "-1", "+7", "007", "-0", "9223372036854775807", "-9223372036854775808"];
    let numbers = [0, 7, 42, -1, 7, 7, 0, i64::MAX, i64::MIN];
    let no_numbers = ["", " 1", "1 ", "x", "1x", "+", "-", "1.0", "1e3", "--1", "9223372036854775808", "٣"];
    let expected = numbers.map(Cell::Number).into_iter().chain(no_numbers.map(|_| Cell::Missing));
    let expected: Vec<Cell> = expected.collect();
    let lists: Vec<[(&str, &str); 1]> = texts.iter().chain(&no_numbers).map(|text| [("n", *text)]).collect();
    // Read the same property as a number and as text.
    let fields: Arc<[Field]> = [Field::Number("n".into()), Field::Property("n".into())].into();
    for new in FORMS {
        let mut messages = new(fields.clone()).recycle();
        let first = messages.append(lists.len());
        messages.fill_properties(first, lists.iter().map(|list| &list[..]));
        for [(name, text)] in &lists {
            messages.row().property(name, text);
        }
        for row in 0..messages.len() {
            let (n, at) = (row as u32, row % lists.len());
            let found = [messages.cell(n, 0), messages.cell(n, 1)];
            assert_eq!(found, [expected[at], Cell::Text(lists[at][0].1)], "row {row}");
        }
    }
}

#[test]
fn refilling_replaces_earlier_values() {
    let fields: Arc<[Field]> = ["a", "b"]
        .map(|name| Field::Property(name.into()))
        .into_iter()
        .chain([Field::Number("a".into())])
        .collect();
    let long = "x".repeat(10_000);
    for new in FORMS {
        let mut messages = new(fields.clone()).recycle();
        messages.append(3);
        messages.fill_properties(0, [[("a", "1")]; 3].iter().map(|list| &list[..]));
        let lists = [[("b", &*long)], [("a", "2")]];
        messages.fill_properties(1, lists.iter().map(|list| &list[..]));
        let cells = |row| [0, 1, 2].map(|column| messages.cell(row, column));
        assert_eq!(cells(0), [Cell::Text("1"), Cell::Missing, Cell::Number(1)]);
        assert_eq!(cells(1), [Cell::Missing, Cell::Text(&long), Cell::Missing]);
        assert_eq!(cells(2), [Cell::Text("2"), Cell::Missing, Cell::Number(2)]);
    }
}

#[test]
fn names_of_equal_length_are_distinguished() {
    check(&[("tenant", "a"), ("source", "b"), ("order-id", "c"), ("trace", "d")], [None, None]);
}

#[test]
fn property_order_can_vary_between_rows() {
    // The order changes with every third row.
    let values: Vec<String> = (0..100).map(|n| n.to_string()).collect();
    let list = |n: usize| {
        let mut list = vec![("region", &*values[n]), ("x", "y"), ("priority", &*values[99 - n])];
        list.rotate_left(n / 3 % 3);
        list.truncate(3 - usize::from(n.is_multiple_of(7)));
        list
    };
    let lists: Vec<Vec<(&str, &str)>> = (0..100).map(list).collect();
    for new in FORMS {
        let mut messages = new(fields(&["priority", "region", "another"])).recycle();
        assert_eq!(messages.append(3), 0);
        let first = messages.append(100);
        messages.fill_properties(first, lists.iter().map(Vec::as_slice));
        for (n, list) in lists.iter().enumerate() {
            for (column, name) in ["priority", "region", "another"].into_iter().enumerate() {
                let value = list.iter().find(|(other, _)| *other == name).map(|(_, value)| Cell::Text(value));
                let row = u32::try_from(first + n).unwrap();
                assert_eq!(messages.cell(row, column), value.unwrap_or(Cell::Missing), "{name} of {n}");
            }
        }
        assert_eq!((messages.len(), messages.cell(2, 0)), (103, Cell::Missing));
    }
}

#[test]
fn uniform_fast_path_can_end_at_any_row() {
    const DIGITS: &str = "123456789012345678";
    let fields: Arc<[Field]> = [Field::Property("amount".into()), Field::Number("amount".into())].into();
    let others =
        [vec![], vec![("amount", "")], vec![("amount", "-7")], vec![("amoumt", "1"), ("amount", "x")]];
    for new in FORMS {
        let mut messages = new(fields.clone());
        for (length, other) in
            (1..DIGITS.len()).flat_map(|length| others.iter().map(move |other| (length, other)))
        {
            for at in [0, 1, 9, 998, 999] {
                let mut lists: Vec<_> =
                    (0..1000).map(|n| vec![("amount", &DIGITS[..length + n / 700])]).collect();
                lists[at].clone_from(other);
                messages = messages.recycle();
                messages.append(lists.len());
                messages.fill_properties(0, lists.iter().map(Vec::as_slice));
                for (row, list) in (0..).zip(&lists) {
                    let text = list.last().map(|(_, text)| *text);
                    let expected =
                        [text.map(Cell::Text), text.and_then(|text| text.parse().ok()).map(Cell::Number)];
                    let found = [messages.cell(row, 0), messages.cell(row, 1)];
                    assert_eq!(
                        found,
                        expected.map(|cell| cell.unwrap_or(Cell::Missing)),
                        "{length} {at} {row}"
                    );
                }
            }
        }
    }
}

#[test]
fn similar_names_of_every_length_are_distinguished() {
    const LETTERS: &str = "abcdefghijklmnopqrs";
    for (new, length) in FORMS.into_iter().flat_map(|new| (1..LETTERS.len()).map(move |length| (new, length)))
    {
        let name = &LETTERS[..length];
        let changed = (0..length).map(|at| format!("{}Z{}", &name[..at], &name[at + 1..]));
        for other in changed.chain([length - 1, length + 1].map(|length| LETTERS[..length].to_owned())) {
            let mut lists = [[(name, "x")]; 20];
            lists[10][0].0 = &other;
            let mut messages = new(fields(&[name])).recycle();
            messages.append(lists.len());
            messages.fill_properties(0, lists.iter().map(|list| &list[..]));
            let found = [9, 10, 11].map(|row| messages.text(row, 0));
            assert_eq!(found, [Some("x"), None, Some("x")], "{name} and {other}");
        }
    }
}

#[test]
fn excess_property_lists_are_ignored() {
    let fields: Arc<[Field]> = [Field::Number("n".into())].into();
    for new in FORMS {
        let mut messages = new(fields.clone());
        // The second batch has spare capacity.
        for n in [100, 10] {
            messages = messages.recycle();
            messages.append(n);
            messages.fill_properties(0, std::iter::repeat(&[("n", "1")][..]));
        }
        messages.append(1);
        assert_eq!([9, 10].map(|row| messages.cell(row, 0)), [Cell::Number(1), Cell::Missing]);
    }
}

#[test]
fn columns_are_filled_by_name_lookup() {
    let fields: Arc<[Field]> = [Field::Property("a".into()), Field::Number("b".into())].into();
    let get = |text: &'static str, name: &str| {
        let mut pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        pairs.find(|(own, _)| *own == name).map(|(_, value)| value)
    };
    for new in FORMS {
        let mut messages = new(fields.clone()).recycle();
        messages.row().property("a", "0");
        let first = messages.append(4);
        messages.look_up_properties(first, &["a=1", "b=2 a=3", "b=x", ""], get);
        let cells = |row| [0, 1].map(|column| messages.cell(row, column));
        assert_eq!(cells(0), [Cell::Text("0"), Cell::Missing]);
        assert_eq!(cells(1), [Cell::Text("1"), Cell::Missing]);
        assert_eq!(cells(2), [Cell::Text("3"), Cell::Number(2)]);
        assert_eq!([cells(3), cells(4)], [[Cell::Missing; 2]; 2]);
    }
}

#[test]
fn any_number_and_order_of_properties_is_supported() {
    for number in 0..12 {
        let names: Vec<String> = (0..number).map(|n| format!("p{n}")).collect();
        for (region, priority) in [(0, number), (number, 0), (number / 2, number / 2)] {
            let mut properties: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "x")).collect();
            properties.insert(region, ("region", "eu"));
            check(&properties, [Some("eu"), None]);
            properties.insert(priority, ("priority", "3"));
            check(&properties, [Some("eu"), Some("3")]);
        }
    }
}

#[test]
fn named_fields_have_their_cell_kinds() {
    let all: Arc<[Field]> = Field::NAMED.map(|(_, field)| field).into();
    let mut messages = Messages::new(all.clone());
    let payload = Bytes::from_static(b"\x00\xff");
    let mut row = messages.row();
    row.text(&Field::Key, "k");
    row.bytes(&Field::OrderingKey, b"\xfe");
    row.number(&Field::EventTime, -1);
    row.payload(&payload);
    messages.row();
    let found: Vec<Cell> = (0..all.len()).map(|column| messages.cell(0, column)).collect();
    use Cell::{Missing, Number, Text};
    let (ordering_key, sent) = (Cell::Bytes(b"\xfe"), Cell::Bytes(b"\x00\xff"));
    let until_event_time = vec![Text("k"), ordering_key, Missing, Missing, Missing, Number(-1)];
    let expected = [until_event_time, vec![Missing; 5], vec![sent], vec![Missing; 13]].concat();
    assert_eq!(found, expected);
    assert!((0..all.len()).all(|column| messages.cell(1, column) == Missing), "unset cells are missing");
}

#[test]
fn recycled_batch_is_empty_and_reusable() {
    let mut messages = Messages::new(fields(&["a"]));
    {
        let value = String::from("gone");
        let mut first = Messages::new(fields(&["a"]));
        first.row().property("a", &value);
        messages = std::mem::replace(&mut messages, first.recycle());
        drop(value);
    }
    assert!(messages.is_empty());
    messages.row().property("a", "1");
    assert_eq!((messages.len(), messages.cell(0, 0)), (1, Cell::Text("1")));
}
