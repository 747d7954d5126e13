//! A session that moves to another host takes what it has seen with it, in a token of text.
//!
//! Contents: the format (2), 4 bytes that identify the fleet, the number of its recoveries, and for
//! each group its number and the index, as LEB128. Index 0 stands for a state whose
//! index is not known. Format 1 lacks the recoveries.

use data_encoding::BASE64URL_NOPAD;
use longshore_core::GroupId;

use super::floors::{GROUPS_MAX, NamespaceFloors};

const FORMAT: u8 = 2;

/// Why a token is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum TokenError {
    #[error("this is not a token of LONGSHORE TOKEN")]
    Malformed,
    #[error("the token is of another fleet")]
    OtherFleet,
    #[error(
        "the fleet was recovered by force since this token, and may have lost its writes: begin a new session"
    )]
    Recovered,
}

/// What identifies the fleet, and how often it was recovered or restored.
pub(super) type FleetStamp = ([u8; 4], u64);

/// What the sessions of a namespace have seen.
pub(super) fn encode(
    (fleet, generation): FleetStamp,
    groups: impl Iterator<Item = GroupId>,
    floors: &NamespaceFloors,
) -> String {
    let mut bytes = vec![FORMAT];
    bytes.extend(fleet);
    write(&mut bytes, generation);
    for group in groups {
        write(&mut bytes, u64::from(group.0));
        write(&mut bytes, floors.known(group).unwrap_or(0));
    }
    BASE64URL_NOPAD.encode(&bytes)
}

/// Raises the floors of a namespace to those of a token.
pub(super) fn apply(
    token: &[u8],
    (fleet, generation): FleetStamp,
    floors: &NamespaceFloors,
) -> Result<(), TokenError> {
    let bytes = BASE64URL_NOPAD.decode(token).map_err(|_| TokenError::Malformed)?;
    let Some((&format, rest)) = bytes.split_first().filter(|(format, _)| (1..=FORMAT).contains(format))
    else {
        return Err(TokenError::Malformed);
    };
    let (its_fleet, mut rest) = rest.split_first_chunk::<4>().ok_or(TokenError::Malformed)?;
    if *its_fleet != fleet {
        return Err(TokenError::OtherFleet);
    }
    if format > 1 && read(&mut rest).ok_or(TokenError::Malformed)? < generation {
        return Err(TokenError::Recovered);
    }
    let mut seen = Vec::new();
    while !rest.is_empty() {
        let group =
            read(&mut rest).filter(|group| *group <= GROUPS_MAX as u64).ok_or(TokenError::Malformed)?;
        seen.push((GroupId(group as u32), read(&mut rest).ok_or(TokenError::Malformed)?));
    }
    for (group, index) in seen {
        floors.of(group).changed(Some(index).filter(|index| *index > 0));
    }
    Ok(())
}

fn write(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

fn read(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::floors::Floors;
    use super::super::reads::Need;
    use super::*;

    #[test]
    fn session_goes_on_with_its_floors() {
        let (here, there) = (Floors::default().of("a"), Floors::default().of("a"));
        for group in 1..=8 {
            let floor = here.of(GroupId(group));
            floor.after_read(floor.before_read(), Need::Barrier, u64::from(group) * 1_000_000);
        }
        here.of(GroupId(3)).read_elsewhere();
        let token = encode(([7; 4], 1), (1..=9).map(GroupId), &here);
        assert!((50..=220).contains(&token.len()), "{}", token.len());
        apply(token.as_bytes(), ([7; 4], 1), &there).unwrap();
        assert_eq!(there.of(GroupId(8)).index(), 8_000_000);
        assert_eq!((there.of(GroupId(3)).marks(), there.of(GroupId(4)).marks()), (2, 1));
        assert_eq!(there.of(GroupId(9)).marks(), 2, "it may have been used before a restart");
        assert_eq!(apply(token.as_bytes(), ([8; 4], 1), &there), Err(TokenError::OtherFleet));
        assert_eq!(apply(token.as_bytes(), ([7; 4], 2), &there), Err(TokenError::Recovered));
    }

    proptest! {
        #[test]
        fn any_text_is_a_token_or_refused(text: Vec<u8>, bytes: Vec<u8>) {
            let floors = Floors::default().of("a");
            let _ = apply(&text, ([7; 4], 1), &floors);
            let begun: Vec<u8> = [FORMAT, 7, 7, 7, 7].into_iter().chain(bytes).collect();
            let _ = apply(BASE64URL_NOPAD.encode(&begun).as_bytes(), ([7; 4], 1), &floors);
        }
    }
}
