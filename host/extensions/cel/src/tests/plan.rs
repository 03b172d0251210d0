//! A plan agrees with the library, which evaluates everything within `cel.bind`.

use weir_fuzz::FuzzRng;

use super::*;
use crate::budget;

const OPERANDS: [&str; 17] = [
    "properties.a",
    "properties.b",
    "properties.absent",
    "int(properties.a)",
    "int(properties.b)",
    "payload.a",
    "payload.b",
    "payload.a.deeper",
    "int(payload.a)",
    "publish_time",
    "key",
    "7",
    "-7",
    "7.0",
    "7u",
    "'7'",
    "'eu'",
];

/// No map has two keys, whose order would be random.
const RANGES: [&str; 7] =
    ["payload.a", "payload.b", "[]", "['eu', '7', '']", "[7, -7, 0]", "[payload.b, 7.0, 'eu']", "{'eu': 7}"];

const PROPERTIES: [&str; 12] =
    ["7", "-7", "+7", "007", " 7", "7.0", "0x7", "", "eu", "٧", "9223372036854775807", "9223372036854775808"];

const JSON_VALUES: [&str; 16] = [
    "[7, 7.5, -7]",
    r#"["7", null, 7, "eu"]"#,
    r#"[{"deeper": 7, "other": 1}, {}]"#,
    "7",
    "-7",
    "7.0",
    "7e400",
    "18446744073709551615",
    "123456789012345678901234567890",
    r#""7""#,
    r#""e\u0075""#,
    r#""2025-01-01T00:00:00Z""#,
    "null",
    "true",
    r#"{"deeper": 7}"#,
    "[7",
];

fn pick<'a>(rng: &mut FuzzRng, choices: &[&'a str]) -> &'a str {
    choices[rng.below(choices.len())]
}

fn condition(rng: &mut FuzzRng, depth: usize) -> String {
    let [left, right] = [(); 2].map(|()| pick(rng, &OPERANDS));
    match rng.below(if depth == 0 { 4 } else { 10 }) {
        0 | 1 => format!("{left} {} {right}", pick(rng, &["==", "!=", "<", "<=", ">", ">="])),
        2 => format!("({left}).{}({right})", pick(rng, &["contains", "startsWith", "endsWith"])),
        3 => format!("{left} in {}", pick(rng, &RANGES)),
        4 => format!("!({})", condition(rng, depth - 1)),
        5 | 6 => {
            let (range, body) = (pick(rng, &RANGES), condition(rng, depth - 1).replace(left, "x"));
            let result = pick(rng, &["x", "x.deeper", "x + 1", "7", "payload.a"]);
            match pick(rng, &["exists", "all", "exists_one", "filter", "map", "guarded map"]) {
                "filter" => format!("{range}.filter(x, {body}).size() == 1"),
                "map" => format!("{right} in {range}.map(x, {result})"),
                "guarded map" => format!("{right} in {range}.map(x, {body}, {result})"),
                name => format!("{range}.{name}(x, {body} || x == {right})"),
            }
        }
        7 => format!("({} ? {left} : {right}) == {left}", condition(rng, depth - 1)),
        _ => format!(
            "({} {} {})",
            condition(rng, depth - 1),
            pick(rng, &["&&", "||"]),
            condition(rng, depth - 1)
        ),
    }
}

/// Returns the verdict or the failure, and the steps.
fn outcome(
    filter: &mut CelFilter,
    properties: &[String; 2],
    payload: &[u8],
) -> (Result<bool, String>, usize) {
    let (mut messages, payload) = (Messages::new(filter.fields().into()), payload.to_vec().into());
    let mut row = messages.row();
    row.payload(&payload);
    row.property("a", &properties[0]);
    row.property("b", &properties[1]);
    row.number(&Field::PublishTime, 1_735_689_600_000);
    let mut verdicts = Vec::new();
    filter.evaluate(&messages, &[0], &mut verdicts).unwrap();
    let reason = REASONS.take().concat();
    let verdict = if verdicts == [Verdict::Failed] { Err(reason) } else { Ok(verdicts == [Verdict::Accept]) };
    (verdict, budget::spent())
}

#[test]
fn fuzz_plan_and_library_give_the_same_verdicts_failures_and_costs() {
    let mut seen = [0; 3];
    // Every seed runs, however slow the machine is.
    weir_fuzz::fuzz(&vec![ORDER.to_vec(); 200], |damaged, rng| {
        let condition = condition(rng, 2);
        // Some comparisons are evident type errors.
        let Ok(mut planned) = compile(&condition) else { return };
        let mut library = compile(&format!("cel.bind(unused, 0, {condition})")).unwrap();
        for round in 0..16 {
            // A long text costs further steps.
            let properties = [1, 1 + 300 * rng.below(2)].map(|times| pick(rng, &PROPERTIES).repeat(times));
            let json = format!(r#"{{"a": {}, "b": {}}}"#, pick(rng, &JSON_VALUES), pick(rng, &JSON_VALUES));
            let payload = if round == 0 { damaged } else { json.as_bytes() };
            let (verdict, steps) = outcome(&mut planned, &properties, payload);
            seen[verdict.as_ref().map_or(2, |matches| usize::from(*matches))] += 1;
            assert_eq!(
                outcome(&mut library, &properties, payload),
                (verdict, steps),
                "{condition}: {properties:?}, {json}"
            );
        }
    });
    assert!(seen.iter().all(|count| *count > 0), "{seen:?}");
}

#[test]
fn literal_lists_and_maps_give_the_results_of_computed_ones() {
    for value in JSON_VALUES {
        let payload = format!(r#"{{"a": {value}}}"#);
        for template in [
            "payload.a in [@, 9, -7, 8]",
            "payload.a in ['eu', 'x', '2025-01-01T00:00:00Z', string(@)]",
            "publish_time in [@, 1735689600000]",
            "{1: 'a', @: 'b'}[?payload.a].orValue('') == 'b'",
            "payload.a in {'eu': [@], '7': []}",
            "size({@: 1, 7: 2}) == 2",
            "size({@: 1, 7u: 2}) == 2",
        ] {
            let literal = template.replace("string(@)", "'7'").replace('@', "7");
            let [literal, computed] = [literal, template.replace('@', "(6 + 1)")]
                .map(|text| outcome(&mut compile(&text).unwrap(), &Default::default(), payload.as_bytes()).0);
            assert_eq!(literal, computed, "{template} with {value}");
        }
    }
}
