//! What Linux says of a running process; each panics elsewhere, and for one that has ended.

use std::fs;

/// Seconds of processor time that it has taken, in hundredths.
#[must_use]
pub fn cpu(pid: u32) -> f64 {
    // utime and stime.
    stat(pid, 13) + stat(pid, 14)
}

/// Seconds since it was begun.
#[must_use]
pub fn age(pid: u32) -> f64 {
    uptime() - stat(pid, 21)
}

fn uptime() -> f64 {
    let uptime = fs::read_to_string("/proc/uptime").expect("a Linux machine");
    uptime.split(' ').next().and_then(|uptime| uptime.parse().ok()).expect("a number")
}

fn stat(pid: u32, field: usize) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).expect("it runs");
    // The second field is a name, which may hold spaces.
    let (_, fields) = stat.rsplit_once(") ").expect("a name in brackets");
    fields.split(' ').nth(field - 2).and_then(|ticks| ticks.parse::<f64>().ok()).expect("a number") / 100.0
}
