//! Conversion to `SystemTime`. The only module that uses `std`; it reads no clock.

extern crate std;

use core::time::Duration;
use std::time::SystemTime;

use crate::WallTime;

impl From<WallTime> for SystemTime {
    fn from(time: WallTime) -> Self {
        Self::UNIX_EPOCH + Duration::from_micros(time.as_micros())
    }
}
