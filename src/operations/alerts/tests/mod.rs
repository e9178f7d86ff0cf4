//! Alarms in virtual time, and deliveries to a receiver on loopback.

mod alarms;
mod deliveries;
mod sites;
