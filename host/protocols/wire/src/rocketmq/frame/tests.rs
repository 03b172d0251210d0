use weir_fuzz::fuzz;

use super::*;

fn frame(encoding: Encoding) -> Frame {
    let mut fields = Fields::new();
    fields.push("properties", "KEYS\u{1}0\u{2}中文");
    fields.push("topic", "T");
    Frame {
        encoding,
        language: Language::Go,
        remark: Some("a \"remark\"".into()),
        body: Bytes::from_static(b"body"),
        ..Frame::request(RequestCode::SendMessage, -5, fields)
    }
}

fn encoded(frame: &Frame) -> BytesMut {
    let mut out = BytesMut::new();
    encode(frame, &mut out).unwrap();
    out
}

fn json_frame(header: &str) -> BytesMut {
    let mut out = BytesMut::new();
    out.put_u32(4 + header.len() as u32);
    out.put_u32(header.len() as u32);
    out.put_slice(header.as_bytes());
    out
}

fn decode_all(bytes: &[u8]) -> Result<Option<Frame>, DecodeError> {
    Decoder::default().decode(&mut bytes.into())
}

#[track_caller]
fn assert_rejected(bytes: &[u8], reason: &str) {
    assert_eq!(decode_all(bytes).unwrap_err().to_string(), reason);
}

#[test]
fn frames_round_trip() {
    for encoding in [Encoding::Json, Encoding::Binary] {
        let sent = frame(encoding);
        let mut stream = encoded(&sent);
        stream.unsplit(encoded(&sent));
        let decoder = Decoder::default();
        for _ in 0..2 {
            assert_eq!(decoder.decode(&mut stream), Ok(Some(sent.clone())));
        }
        assert_eq!(decoder.decode(&mut stream), Ok(None));
    }
}

#[test]
fn frame_decodes_when_fed_byte_by_byte() {
    for encoding in [Encoding::Json, Encoding::Binary] {
        let bytes = encoded(&frame(encoding));
        let (decoder, mut stream) = (Decoder::default(), BytesMut::new());
        for (at, byte) in bytes.iter().enumerate() {
            stream.put_u8(*byte);
            let last = at + 1 == bytes.len();
            assert_eq!(decoder.decode(&mut stream).unwrap().is_some(), last, "byte {at}");
        }
    }
}

#[test]
fn response_uses_encoding_of_request() {
    for encoding in [Encoding::Json, Encoding::Binary] {
        let response = frame(encoding).response(ResponseCode::TopicNotExist, Some("no".into()));
        assert!(response.is_response() && !response.is_one_way());
        assert_eq!((response.encoding, response.code, response.opaque), (encoding, 17, -5));
        assert_eq!(decode_all(&encoded(&response)), Ok(Some(response)));
    }
}

#[test]
fn raw_frame_is_complete_and_decodable() {
    for encoding in [Encoding::Json, Encoding::Binary] {
        let sent = encoded(&frame(encoding));
        let mut stream = sent.clone();
        stream.extend_from_slice(&sent[..9]);
        let decoder = Decoder::default();
        let raw = decoder.split_frame(&mut stream).unwrap().unwrap();
        assert_eq!((&raw[..], stream.len()), (&sent[..], 9));
        assert_eq!(Decoder::read(raw.clone()), Ok(frame(encoding)));
        assert!(Decoder::read(raw.slice(..8)).is_err(), "the header is missing");
        assert_eq!(decoder.split_frame(&mut stream), Ok(None));
    }
}

#[test]
fn header_of_oversized_frame_can_be_decoded() {
    let whole = frame(Encoding::Json);
    let bytes = encoded(&whole);
    let decoder = Decoder { max_frame: bytes.len() - 5, ..Decoder::default() };
    let mut buffer = bytes.clone();
    assert!(matches!(decoder.split_frame(&mut buffer), Err(DecodeError::FrameTooLarge { .. })));
    assert_eq!(buffer, bytes, "the buffer is unchanged");
    let head = bytes.len() - whole.body.len();
    assert_eq!(decoder.peek_head(&bytes[..head - 1]), Ok(None));
    let without_body = Frame { body: Bytes::new(), ..whole };
    assert_eq!(decoder.peek_head(&bytes[..head]), Ok(Some((without_body, bytes.len()))));
}

#[test]
fn code_too_large_for_binary_falls_back_to_json() {
    let large = Frame { code: 200_050, ..frame(Encoding::Binary) };
    assert_eq!(decode_all(&encoded(&large)), Ok(Some(Frame { encoding: Encoding::Json, ..large })));
}

#[test]
fn oversized_frame_is_not_encoded() {
    let large = Frame { body: vec![0; MAX_FRAME].into(), ..frame(Encoding::Json) };
    let mut out = BytesMut::from(&b"before"[..]);
    let error = encode(&large, &mut out).unwrap_err();
    assert_eq!(error.body, MAX_FRAME);
    assert_eq!(&out[..], b"before");
}

#[test]
fn lenient_fastjson_headers_are_accepted() {
    let header = r#" { opaque : "9" , 'code':105, "extFields":{"a":1,"b":true,"c":null,"d":"\u0001\/"},
        "unknown":{"deep":[{}]}, "language":"RUBY2", } "#;
    let read = decode_all(&json_frame(header)).unwrap().unwrap();
    assert_eq!((read.code, read.opaque, read.version, read.flag), (105, 9, 0, 0));
    assert_eq!(read.language, Language::Other);
    let fields: Vec<_> = read.fields.iter().collect();
    assert_eq!(fields, [("a", "1"), ("b", "true"), ("d", "\u{1}/")]);
    let read = decode_all(&json_frame(r#"{"code":1,"opaque":1,"language":77,"extFields":null}"#));
    assert_eq!(read.unwrap().unwrap().language, Language::Other);
}

#[test]
fn invalid_lengths_are_rejected_immediately() {
    assert_rejected(&[0, 0, 0, 0], "a frame declares 0 bytes; the minimum is 4");
    assert_rejected(&[0, 0, 0, 3], "a frame declares 3 bytes; the minimum is 4");
    assert_rejected(&[0xff, 0xff, 0xff, 0xff], "a frame declares 4294967295 bytes; the limit is 16777216");
    assert_rejected(&[0x7f, 0xff, 0xff, 0xff], "a frame declares 2147483647 bytes; the limit is 16777216");
    assert_rejected(&[0, 0, 0, 9, 0, 0, 0, 6], "a header declares 6 bytes, but its frame has only 5");
    assert_rejected(&[0, 0, 0, 9, 2, 0, 0, 5], "unknown header encoding 2; expected 0 (JSON) or 1 (binary)");
    assert_rejected(&[0, 16, 0, 0, 0, 15, 0, 0], "a header declares 983040 bytes; the limit is 262144");
    assert_eq!(decode_all(&[0, 0, 0]), Ok(None));
    assert_eq!(decode_all(&[0, 0, 0, 9, 0, 0, 0]), Ok(None));
}

#[test]
fn http_and_tls_are_recognised() {
    assert_rejected(b"GET / HTTP/1.1\r\n", "the peer uses HTTP, not the RocketMQ remoting protocol");
    assert_rejected(&[0x16, 3, 1, 2, 0, 1], "the peer uses TLS, not the RocketMQ remoting protocol");
}

#[test]
fn invalid_json_headers_have_specific_errors() {
    assert_rejected(
        &json_frame("{\"code\":1"),
        "a header is not valid JSON: at byte 9: expected a comma or the end of the object, found end \
             of input",
    );
    assert_rejected(&json_frame("[]"), "invalid header: the top-level value is [], expected an object");
    assert_rejected(&json_frame("{\"code\":1}"), "invalid header: opaque is missing, expected a number");
    assert_rejected(
        &json_frame("{\"code\":1.5,\"opaque\":1}"),
        "invalid header: code is 1.5, expected a 32-bit integer",
    );
    assert_rejected(
        &json_frame("{\"code\":1,\"opaque\":1,\"extFields\":{\"a\":[1]}}"),
        "invalid header: extFields is [1], expected an object of strings",
    );
    assert_rejected(
        &json_frame("{\"code\":1,\"opaque\":1,\"remark\":7}"),
        "invalid header: remark is 7, expected a string",
    );
    let many: Vec<String> = (0..200).map(|n| format!("\"f{n}\":1")).collect();
    for fields in [&many[..], &many[..130]] {
        let header = format!("{{\"code\":1,\"opaque\":1,\"extFields\":{{{}}}}}", fields.join(","));
        assert_rejected(&json_frame(&header), "a header has more than 128 fields");
    }
}

#[test]
fn invalid_binary_headers_have_specific_errors() {
    #[track_caller]
    fn check(header: &[u8], reason: &str) {
        let mut bytes = vec![0, 0, 0, 4 + header.len() as u8, 1, 0, 0, header.len() as u8];
        bytes.extend(header);
        assert_rejected(&bytes, reason);
    }
    let head = [0, 105, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0];
    let with = |rest: &[u8]| [&head[..], rest].concat();
    check(&head[..12], "a binary header is truncated in its flag");
    check(&with(&[0, 0, 0]), "a binary header is truncated in its remark");
    check(&with(&[0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0]), "a binary header is truncated in its remark");
    check(&with(&[0, 0, 0, 1, 0xff, 0, 0, 0, 0]), "the remark of a binary header is not UTF-8");
    check(&with(&[0, 0, 0, 0, 0, 0, 0, 1]), "a binary header is truncated in its fields");
    check(&with(&[0, 0, 0, 0, 0, 0, 0, 0, 7]), "a binary header has 1 trailing bytes");
    check(&with(&[0, 0, 0, 0, 0, 0, 0, 2, 0, 1]), "a binary header is truncated in its field name");
    check(&with(&[0, 0, 0, 0, 0, 0, 0, 3, 0, 1, 97]), "a binary header is truncated in its field");
    check(
        &with(&[0, 0, 0, 0, 0, 0, 0, 8, 0, 1, 97, 0, 0, 0, 1, 0xff]),
        "the field of a binary header is not UTF-8",
    );
    let pair = [0, 0, 0, 0, 0, 0];
    let mut many = with(&[0, 0, 0, 0, 0, 0, 3, 6]);
    many.extend(pair.repeat(129));
    let mut bytes = vec![
        0,
        0,
        ((many.len() + 4) >> 8) as u8,
        (many.len() + 4) as u8,
        1,
        0,
        (many.len() >> 8) as u8,
        many.len() as u8,
    ];
    bytes.extend(&many);
    assert_rejected(&bytes, "a header has more than 128 fields");
}

#[test]
fn fuzz_streams_decode_the_same_in_any_split() {
    let seeds = [
        encoded(&frame(Encoding::Json)).to_vec(),
        encoded(&frame(Encoding::Binary)).to_vec(),
        [encoded(&frame(Encoding::Binary)), encoded(&frame(Encoding::Json))].concat(),
        json_frame("{code:1,'opaque':\"2\",extFields:{\"a\":true,\"b\":\"\\ud83d\\ude00\"},}").to_vec(),
        b"GET / HTTP/1.1\r\n\r\n".to_vec(),
    ];
    fuzz(&seeds, |bytes, dice| {
        let at_once = all_frames([bytes]);
        let in_parts = all_frames(bytes.chunks(1 + dice.below(40)));
        assert_eq!(at_once, in_parts, "the result must not depend on how the stream is split");
        for read in at_once.0 {
            let reencoded = decode_all(&encoded(&read)).unwrap().unwrap();
            // Fields are not compared, because JSON merges duplicate names.
            assert_eq!(
                (reencoded.code, reencoded.opaque, &reencoded.body),
                (read.code, read.opaque, &read.body)
            );
        }
    });
}

/// Decodes a stream that arrives in parts. Returns its frames and the error that ended it, if any.
fn all_frames<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> (Vec<Frame>, Option<DecodeError>) {
    let (decoder, mut buffer, mut frames) = (Decoder::default(), BytesMut::new(), Vec::new());
    for part in parts {
        buffer.put_slice(part);
        loop {
            match decoder.decode(&mut buffer) {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                Err(error) => return (frames, Some(error)),
            }
        }
    }
    (frames, None)
}
