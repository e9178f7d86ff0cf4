//! One view of many sites.

pub mod protocol;
pub mod report;
pub mod rollout;
pub mod site;
