//! The frame parser, with a stream that arrives in any pieces, or damaged.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

use super::cases;
use super::senseless::request;
use crate::wire::{Garbled, Reply, Request};
use crate::{Channel, WRITE_BYTES_MAX};

#[derive(Debug, Clone, PartialEq, Eq)]
struct Message {
    request: Request,
    data: Vec<u8>,
}

/// What a parser has made of a stream.
#[derive(Debug, Default)]
struct Parsed {
    messages: Vec<Message>,
    is_garbled: bool,
}

fn messages() -> impl Strategy<Value = Vec<Message>> {
    let message = (request(), vec(any::<u8>(), 0..40)).prop_map(|(request, data)| Message { request, data });
    vec(message, 1..6)
}

fn pieces() -> impl Strategy<Value = Vec<usize>> {
    vec(1..100_usize, 1..8)
}

fn frames_of(messages: &[Message]) -> Vec<Vec<u8>> {
    let mut channel = Channel::of_home(0);
    let frame_of = |message: &Message| {
        channel.send(&message.request, &message.data);
        let frame = channel.outgoing().to_vec();
        channel.note_sent(frame.len());
        frame
    };
    messages.iter().map(frame_of).collect()
}

/// Feeds a stream to a mirror's parser, in pieces of these lengths again and again.
fn parse(mut stream: &[u8], pieces: &[usize]) -> Parsed {
    let mut channel = Channel::of_mirror();
    let mut parsed = Parsed::default();
    let mut pieces = pieces.iter().cycle();
    while !stream.is_empty() && !parsed.is_garbled {
        let room = channel.incoming();
        assert!(!room.is_empty(), "the parser neither takes bytes nor returns a frame");
        let (piece, rest) = stream.split_at(stream.len().min(room.len()).min(*pieces.next().unwrap()));
        room[..piece.len()].copy_from_slice(piece);
        channel.note_received(piece.len());
        stream = rest;

        while let Some(frame) = channel.receive().transpose() {
            let Ok(frame) = frame else {
                parsed.is_garbled = true;
                break;
            };
            parsed.messages.push(Message { request: frame.message, data: channel.data(frame.data).to_vec() });
        }
    }
    parsed
}

/// A frame with a right checksum around any bytes.
fn frame_around(message: &[u8], data_bytes: u32) -> Vec<u8> {
    let checked = [&(message.len() as u32).to_le_bytes(), &data_bytes.to_le_bytes(), message].concat();
    [&crc32c::crc32c(&checked).to_le_bytes(), &checked[..]].concat()
}

proptest! {
    #![proptest_config(cases(96))]

    #[test]
    fn messages_arrive_unchanged_in_any_pieces(messages in messages(), pieces in pieces()) {
        let parsed = parse(&frames_of(&messages).concat(), &pieces);
        prop_assert!(!parsed.is_garbled);
        prop_assert_eq!(parsed.messages, messages);
    }

    #[test]
    fn nothing_is_delivered_from_a_damaged_frame_on(
        messages in messages(),
        pieces in pieces(),
        (frame, byte) in any::<(Index, Index)>(),
        flipped in 1..=u8::MAX,
    ) {
        let mut frames = frames_of(&messages);
        let damaged = frame.index(frames.len());
        *byte.get_mut(&mut frames[damaged]) ^= flipped;
        prop_assert_eq!(&parse(&frames.concat(), &pieces).messages[..], &messages[..damaged]);
    }

    #[test]
    fn a_repeated_frame_ends_the_link(messages in messages(), frame in any::<Index>()) {
        let mut frames = frames_of(&messages);
        let repeated = frame.index(frames.len());
        frames.insert(repeated, frames[repeated].clone());
        let parsed = parse(&frames.concat(), &[usize::MAX]);
        prop_assert!(parsed.is_garbled);
        prop_assert_eq!(&parsed.messages[..], &messages[..=repeated]);
    }

    #[test]
    fn any_bytes_with_a_right_checksum_are_one_message_or_end_the_link(
        variant in 0..8_u8,
        fields in vec(prop_oneof![0..3_u8, 250..=u8::MAX], 0..60),
    ) {
        let parsed = parse(&frame_around(&[&[1, variant], &fields[..]].concat(), 0), &[usize::MAX]);
        prop_assert_eq!(parsed.messages.len(), usize::from(!parsed.is_garbled));
    }
}

#[test]
fn a_missing_frame_ends_the_link() {
    let frames = frames_of(&vec![Message { request: Request::CatchUp, data: Vec::new() }; 2]);
    let parsed = parse(&frames[1], &[usize::MAX]);
    assert!(parsed.is_garbled && parsed.messages.is_empty());
}

#[test]
fn the_largest_writes_pass_through_the_inbox_one_after_another() {
    let write = |byte| Message { request: Request::Write { offset: 0 }, data: vec![byte; WRITE_BYTES_MAX] };
    let messages = [write(1), write(2), write(3)];
    assert!(parse(&frames_of(&messages).concat(), &[700_001]).messages == messages);
}

#[test]
fn a_length_beyond_the_limit_ends_the_link_before_its_bytes_arrive() {
    assert!(parse(&frame_around(&[], WRITE_BYTES_MAX as u32 + 1), &[usize::MAX]).is_garbled);
    assert!(parse(&frame_around(&[0; 513], 0)[..12], &[usize::MAX]).is_garbled);

    // A comparison that announces 2^40 hashes.
    let comparison = [1, 1, 0, 253, 0, 0, 0, 0, 0, 1, 0, 0];
    assert!(parse(&frame_around(&comparison, 0), &[usize::MAX]).is_garbled);
}

#[test]
fn a_reply_has_no_data() {
    let mut mirror = Channel::of_mirror();
    let mut home = Channel::of_home(0);
    mirror.send(&Reply::Done { number: 1 }, &[0]);
    super::fleet::carry(&mut mirror, &mut home, usize::MAX);
    assert_eq!(home.receive::<Reply>().unwrap_err(), Garbled);
}
