//! Neither bad messages nor a bad extension can stop the program.

use std::thread;

use super::{builder, home};
use crate::{ErrorKind, Message, Outcome, Step, json};

#[test]
fn good_message_gets_its_verdict_behind_any_number_of_bad_ones() {
    let home = home(&["misbehaving.wasm"]);
    let host = builder(&home).open().unwrap();
    let cel = Step::new("weir.Cel").config(json!({"expression": "payload.p > 1"}));
    for (step, count) in [(cel, 10_000), ("demo.Misbehaving".into(), 40)] {
        let mut chain = host.chain([step]).unwrap();
        let mut batch = vec![Message::new("{}").property("do", "panic"); count];
        let pause = (0..5).find_map(|_| chain.evaluate(&batch).err()).unwrap();
        assert!(matches!(pause.kind(), ErrorKind::Paused { .. }), "{pause}");
        assert!(chain.evaluate(&batch[..1]).is_err());
        batch.push(Message::new(r#"{"p": 2}"#));
        assert_eq!(chain.evaluate(&batch).unwrap()[count], Outcome::Accept);
        assert!(matches!(chain.evaluate(&batch[..1]).unwrap()[..], [Outcome::Fail { .. }]));
    }
}

#[test]
fn extensions_do_not_use_the_callers_stack() {
    let home = home(&["misbehaving.wasm"]);
    let run = move || {
        let host = builder(&home).open().unwrap();
        let deep = json!({"expression": format!("payload.a{} == 'x'", ".trim()".repeat(45))});
        let mut chain = host.chain([Step::new("weir.Cel").config(deep), "demo.Misbehaving".into()]).unwrap();
        chain.evaluate(
            &["recurse", "accept"].map(|action| Message::new(r#"{"a": "x"}"#).property("do", action)),
        )
    };
    let outcomes = thread::Builder::new().stack_size(128 << 10).spawn(run).unwrap().join().unwrap().unwrap();
    assert!(matches!(outcomes[..], [Outcome::Fail { .. }, Outcome::Accept]), "{outcomes:?}");
}
