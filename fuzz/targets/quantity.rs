//! Resource quantities (`1500m`, `64Mi`, `2e3`): a parsed quantity, printed and parsed again, stays the same.

use coracle_object::quantity::Quantity;

pub fn run(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    if let Ok(quantity) = Quantity::parse(text) {
        let (_, _) = (quantity.value(), quantity.milli());
        let printed = quantity.to_string();
        assert_eq!(
            Quantity::parse(&printed),
            Ok(quantity),
            "{text:?} printed as {printed:?}"
        );
    }
}
