use std::sync::Arc;

mod exports;

use crate::{FileOptions, ParseError, Table, TableName, scope};

const PLAIN: &str = "id,name,tier\n007,\"Bond, James\",gold\n8,Zoë,\n";

fn read(file: &[u8], key: &str) -> Result<Table, ParseError> {
    Table::parse(file, FileOptions::new(key, 1 << 20)).map(|parsed| parsed.table)
}

const MAGIC: &[u8] = b"weir table\0";

fn unpack(file: &[u8]) -> Result<Table, ParseError> {
    let options = FileOptions { format: Some("weir"), ..FileOptions::new("id", 1 << 20) };
    Table::parse(file, options).map(|parsed| parsed.table)
}

fn parse(text: &str) -> Table {
    read(text.as_bytes(), "id").unwrap_or_else(|error| panic!("{text:?}: {error}"))
}

#[test]
fn sparse_rows_are_refused_at_the_first_line_beyond_the_limit() {
    let members = String::from_iter((0..250).map(|n| format!(r#","f{n}":1"#)));
    let rows = String::from_iter((1..5000).map(|id| format!("{{\"id\":{id},\"f249\":1}}\n")));
    let error = read(format!("{{\"id\":0{members}}}\n{rows}").as_bytes(), "id").unwrap_err().to_string();
    let fewer = String::from_iter(rows.split_inclusive('\n').take(1000));
    let table = parse(&format!("{{\"id\":0{members}}}\n{fewer}"));
    assert_eq!((table.len(), table.get("1000").unwrap().cell(250).text()), (1001, Some("1")));
    // A row has about 1,254 bytes.
    assert!(error.starts_with("line 1674: the stored rows would exceed 2097152 bytes"), "{error}");
}

#[test]
fn json_beyond_the_limits_is_refused_with_its_cause() {
    let members = String::from_iter((0..1000).map(|n| format!(r#","f{n}":1"#)));
    for (file, expected) in [
        (format!(r#"{{"id":1{members}}}"#), "at most 256 columns"),
        (format!(r#"{{"id":1,"a":{}{}}}"#, "[".repeat(128), "]".repeat(128)), "invalid JSON"),
        (r#"{"id":1,"a":[{"b":1e999}]}"#.to_owned(), "invalid JSON"),
        ("[{\"id\":1},\n2,\n3]".to_owned(), "line 2: each item of the array must be an object"),
        ("[{\"id\":1},\n2,\n3".to_owned(), "line 3: invalid JSON"),
    ] {
        let error = read(file.as_bytes(), "id").unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn cells_are_text() {
    let table = parse(PLAIN);
    assert_eq!(table.get("007").unwrap().to_json(), r#"{"id":"007","name":"Bond, James","tier":"gold"}"#);
    assert_eq!(table.get("8").unwrap().to_json(), r#"{"id":"8","name":"Zoë","tier":""}"#);
    assert!(table.get("7").is_none() && table.get("").is_none());
}

#[test]
fn files_as_people_save_them_give_the_same_table() {
    let utf16 = format!("\u{feff}{}", PLAIN.replace('\n', "\r\n"))
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let texts = [
        "id|name|tier\n007|Bond, James|gold\n8|Zoë|\n(2 rows)\n",
        "\"id\", \"name\", \"tier\"\n\"007\", \"Bond, James\", \"gold\"\n8, \"Zoë\", \"\"\n",
        "id,\"name\n\",tier\r\n007,\"Bond, James\",gold\r\n8,Zoë,\r\n",
        "[{\"id\":\"007\",\"name\":\"Bond, James\",\"tier\":\"gold\"},\n{\"id\":8,\"name\":\"Zoë\",\"tier\":\"\"}]\n",
        "id;name;tier\n007;Bond, James;gold\n8;Zoë;\n",
        "id\tname\ttier\n007\tBond, James\tgold\n8\tZoë\t",
        "\u{feff}ID,Name,TIER\r\n007,\"Bond, James\",gold\r\n\r\n,,\r\n8,Zoë,\r\n",
        "sep=;\nCustomers of 30 December;;\n;;\n\"Id\";name;tier;\n007;Bond, James;gold;\n8;Zoë;;\n",
        "name , id ,tier\n\"Bond, James\", 007 ,gold\nZoë,8,\nname,ID,tier\nZoë,8,\n",
        ",id,name,tier\n0,007,\"Bond, James\",gold\n1,8,Zoë,\n",
        "{\"id\":\"007\",\"Name\":\"Bond, James\",\"tier\":\"gold\"}\n\n{\"tier\":\"\",\"name\":\"Zo\\u00eb\",\"ID\":8}",
    ];
    for file in texts.map(Vec::from).into_iter().chain([utf16]) {
        let table = read(&file, "Id").unwrap();
        assert_eq!(table.content(), parse(PLAIN).content(), "{}", String::from_utf8_lossy(&file));
    }
}

#[test]
fn errors_name_the_line_and_the_cause() {
    for (file, expected) in [
        (&b"id,a\n1,x\n\n\n1,y\n"[..], "line 5: the row has the same key as line 2, but other values"),
        (b"id,a\n1,\"x\ny\"\n2\n", "line 4: the row has 1 cell, but the header in line 1 has 2"),
        (b"id,a\n1,x,y\n", "line 2: the row has 3 cells"),
        (b"id,a\n,x\n", "line 2: the row has no key"),
        (b"id,a\n1,\"x\n2,y\n", "line 2: a quote opens a cell"),
        (b"id,a\n1,\"x", "line 2: a quote opens a cell"),
        (b"id,a\n1,\"x\n2,\"y\"\n", "line 2: a quote opens a cell"),
        (b"a,id\nx, \"1\"\n", "line 2: a cell has a space before its opening quote"),
        (b"id\n1.23457E+11\n", "line 2: the key is a long number that a spreadsheet has rounded"),
        (b"1\n2\nid\n3\n", "line 1: it could be a row, but the header is in line 3"),
        (b"7,\nid,a\n1,x\n", "line 1: it could be a row"),
        (b"id\n1;x\n", "line 2: the row has a delimiter"),
        (b"id,a,\n1,x, y\n", "line 2: the row has 3 cells, but the header in line 1 has 2"),
        (b"id,a\n1.0,x\n2.0,y\n", "line 2: every key ends with .0"),
        (b"id\n1.23457e+11\n", "line 2: the key is a long number"),
        (b" id\n----\n 1\n(1 row)\n", "line 2: the row is a ruled line"),
        (b"1,x\nid,a\n", "line 1: it could be a row"),
        (b"\nkey,a\n1,x\n", "line 2: expected a header with the key column \"id\""),
        (b"id,a,A\n", "line 1: the header has the column \"a\" twice"),
        (b"id,a\n1,gr\xfc\n", "line 2 is not valid UTF-8"),
        (b"id,a\n1,x\n\0\0\0", "line 3: it has a NUL character"),
        (b"i\0d\0\n\x001\0", "line 1: it has a NUL character"),
        (b"\xff\xfei\0d\0\n\0\x3d\xd8", "line 2 is not valid UTF-16LE"),
        (b"{\"id\":1,\"a\":NaN}", "line 1: invalid JSON at column 13 (expected value)"),
        (b"{\"id\":1}\n{\"id\":1.5}", "line 2: the key \"id\" must be a string or an integer"),
        (b"{\"id\":1}\n{\"a\":1}", "line 2: the row lacks the key \"id\""),
        (b"{\"id\":1,\"ID\":2}", "line 1: the row has \"id\" twice"),
        (b"{\n\"id\":1}", "line 1: invalid JSON"),
        (b"[{\"id\":1},\n{\"a\":1}]", "line 2: the row lacks the key"),
        (b"[{\"id\":1},\n{\"id\":2}", "line 2: invalid JSON"),
        (b"[\"a\"]", "line 1: each item of the array must be an object"),
        (b"\x1f\x8b\x08\0", "its gzip data is incomplete"),
        (b"PK\x03\x04", "it is a spreadsheet"),
    ] {
        let error = read(file, "id").unwrap_err().to_string();
        assert!(error.starts_with(expected), "{}: {error}", String::from_utf8_lossy(file));
    }
}

#[test]
fn json_values_keep_their_types_and_digits() {
    let table = parse(
        "{\"id\":123456789012345678901234,\"n\":1.50,\"tags\":[ 1, \"a b\" ]}\n{\"id\":\"x\",\"on\":true}",
    );
    let row = table.get("123456789012345678901234").unwrap().to_json();
    assert_eq!(row, r#"{"id":"123456789012345678901234","n":1.50,"tags":[1,"a b"],"on":null}"#);
    assert_eq!(Vec::from_iter(table.rows_with(3, "true").map(|row| row.cell(0).text())), [Some("x")]);
    assert_eq!(table.rows_with(3, "null").count(), 0);
    let content = table.content().clone();
    assert_eq!(parse(&String::from_iter(Arc::new(table).into_json_lines(1))).content(), &content);
}

#[test]
fn search_by_column_equals_a_scan() {
    let rows = (0..1000).map(|n| format!("{n},team{}\n", n * n % 17));
    let table =
        Table::from_content(parse(&format!("id,team\n{}", String::from_iter(rows))).content().clone())
            .unwrap();
    for team in 0..17 {
        let found = table.rows_with(1, &format!("team{team}")).count();
        assert_eq!(found, (0..1000).filter(|n| n * n % 17 == team).count());
    }
}

#[test]
fn only_a_declared_table_can_be_read_and_only_during_a_call() {
    let (result, declared) = scope::recording(|| scope::declare("t@acme", ["Tier"]));
    let name = TableName::new("t@acme").unwrap();
    assert_eq!(
        (result, Vec::from_iter(declared)),
        (Ok(()), vec![(name.clone(), ["tier".to_owned()].into())])
    );
    scope::reading(Arc::new(vec![(name, Arc::new(parse(PLAIN)))]), || {
        assert_eq!(scope::cell("t@acme", "007", "TIER"), Ok(Some("gold".to_owned())));
        assert_eq!(scope::cell("t@acme", "7", "tier"), Ok(None));
        assert_eq!(scope::cell("t@acme", "7", "age").unwrap_err(), "the table t@acme has no column \"age\"");
        assert!(scope::cell("t", "007", "tier").is_err());
    });
    assert!(scope::cell("t@acme", "007", "tier").is_err());
    for invalid in ["", "a b", "..", "a/b", "a@", "a@b/c", "$a"] {
        assert!(scope::declare(invalid, []).is_err(), "{invalid}");
    }
}

#[test]
fn rows_are_the_same_in_any_order() {
    for (one, other, expected) in [
        (PLAIN, "tier,name,id\n,Zoë,8\ngold,\"Bond, James\",007\n", true),
        (PLAIN, "name,tier,id\n,Zoë,8\ngold,\"Bond, James\",007\n", false),
        ("id,a\n1,2\n", "{\"id\":1,\"a\":2}", false),
        ("id\n1\n", "id,a\n1,\n", false),
        ("id,a\n", "id,b\n", false),
    ] {
        assert_eq!(
            [parse(one).has_same_rows(&parse(other)), parse(other).has_same_rows(&parse(one))],
            [expected; 2],
            "{other}"
        );
    }
    let (with_header, empty) = (parse("id,a\n"), parse(""));
    assert!(with_header.has_same_rows(&empty) && !empty.has_same_rows(&with_header));
}

#[test]
fn packed_file_is_exact_and_is_checked() {
    for table in [PLAIN, "id,a\n", r#"{"id":" 1\r\n\u0000","n":1.50,"s":"null","o":{"a":[null]}}"#].map(parse)
    {
        let file = table.pack();
        assert_eq!(unpack(&file).unwrap().content(), table.content());
        assert!(unpack(&file[..file.len() - 1]).is_err());
        assert!(read(&file, "id").unwrap_err().to_string().contains("--format weir"));
    }
    let content = [MAGIC, parse(r#"{"id":"k","aa":true}"#).content()].concat();
    let text = String::from_utf8(content).unwrap();
    for (old, new, expected) in
        [("true", "tru{", "damaged"), ("aa", "id", "damaged"), ("id", "no", "key column")]
    {
        let error = unpack(text.replace(old, new).as_bytes()).unwrap_err().to_string();
        assert!(error.contains(expected), "{new}: {error}");
    }
}

#[test]
fn fuzz_files() {
    let seeds = [
        PLAIN,
        "Title here\nid;a\n1;\"x\ny\"\n",
        "{\"id\":1,\"a\":[null]}\n{\"id\":\"b\"}\n",
        "[{\"id\":1},\n{\"id\":\"2025-06-01 12:00:00.5+02\"}]",
        "id\ta\n1.50\t\\N\n12:00:00\t\"x\\ty\n",
        "\"id\"| \"a\nb\"\n1| \"x\"\n(1 row)\n",
    ];
    let names = ["id", "a"].map(str::to_owned);
    weir_fuzz::fuzz(&seeds.map(Vec::from), |file, _| {
        for (format, columns) in
            [(None, None), (None, Some(&names[..])), (Some("csv"), None), (Some("mysql"), None)]
        {
            let options = FileOptions { format, columns, ..FileOptions::new("id", 1 << 20) };
            let Ok(parsed) = Table::parse(file, options) else { continue };
            let stored = Table::from_content(parsed.table.content().clone()).unwrap();
            assert_eq!(stored.rows().count(), parsed.table.len());
            assert_eq!(unpack(&[MAGIC, stored.content()].concat()).unwrap().content(), stored.content());
            for row in parsed.table.rows() {
                assert_eq!(stored.get(row.cell(0).text().unwrap()).unwrap().to_json(), row.to_json());
            }
        }
    });
}

#[test]
fn fuzz_content() {
    weir_fuzz::fuzz(&[parse(PLAIN).content().to_vec()], |content, _| {
        for row in unpack(&[MAGIC, content].concat()).iter().flat_map(Table::rows) {
            serde_json::from_str::<&serde_json::value::RawValue>(&row.to_json()).unwrap();
        }
        let Some(table) = Table::from_content(content.to_vec().into()) else { return };
        table.rows().for_each(|row| drop(row.to_json()));
        assert!(table.rows_with(0, "007").count() <= table.rows().count());
    });
}

#[test]
fn name_of_a_csv_file_settles_only_what_its_content_leaves_open() {
    for (file, expected) in [
        ("id\n\"Acme, Inc.\"\n", Some("csv")),
        ("id\nCORP\\ann\n", Some("csv")),
        ("id\n1.0\n2.0\n", Some("csv")),
        ("id\n padded \n", None),
        ("id\tname\na\tCORP\\ann\n", None),
        ("id\n----\na\n", None),
    ] {
        let format_of = |name: &str| FileOptions::new("id", 1000).format_of(name.as_ref(), file.as_bytes());
        assert_eq!([format_of("Keys.CSV"), format_of("keys.txt")], [expected, None], "{file}");
    }
}
