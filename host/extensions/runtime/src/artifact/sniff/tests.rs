use super::*;

#[track_caller]
fn assert_rejected(bytes: &[u8], expected: &str) {
    let error = sniff(bytes).expect_err("the bytes should be rejected").to_string();
    assert!(error.contains(expected), "{error}");
}

fn header(machine: u16, kind: u16) -> Vec<u8> {
    let mut bytes = vec![0; 64];
    bytes[..6].copy_from_slice(&[0x7f, b'E', b'L', b'F', 2, 1]);
    bytes[16..18].copy_from_slice(&kind.to_le_bytes());
    bytes[18..20].copy_from_slice(&machine.to_le_bytes());
    bytes
}

#[test]
fn detects_components_and_libraries() {
    assert_eq!(sniff(b"\0asm\x0d\0\x01\0").unwrap(), Form::Component);
    assert_eq!(sniff(&header(MACHINE, 3)).unwrap(), Form::Native);
}

#[test]
fn names_other_file_types() {
    assert_rejected(b"", "empty");
    assert_rejected(b"\n <!DOCTYPE html><html>404", "HTML page");
    assert_rejected(b"class Filter {}", "text starting with \"class Filter {}\"");
    assert_rejected(b"\xca\xfe\xba\xbe\0\0\0\x34", "Java class");
    assert_rejected(b"PK\x03\x04rest", "archive");
    assert_rejected(b"MZ\x90\0", "Windows");
    assert_rejected(b"\xff\xfe\xfd", "first bytes are [ff, fe, fd]");
    assert_rejected(b"\0asm\x01\0\0\0", "core WebAssembly module");
    assert_rejected(b"\0asm\x02\0\0\0", "version 02 00 00 00");
}

#[test]
fn detects_truncated_files() {
    assert_rejected(b"\0asm\x0d", "truncated");
    assert_rejected(
        b"\0asm\x0d\0\x01\0\x00\x05ab",
        "it ends at byte 12, but its last section ends at byte 15",
    );
    assert_rejected(b"\0asm\x0d\0\x01\0\x00", "it ends at byte 9, but its last section ends at byte 10");
    assert_rejected(b"\0asm\x0d\0\x01\0\x00\xff", "it ends at byte 10, but its last section ends at byte 11");
    let mut truncated = header(MACHINE, 3);
    truncated[40..48].copy_from_slice(&1000u64.to_le_bytes());
    assert_rejected(&truncated, "it ends at byte 64, but its headers end at byte 1000");
    assert_rejected(&header(MACHINE, 3)[..10], "truncated");
}

#[test]
fn rejects_foreign_architectures_and_executables() {
    let (other, name) = if MACHINE == 183 { (62, "x86-64") } else { (183, "aarch64") };
    assert_rejected(&header(other, 3), name);
    assert_rejected(&header(MACHINE, 2), "not a shared library");
}
