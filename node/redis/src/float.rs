//! The numbers of INCRBYFLOAT. Redis adds with the 80 bits of x86 and prints 17 decimals, so that
//! 0.1 + 0.2 is 0.3. With 64 bits, applications would see other texts.

use num_bigint::BigUint;
use rustc_apfloat::ieee::X87DoubleExtended;
use rustc_apfloat::{Float as _, Round, Status};

use crate::reply::Reply;

/// As in Redis.
const TEXT_BYTES_MAX: usize = 5 << 10;
const DECIMALS: usize = 17;
/// The exponent's bias, and the bits of the mantissa after its first.
const EXPONENT_OFFSET: i32 = 16_383 + 63;

#[derive(Clone, Copy, Default)]
pub(crate) struct Float(X87DoubleExtended);

impl Float {
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok().filter(|it| it.len() < TEXT_BYTES_MAX)?;
        // Rust has the grammar of C's decimals.
        let rough: f64 = text.parse().ok().filter(|it: &f64| !it.is_nan())?;
        if !text.contains(|it: char| it.is_ascii_digit()) {
            return Some(Self(if rough < 0.0 {
                -X87DoubleExtended::INFINITY
            } else {
                X87DoubleExtended::INFINITY
            }));
        }
        let parsed = X87DoubleExtended::from_str_r(text, Round::NearestTiesToEven).ok()?;
        let is_lost = parsed.value.is_zero() && parsed.status.contains(Status::UNDERFLOW);
        (parsed.value.is_finite() && !is_lost).then_some(Self(parsed.value))
    }

    pub(crate) fn argument(text: &[u8]) -> Result<Self, Reply> {
        Self::parse(text).ok_or_else(|| Reply::error("value is not a valid float"))
    }

    pub(crate) fn is_finite(self) -> bool {
        self.0.is_finite()
    }

    /// The text of the sum.
    pub(crate) fn plus(self, other: Self) -> Result<String, Reply> {
        let sum = (self.0 + other.0).value;
        if !sum.is_finite() {
            return Err(Reply::error("increment would produce NaN or Infinity"));
        }
        let (mantissa, exponent) = (sum.to_bits() as u64, (sum.to_bits() >> 64) as i32 & 0x7fff);
        let scaled = BigUint::from(mantissa) * 10_u64.pow(DECIMALS as u32);
        let rounded = match exponent - EXPONENT_OFFSET {
            up @ 0.. => scaled << up,
            // Ties go to the even digit.
            down => {
                (&scaled + (BigUint::from(1_u8) << (-down - 1)) - u8::from(!scaled.bit(-down as u64)))
                    >> -down
            }
        };
        let digits = format!("{rounded:0width$}", width = DECIMALS + 1);
        let (whole, decimals) = digits.split_at(digits.len() - DECIMALS);
        let sign = if sum.is_negative() && rounded.bits() > 0 { "-" } else { "" };
        Ok(format!("{sign}{whole}.{decimals}").trim_end_matches('0').trim_end_matches('.').to_owned())
    }
}
