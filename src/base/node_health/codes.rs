//! Problem codes as enums.

/// Declares an enum whose variants are sent and shown by their names.
#[macro_export]
macro_rules! codes {
    ($(#[$doc:meta])* $name:ident: $($(#[$code_doc:meta])* $code:ident,)*) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $($(#[$code_doc])* $code,)*
        }

        impl $name {
            pub const ALL: &[$name] = &[$($name::$code,)*];

            pub const fn as_str(self) -> &'static str {
                match self {
                    $($name::$code => stringify!($code),)*
                }
            }
        }

        impl PartialEq<$name> for String {
            fn eq(&self, code: &$name) -> bool {
                self == code.as_str()
            }
        }
    };
}
