//! Keeps processors from sleeping between two commands.
//!
//! A processor that has slept wakes up late, a virtual one above all: the bare commands to one node took 110 µs where
//! the processors slept between them, and 40 µs where they did not. Whether a processor sleeps depends on how long it
//! is idle. So a subject that keeps more threads busy, for whatever reason, can get its replies sooner.

use std::fs::{self, File};
use std::io::{self, Write as _};

/// Keeps the processors awake until it is dropped.
#[derive(Debug)]
pub(crate) struct CpuWakeLock {
    /// Linux applies the request for as long as the file is open.
    _request: File,
}

impl CpuWakeLock {
    /// # Errors
    /// On systems other than Linux, without a driver for idle processors, and if the user may not write the request.
    pub(crate) fn acquire() -> io::Result<Self> {
        if fs::read_to_string("/sys/devices/system/cpu/cpuidle/current_driver")?.trim() == "none" {
            return Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "no driver for idle processors",
            ));
        }
        let mut request = File::options().write(true).open("/dev/cpu_dma_latency")?;
        // The longest time that waking up may take, in microseconds.
        request.write_all(&0_i32.to_ne_bytes())?;
        Ok(Self { _request: request })
    }
}
