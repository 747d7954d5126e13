//! Requests as clients send them, in any pieces, and as they must not.

use proptest::prelude::*;

use super::*;

fn command(words: &[&str]) -> Request {
    Request::Command(words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect())
}

fn encoded(words: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend(format!("${}\r\n", word.len()).into_bytes());
        bytes.extend(word);
        bytes.extend(b"\r\n");
    }
    bytes
}

/// Passes the bytes in pieces of this length, and returns all requests.
fn parse(bytes: &[u8], piece: usize) -> Result<Vec<Request>, ProtocolError> {
    let mut parser = RequestParser::default();
    let mut requests = Vec::new();
    for piece in bytes.chunks(piece.max(1)) {
        parser.buffer().extend_from_slice(piece);
        while let Some(request) = parser.next()? {
            requests.push(request);
        }
    }
    Ok(requests)
}

#[test]
fn requests_are_read_in_any_pieces() {
    let all = b"*2\r\n$3\r\nGET\r\n$4\r\na\r\nb\r\nPING\r\n\r\n  set  k \"a b\\x41\\n\" \r\n*0\r\n*-1\r\n*1\r\n$0\r\n\r\n";
    let expected =
        [command(&["GET", "a\r\nb"]), command(&["PING"]), command(&["set", "k", "a bA\n"]), command(&[""])];
    for piece in [1, 2, 3, 7, 1000] {
        assert_eq!(parse(all, piece).unwrap(), expected, "{piece}");
    }
}

#[test]
fn quotes_of_inline_commands_work_as_in_redis() {
    let table = [
        ("get 'it\\'s'", &["get", "it's"][..]),
        ("get 'a\\n'", &["get", "a\\n"]),
        ("get \"\\\"\\t\\xzz\\q\"", &["get", "\"\txzzq"]),
        ("get \"\"", &["get", ""]),
        ("get a\"b c\"", &["get", "ab c"]),
    ];
    for (line, words) in table {
        assert_eq!(parse(format!("{line}\n").as_bytes(), 1000).unwrap(), [command(words)], "{line}");
    }
    for line in ["get \"a", "get 'a", "get \"a\"b", "get \"a\\"] {
        assert_eq!(parse(format!("{line}\r\n").as_bytes(), 1000), Err(ProtocolError::Quotes), "{line}");
    }
}

#[test]
fn oversized_request_is_counted_and_the_next_one_is_read() {
    let large = vec![vec![b'x'; REQUEST_BYTES_MAX / 2]; 3];
    let mut bytes = encoded(&large);
    bytes.extend(b"PING\r\n");
    let mut parser = RequestParser::default();
    let (mut requests, mut held) = (Vec::new(), 0);
    for piece in bytes.chunks(16 << 10) {
        parser.buffer().extend_from_slice(piece);
        while let Some(request) = parser.next().unwrap() {
            requests.push(request);
        }
        held = held.max(parser.buffer().len());
    }
    assert_eq!(requests, [Request::TooLarge, command(&["PING"])]);
    assert!(held <= REQUEST_BYTES_MAX + (32 << 10), "{held} bytes were held");
}

#[test]
fn errors_are_those_of_redis() {
    let endless = "x".repeat(LINE_BYTES_MAX);
    let table = [
        ("*x\r\n", "invalid multibulk length"),
        ("*131073\r\n", "invalid multibulk length"),
        ("*1\r\nPING\r\n", "expected '$', got 'P'"),
        ("*1\r\n$-1\r\n", "invalid bulk length"),
        ("*1\r\n$536870913\r\n", "invalid bulk length"),
        ("POST / HTTP/1.1\r\n\r\nFLUSHDB\r\n", "not for HTTP"),
        ("PUT / HTTP/1.1\r\nHost: localhost\r\n\r\nFLUSHDB\r\n", "not for HTTP"),
        (&endless, "too big inline request"),
        (&format!("*{endless}"), "too big mbulk count string"),
        (&format!("*1\r\n${endless}"), "too big bulk count string"),
    ];
    for (bytes, expected) in table {
        let error = parse(bytes.as_bytes(), 1000).unwrap_err().to_string();
        assert!(error.ends_with(expected), "{error}");
    }
    let mut parser = RequestParser { is_stranger: true, ..RequestParser::default() };
    parser.buffer().extend_from_slice(b"*11\r\n");
    assert_eq!(parser.next(), Err(ProtocolError::StrangerCount));
    let mut parser = RequestParser { is_stranger: true, ..RequestParser::default() };
    parser.buffer().extend_from_slice(b"*2\r\n$4\r\nAUTH\r\n$16385\r\n");
    assert_eq!(parser.next(), Err(ProtocolError::StrangerLength));
}

proptest! {
    #[test]
    fn what_was_encoded_is_read(
        commands in prop::collection::vec(prop::collection::vec(prop::collection::vec(any::<u8>(), 0..20), 1..5), 0..5),
        piece in 1usize..50,
    ) {
        let bytes: Vec<u8> = commands.iter().flat_map(|words| encoded(words)).collect();
        let expected: Vec<Request> =
            commands.into_iter().map(|words| Request::Command(words.into_iter().map(Bytes::from).collect())).collect();
        prop_assert_eq!(parse(&bytes, piece).unwrap(), expected);
    }

    /// Any bytes give the same requests, however they are cut, and never a panic.
    #[test]
    fn any_bytes_are_read_alike_in_any_pieces(
        bytes in prop::collection::vec(prop_oneof![Just(b'*'), Just(b'$'), Just(b'\r'), Just(b'\n'), Just(b'1'), Just(b'"'), any::<u8>()], 0..60),
        piece in 1usize..20,
    ) {
        prop_assert_eq!(parse(&bytes, piece).ok(), parse(&bytes, bytes.len()).ok());
    }
}
