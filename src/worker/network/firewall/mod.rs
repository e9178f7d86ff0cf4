//! Other programs' firewalls. An `accept` in our table cannot overrule a `drop` in theirs.

pub mod forward_policy;
pub mod trial;
