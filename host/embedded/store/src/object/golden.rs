//! Golden test of the object format. Objects that are already in users' buckets must stay readable.

use std::fs;
use std::path::Path;

use bytes::Bytes;

use super::tests::object;
use super::*;

fn entries() -> Vec<(u32, Vec<u8>)> {
    vec![(1, b"one".to_vec()), (10, b"a batch of ten".to_vec()), (1, Vec::new())]
}

/// `WEIR_GOLDEN=1 cargo test -p weir-store golden` regenerates the file. Do that only for a deliberate format
/// change.
#[test]
fn object_format_is_unchanged() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/object/golden.ledger");
    let written = object(&entries(), Compression::None);
    if std::env::var_os("WEIR_GOLDEN").is_some() {
        fs::write(&path, &written).unwrap();
    }
    let golden = Bytes::from(fs::read(&path).unwrap());
    assert_eq!(golden, written);
    let verified = verify(&golden, |_| {}).unwrap();
    assert_eq!((verified.index.metadata().contents.messages, verified.index.blocks().len()), (12, 1));
}
