//! Values come back as they were written, and only under their own name.

use longshore_model::keys::limits::PACKING_BYTES_MAX;
use proptest::prelude::*;

use super::*;

fn options(compresses: bool, encrypts: bool) -> NamespaceOptions {
    NamespaceOptions { compresses, encrypts, ..NamespaceOptions::default() }
}

fn document(n: usize) -> Vec<u8> {
    let id = blake3::hash(&n.to_le_bytes()).to_hex();
    format!(r#"{{"customer":"{}","state":"waiting for payment","currency":"EUR","items":[{n}]}}"#, &id[..8])
        .into_bytes()
}

fn packer_of(secret: &[u8], namespace: &str, dictionary: Option<&Dictionary>) -> Packer {
    Packer::new(Cipher::new(&[secret], 0, namespace), dictionary)
}

#[test]
fn old_values_open_after_a_rotation_and_new_ones_need_the_new_key() {
    let options = NamespaceOptions { encrypts: true, ..NamespaceOptions::default() };
    let with = |secrets: &[&[u8]]| Packer::new(Cipher::new(secrets, secrets.len() as u32 - 1, "carts"), None);
    let (before, after) = (with(&[b"old"]), with(&[b"old", b"new"]));
    let [old, new] =
        [&before, &after].map(|packer| Bytes::from(packer.pack(options, b"k", b"value").unwrap()));
    assert_eq!([&old, &new].map(|packed| after.unpack(b"k", packed).unwrap()), ["value"; 2]);
    for thief in [before, with(&[b"old", b"old"])] {
        assert_eq!(thief.unpack(b"k", &new), Err(UnpackError::WrongKey));
    }
}

#[test]
fn encrypted_value_opens_only_for_its_fleet_namespace_and_key() {
    let packer = packer_of(b"secret", "carts", None);
    let pack = || Bytes::from(packer.pack(options(true, true), b"k", b"plain text").unwrap());
    let packed = pack();
    assert!(!packed.windows(5).any(|part| part == b"plain") && packed != pack());
    assert_eq!(packer_of(b"secret", "carts", None).unpack(b"k", &packed).unwrap(), "plain text");
    for (secret, namespace, key) in
        [("other", "carts", "k"), ("secret", "pages", "k"), ("secret", "carts", "j")]
    {
        let opened = packer_of(secret.as_bytes(), namespace, None).unpack(key.as_bytes(), &packed);
        assert_eq!(opened, Err(UnpackError::WrongKey));
    }
    for at in 0..packed.len() {
        let mut flipped = packed.to_vec();
        flipped[at] ^= 1;
        assert!(packer.unpack(b"k", &flipped.into()).is_err(), "byte {at}");
    }
}

#[test]
fn dictionary_makes_small_values_shrink_and_older_ones_stay_readable() {
    for encrypts in [false, true] {
        let before = packer_of(b"secret", "carts", None);
        let long = before.pack(options(true, encrypts), b"k", &[7; 500]).unwrap().into();
        assert!((0..SAMPLES).all(|n| before.pack(options(true, false), b"k", &document(n)).is_none()));
        let dictionary = before.train(encrypts).unwrap();
        assert_eq!(dictionary.bytes.windows(7).any(|part| part == b"payment"), !encrypts);
        let after = packer_of(b"secret", "carts", Some(&dictionary));
        let value = document(5_000);
        let packed = Bytes::from(after.pack(options(true, false), b"k", &value).unwrap());
        assert!(packed.len() * 10 < value.len() * 6, "{} of {} bytes", packed.len(), value.len());
        assert_eq!(after.unpack(b"k", &packed).unwrap(), value);
        assert_eq!(after.unpack(b"k", &long).unwrap(), &[7; 500][..]);
        assert_eq!(before.unpack(b"k", &packed), Err(UnpackError::NoDictionary));
    }
}

#[test]
fn forged_length_is_refused() {
    let packer = packer_of(b"secret", "carts", None);
    let mut packed = packer.pack(options(true, false), b"k", &[7; 500]).unwrap();
    for len in [499, 501, u32::MAX] {
        packed[1..5].copy_from_slice(&len.to_le_bytes());
        assert_eq!(packer.unpack(b"k", &packed.clone().into()), Err(UnpackError::Damaged));
    }
}

proptest! {
    #[test]
    fn any_value_comes_back(part: Vec<u8>, times in 1..20usize, compresses: bool, encrypts: bool) {
        let (packer, value) = (packer_of(b"secret", "carts", None), part.repeat(times));
        match packer.pack(options(compresses, encrypts), b"k", &value) {
            Some(packed) => {
                prop_assert!(packed.len() <= value.len() + PACKING_BYTES_MAX);
                prop_assert_eq!(packer.unpack(b"k", &packed.into()).unwrap(), value);
            }
            None => prop_assert!(!encrypts),
        }
    }

    #[test]
    fn any_bytes_are_a_value_or_refused(flags in 0..8u8, rest: Vec<u8>) {
        let packed = [vec![flags], rest].concat().into();
        let value = packer_of(b"secret", "carts", None).unpack(b"k", &packed);
        prop_assert!(value.is_err() || flags & ENCRYPTED == 0);
    }
}
