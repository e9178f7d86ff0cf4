//! Reads what the board reports about itself: wear of its flash memory, and heat.

use std::fs;
use std::path::Path;

/// Most devices that are read; a board has one or two flash devices and a handful of sensors.
const DEVICES_MAX: usize = 64;
/// Sensors that are broken or absent report values outside of this range, in thousandths of a degree Celsius.
const PLAUSIBLE_MILLIDEGREES: std::ops::Range<i64> = 1..150_000;

/// A flash device that reports its wear: eMMC since version 5.0, but no SD card.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlashDevice {
    /// Name in `/sys/block`.
    pub name: String,
    /// Used lifetime in tenths, the higher of the values for its two kinds of memory: 1 is up to 10 %, 11 is more than
    /// 100 %.
    /// <https://docs.kernel.org/driver-api/mmc/mmc-dev-attrs.html>, JESD84-B51, DEVICE_LIFE_TIME_EST.
    pub tenths: u8,
}

/// The flash devices below `root`, by name.
pub fn flash_devices(root: &Path) -> Vec<FlashDevice> {
    let mut devices: Vec<FlashDevice> = files(&root.join("sys/block"), "device/life_time")
        .filter_map(|(name, text)| {
            Some(FlashDevice {
                tenths: tenths(&text)?,
                name,
            })
        })
        .collect();
    devices.sort_by(|a, b| a.name.cmp(&b.name));
    devices
}

/// The hottest sensor below `root`, in degrees Celsius.
/// <https://docs.kernel.org/driver-api/thermal/sysfs-api.html>
pub fn temperature(root: &Path) -> Option<f64> {
    let sensors = files(&root.join("sys/class/thermal"), "temp");
    let readings = sensors.filter_map(|(_, text)| text.trim().parse::<i64>().ok());
    let hottest = readings
        .filter(|reading| PLAUSIBLE_MILLIDEGREES.contains(reading))
        .max()?;
    Some(hottest as f64 / 1000.0)
}

/// The devices in `class` that have the file `path`, with its content.
fn files(class: &Path, path: &'static str) -> impl Iterator<Item = (String, String)> + use<> {
    let entries = fs::read_dir(class).into_iter().flatten().flatten();
    entries.take(DEVICES_MAX).filter_map(move |entry| {
        let text = fs::read_to_string(entry.path().join(path)).ok()?;
        Some((entry.file_name().into_string().ok()?, text))
    })
}

/// Parses `0x01 0x02`; zero means that the device does not report its wear.
fn tenths(text: &str) -> Option<u8> {
    let number = |text: &str| u32::from_str_radix(text.trim_start_matches("0x"), 16).ok();
    let used = text.split_whitespace().filter_map(number).max()?;
    u8::try_from(used).ok().filter(|tenths| *tenths > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flash_wear_is_parsed() {
        for (text, expected) in [
            ("0x01 0x02\n", Some(2)),
            ("0x0b 0x0b", Some(11)),
            ("0x00 0x00", None),
            ("", None),
            ("much", None),
        ] {
            assert_eq!(tenths(text), expected, "{text}");
        }
    }

    #[test]
    fn the_hottest_plausible_sensor_counts() {
        let root = tempfile::tempdir().unwrap();
        assert_eq!(temperature(root.path()), None);
        for (at, reading) in ["41500\n", "52300\n", "-274000\n", "999999\n", "?"]
            .iter()
            .enumerate()
        {
            let zone = root
                .path()
                .join(format!("sys/class/thermal/thermal_zone{at}"));
            fs::create_dir_all(&zone).unwrap();
            fs::write(zone.join("temp"), reading).unwrap();
        }
        assert_eq!(temperature(root.path()), Some(52.3));
    }
}
