//! Quantities that are summed and printed again. Each keeps its format, binary (`Ki`) or decimal (`k`).

use super::quantity::Quantity;
use std::fmt;

/// A quantity and its format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FormattedQuantity {
    pub quantity: Quantity,
    /// `Ki`, `Mi`, …
    pub binary: bool,
}

impl FormattedQuantity {
    pub fn parse(text: &str) -> Option<FormattedQuantity> {
        let quantity = Quantity::parse(text).ok()?;
        let binary = text.ends_with('i');
        Some(FormattedQuantity { quantity, binary })
    }

    pub fn count(number: usize) -> FormattedQuantity {
        let nano = i128::try_from(number)
            .unwrap_or(i128::MAX)
            .saturating_mul(UNIT);
        FormattedQuantity {
            quantity: Quantity { nano },
            binary: false,
        }
    }

    /// The sum, in the format of the first operand that is not zero (upstream's `Quantity.Add`).
    #[must_use]
    pub fn plus(self, other: FormattedQuantity) -> FormattedQuantity {
        FormattedQuantity {
            quantity: Quantity {
                nano: self.quantity.nano.saturating_add(other.quantity.nano),
            },
            binary: if self.quantity.nano == 0 {
                other.binary
            } else {
                self.binary
            },
        }
    }

    /// The difference, at least zero.
    #[must_use]
    pub fn saturating_sub(self, other: FormattedQuantity) -> FormattedQuantity {
        let nano = self.quantity.nano.saturating_sub(other.quantity.nano);
        FormattedQuantity {
            quantity: Quantity { nano: nano.max(0) },
            binary: self.binary,
        }
    }

    #[must_use]
    pub fn max_of(self, other: FormattedQuantity) -> FormattedQuantity {
        if other.quantity > self.quantity {
            other
        } else {
            self
        }
    }

    pub fn is_zero(self) -> bool {
        self.quantity.nano == 0
    }
}

const UNIT: i128 = 1_000_000_000;

/// Canonical form: no fraction, the largest possible suffix.
impl fmt::Display for FormattedQuantity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nano = self.quantity.nano;
        // As upstream, numbers below 1024 and fractions use decimal suffixes.
        if !self.binary || nano % UNIT != 0 || (nano / UNIT).abs() < 1024 {
            return self.quantity.fmt(out);
        }
        let (mut amount, mut suffix) = (nano / UNIT, "");
        for larger in ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"] {
            if amount % 1024 != 0 {
                break;
            }
            (amount, suffix) = (amount / 1024, larger);
        }
        write!(out, "{amount}{suffix}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_keep_their_form() {
        for (one, other, sum) in [
            ("512Mi", "512Mi", "1Gi"),
            ("0", "100Mi", "100Mi"),
            ("1Gi", "1M", "1074741824"),
            ("100m", "900m", "1"),
            ("1", "500m", "1500m"),
        ] {
            let sum_found = FormattedQuantity::parse(one)
                .unwrap()
                .plus(FormattedQuantity::parse(other).unwrap());
            assert_eq!(sum_found.to_string(), sum, "{one} + {other}");
        }
        let less = FormattedQuantity::count(1).saturating_sub(FormattedQuantity::count(3));
        assert!(less.is_zero());
    }
}
