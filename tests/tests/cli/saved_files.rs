//! Input files in the encodings that editors and shells produce. Each gives the same result, or an error that
//! names the cause.

pub(crate) mod with_clients;

use std::process::Output;

use serde_json::{Value, json};
use weir_tests::weir::{Home, Weir};

/// Returns the text unchanged, and with a byte order mark, CRLF and blank lines in both UTF-16 and UTF-8.
pub(crate) fn variants(text: &str) -> [Vec<u8>; 3] {
    let windows = format!("\u{feff}\n{text}\n \n").replace('\n', "\r\n");
    [text.into(), windows.encode_utf16().flat_map(u16::to_le_bytes).collect(), windows.into()]
}

/// Runs a command whose last argument is a file with these bytes.
pub(crate) fn with_file(weir: &Weir, arguments: &[&str], bytes: &[u8]) -> Output {
    let file = weir.home().directory().join("input");
    std::fs::write(&file, bytes).unwrap();
    weir.command(&[arguments, &[file.to_str().unwrap()]].concat())
}

#[track_caller]
pub(crate) fn succeeded(output: Output) -> Vec<u8> {
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

const PRINT: &[&str] = &["config", "print", "-o", "json", "--config"];
const BIND: &[&str] = &["filter", "bind", "--topic", "bound", "weir.Sql92", "--config"];
pub(crate) const PRODUCE: &[&str] = &["produce", "lines", "--json", "--file"];

#[test]
fn config_files_are_read_in_every_encoding() {
    let weir = Home::new().start();
    for bytes in variants("[offload]\ncache = '1.5GB'\n") {
        let printed: Value = serde_json::from_slice(&succeeded(with_file(&weir, PRINT, &bytes))).unwrap();
        assert_eq!(printed["offload"]["cache"], "1536MiB");
    }
    let config = json!({ "expression": "a = 'ü'" });
    for bytes in variants(&format!("{config:#}")) {
        succeeded(with_file(&weir, BIND, &bytes));
        assert_eq!(weir.get("/weir/v1/bindings")[0]["filters"][0]["config"], config);
    }
    let path = "/weir/v1/extensions/weir.Sql92/config";
    for bytes in variants(&format!("{config:#}")) {
        let _ = weir.call("PUT", path, &bytes).ok();
        assert_eq!(weir.extension("weir.Sql92").unwrap()["config"], config);
    }
    for arguments in [PRINT, BIND, PRODUCE] {
        for (bytes, cause) in
            [(&b"{\0\"\0"[..], "line 1 has a NUL character"), (b"\n\xfc", "line 2 is not valid UTF-8")]
        {
            let error = String::from_utf8(with_file(&weir, arguments, bytes).stderr).unwrap();
            assert!(error.contains(cause), "{arguments:?}: {error}");
        }
    }
}
