//! Reads the machine: its directories, devices, addresses, power supply and usage, and the thresholds for it.

pub mod board;
pub(crate) mod devices;
pub(crate) mod directory_watch;
pub(crate) mod dirs;
pub mod disk_size;
pub(crate) mod ips;
pub mod logs;
pub(crate) mod migration;
pub(crate) mod power_status;
pub(crate) mod settings;
pub(crate) mod threshold;
pub(crate) mod unplugged_disks;
pub(crate) mod usage;
