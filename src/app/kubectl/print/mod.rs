//! Output to the terminal: tables, YAML and JSON documents, escaping.

/// Replace the standard library's macros, which panic if standard output cannot be written.
#[macro_export]
macro_rules! print {
    ($($text:tt)*) => { $crate::print::output::write(format_args!($($text)*)) };
}
#[macro_export]
macro_rules! println {
    () => { $crate::print::output::write(format_args!("\n")) };
    ($($text:tt)*) => { $crate::print::output::write(format_args!("{}\n", format_args!($($text)*))) };
}
#[macro_export]
macro_rules! eprint {
    ($($text:tt)*) => { $crate::print::output::write_error(format_args!($($text)*)) };
}
#[macro_export]
macro_rules! eprintln {
    ($($text:tt)*) => { $crate::print::output::write_error(format_args!("{}\n", format_args!($($text)*))) };
}

pub mod document;
pub mod escape;
pub mod object_format;
pub mod output;
pub mod result;
pub mod table;
pub mod table_args;
