//! Messages that are well framed and make no sense: a replica neither panics nor piles up bytes.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use super::cases;
use super::fleet::{A, B, C, Fleet};
use super::host::{BLOCK, CHUNK, CHUNK_BYTES, CHUNKS_MAX, Host, SIZE, TUNING, member};
use super::peer::Peer;
use crate::header::Checkpoint;
use crate::wire::{Hello, PROTOCOL_VERSION, Reply, Request, Welcome};
use crate::{BLOCK_BYTES, Change, CopyId, Doubt, Member, Mode, Record, Refusal, Replica, Trouble};

/// The record of [`Fleet::alone`] once it has its mirror.
fn first_record() -> Record {
    Record { version: 2, mirror: Some(member(B)), ..Record::new(7, member(A), Mode::Automatic) }
}

fn hello() -> Hello {
    Hello {
        protocol: PROTOCOL_VERSION,
        chunk_bytes: CHUNK_BYTES as u32,
        record: first_record(),
        size: SIZE,
        checkpoint: Checkpoint::default(),
    }
}

fn welcome() -> Welcome {
    Welcome { copy: member(B).copy, size: SIZE, checkpoint: Checkpoint::default(), is_doubted: false }
}

fn count() -> impl Strategy<Value = u64> {
    prop_oneof![8 => 0..8_u64, 1 => Just(u64::MAX)]
}

pub(super) fn position() -> impl Strategy<Value = u64> {
    let inside = [0, 1, BLOCK, CHUNK, 16 * CHUNK, SIZE - BLOCK];
    let outside = [SIZE, SIZE + CHUNK, (CHUNKS_MAX + 1) * CHUNK, u64::MAX - BLOCK + 1, u64::MAX];
    select([&inside[..], &outside[..]].concat())
}

pub(super) fn checkpoint() -> impl Strategy<Value = Checkpoint> {
    (count(), count()).prop_map(|(term, number)| Checkpoint { term, number })
}

pub(super) fn any_member() -> impl Strategy<Value = Member> {
    select(vec![member(A), member(B), member(C), Member { node: 9, copy: CopyId(0) }])
}

pub(super) fn record() -> impl Strategy<Value = Record> {
    let mode = select(vec![Mode::Automatic, Mode::Manual]);
    (count(), count(), mode, any_member(), option::of(any_member()), any::<bool>()).prop_map(
        |(term, version, mode, home, mirror, in_sync)| Record {
            term,
            version,
            mode,
            home,
            mirror,
            in_sync,
            ..first_record()
        },
    )
}

pub(super) fn request() -> impl Strategy<Value = Request> {
    prop_oneof![
        1 => (record(), position(), checkpoint()).prop_map(|(record, size, checkpoint)| {
            Request::Hello(Hello { record, size, checkpoint, ..hello() })
        }),
        2 => (position(), 0..20_usize, any::<bool>()).prop_map(|(offset, chunks, is_check)| {
            Request::Compare { offset, hashes: vec![[1; 16]; chunks], is_check }
        }),
        1 => Just(Request::CatchUp),
        3 => position().prop_map(|offset| Request::Write { offset }),
        2 => position().prop_map(|size| Request::Grow { size }),
        2 => (option::of(checkpoint()), option::of(count()))
            .prop_map(|(checkpoint, whole_ms)| Request::Flush { checkpoint, whole_ms }),
        1 => option::of(count()).prop_map(|whole_ms| Request::Ping { whole_ms }),
    ]
}

fn reply() -> impl Strategy<Value = Reply> {
    let refusal = select(vec![Refusal::Stranger, Refusal::HomeIsOlder, Refusal::Doubted(Doubt::Failed)]);
    prop_oneof![
        2 => (position(), checkpoint())
            .prop_map(|(size, checkpoint)| Reply::Welcome(Welcome { size, checkpoint, ..welcome() })),
        1 => (refusal, record()).prop_map(|(refusal, record)| Reply::Refused { refusal, record }),
        3 => count().prop_map(|number| Reply::Done { number }),
        3 => (position(), select(vec![0, 1, 0x100, u16::MAX]))
            .prop_map(|(offset, differing)| Reply::Compared { offset, differing }),
    ]
}

/// A mirror that claims to have all data, and stores none.
struct Pretender {
    peer: Peer,
    requests: u64,
}

impl Pretender {
    /// Waits for the home to dial. `None`: it does not.
    fn of(home: &mut Replica) -> Option<Self> {
        let dial = |_| {
            home.tick(0);
            Peer::mirror_of(home)
        };
        (0..25).find_map(dial).map(|peer| Self { peer, requests: 0 })
    }

    /// Answers what the home has sent so far.
    fn answer(&mut self, home: &mut Replica) {
        for request in self.peer.receive(home) {
            self.requests += 1;
            let done = Reply::Done { number: self.requests };
            let replies = match request {
                Request::Hello(Hello { record, checkpoint, size, .. }) => {
                    let copy = record.mirror.unwrap().copy;
                    vec![Reply::Welcome(Welcome { copy, checkpoint, size, ..welcome() })]
                }
                Request::Compare { offset, .. } => vec![Reply::Compared { offset, differing: 0 }, done],
                _ => vec![done],
            };
            replies.iter().for_each(|reply| self.peer.send(home, reply, &[]));
        }
    }

    /// Takes the home through writes, flushes and checkpoints.
    fn exercise(&mut self, home: &mut Replica, rounds: u32) {
        for _ in 0..rounds {
            let _ = home.write(BLOCK, &[1; BLOCK_BYTES]).and_then(|()| home.flush());
            home.settle();
            home.tick(0);
            while home.work() {}
            self.answer(home);
        }
    }
}

/// If the replica takes itself for a home, it must be able to work as one.
pub(super) fn exercise(replica: &mut Replica) {
    Pretender::of(replica).iter_mut().for_each(|mirror| mirror.exercise(replica, 6));
}

fn home_with_a_mirror() -> Host {
    let mut fleet = Fleet::alone(Mode::Automatic);
    fleet[A].replica().observe(first_record());
    std::mem::replace(&mut fleet[A], Host::empty())
}

proptest! {
    #![proptest_config(cases(128))]

    #[test]
    fn a_mirror_survives_any_requests(
        requests in vec((request(), select(vec![0, 1, BLOCK_BYTES, CHUNK_BYTES])), 1..8),
    ) {
        let mut host = Host::with_copy(B, first_record());
        for (request, data_bytes) in requests {
            // A refusal ends a link, so each request gets its own.
            let mirror = host.replica();
            let mut home = Peer::home_of(mirror);
            if !matches!(request, Request::Hello(_)) {
                let checkpoint = Checkpoint { term: u64::MAX, number: u64::MAX };
                home.send(mirror, &Request::Hello(Hello { checkpoint, ..hello() }), &[]);
            }
            home.send(mirror, &request, &vec![1; data_bytes]);
            prop_assert!(home.receive::<Reply>(mirror).len() <= 3);
        }
        prop_assert!(host.status().size <= CHUNKS_MAX * CHUNK);
        host.kill();
        host.start();
        exercise(host.replica());
    }

    #[test]
    fn a_home_survives_any_replies_at_any_phase(replies in vec((0..7_u32, reply()), 1..4)) {
        let mut host = home_with_a_mirror();
        let before = host.image();
        let home = host.replica();
        for (rounds, reply) in replies {
            let Some(mut mirror) = Pretender::of(home) else { break };
            mirror.exercise(home, rounds);
            mirror.peer.send(home, &reply, &[]);
            mirror.exercise(home, 2);
            prop_assert!(mirror.peer.unread_bytes(home).unwrap_or(0) <= TUNING.queue_bytes);
            mirror.peer.hang_up(home);
        }
        // The application has written only block 1.
        prop_assert!(host.image()[2..before.len()] == before[2..]);
    }

    #[test]
    fn a_working_home_survives_a_hello_with_any_record(record in record()) {
        survives_a_hello(record);
    }
}

fn survives_a_hello(record: Record) {
    let mut host = home_with_a_mirror();
    let home = host.replica();
    let mut mirror = Pretender::of(home).unwrap();
    mirror.exercise(home, 6);
    assert_eq!(home.status().proposal.map(|proposal| proposal.change), Some(Change::InSync));

    Peer::home_of(home).send(home, &Request::Hello(Hello { record, ..hello() }), &[]);
    mirror.exercise(home, 2);
    exercise(home);
}

#[test]
fn a_home_survives_a_record_with_another_term_in_the_same_version() {
    survives_a_hello(Record { term: 2, in_sync: true, ..first_record() });
}

#[test]
fn a_home_survives_a_record_whose_mirror_has_the_id_zero() {
    let mirror = Some(Member { node: 2, copy: CopyId(0) });
    survives_a_hello(Record { version: 3, mirror, ..first_record() });
}

#[test]
fn a_mirror_that_was_sent_the_greatest_checkpoint_survives_its_promotion() {
    let mut host = Host::with_copy(B, first_record());
    let replica = host.replica();
    let mut home = Peer::home_of(replica);
    let checkpoint = Some(Checkpoint { term: 1, number: u64::MAX });
    home.send(replica, &Request::Hello(hello()), &[]);
    home.send(replica, &Request::Flush { checkpoint, whole_ms: Some(1) }, &[]);

    let _ = replica.seal(2);
    replica.observe(Record {
        term: 2,
        version: 4,
        home: member(B),
        mirror: Some(member(C)),
        ..first_record()
    });
    exercise(replica);
}

#[test]
fn a_mirror_takes_no_write_before_a_hello_that_fits() {
    let other_image = Record { image: 8, ..first_record() };
    let greetings = [
        (Request::CatchUp, Refusal::Protocol),
        (Request::Hello(Hello { protocol: PROTOCOL_VERSION + 1, ..hello() }), Refusal::Protocol),
        (Request::Hello(Hello { chunk_bytes: BLOCK_BYTES as u32, ..hello() }), Refusal::Protocol),
        (Request::Hello(Hello { record: other_image, ..hello() }), Refusal::Stranger),
        (
            Request::Hello(Hello { record: Record { version: 1, ..first_record() }, ..hello() }),
            Refusal::Stranger,
        ),
    ];
    for (greeting, refusal) in greetings {
        let mut host = Host::with_copy(B, first_record());
        let before = host.image();
        let mirror = host.replica();
        let mut home = Peer::home_of(mirror);
        home.send(mirror, &greeting, &[]);
        home.send(mirror, &Request::Write { offset: BLOCK }, &[1; BLOCK_BYTES]);
        assert_eq!(home.receive::<Reply>(mirror), [Reply::Refused { refusal, record: first_record() }]);
        assert!(host.image() == before);
    }
}

#[test]
fn a_home_takes_no_confirmation_of_a_request_that_it_has_not_sent() {
    let mut host = home_with_a_mirror();
    let home = host.replica();
    let mut mirror = Pretender::of(home).unwrap();
    mirror.exercise(home, 6);
    mirror.peer.send(home, &Reply::Done { number: 1_000 }, &[]);
    assert_eq!(home.status().trouble, Some(Trouble::Garbled));
}

#[test]
fn a_mirror_closes_the_link_of_a_home_that_reads_no_replies() {
    let mut host = Host::with_copy(B, first_record());
    let mirror = host.replica();
    let mut home = Peer::home_of(mirror);
    home.send(mirror, &Request::Hello(hello()), &[]);
    while let Some(bytes) = home.unread_bytes(mirror) {
        assert!(bytes < 65 << 10);
        home.send(mirror, &Request::Ping { whole_ms: None }, &[]);
    }
}

#[test]
fn silent_connections_neither_pile_up_nor_displace_the_home() {
    let mut fleet = Fleet::mirrored(Mode::Automatic);
    let links: Vec<_> = (0..20).map(|_| fleet[B].replica().accept()).collect();
    let open =
        |fleet: &mut Fleet| links.iter().filter(|link| fleet[B].replica().channel(**link).is_some()).count();
    assert_eq!(open(&mut fleet), 3);
    assert_eq!(fleet.commit([3]), 0);
    fleet.run_for(10_000);
    assert_eq!(open(&mut fleet), 0);
}
