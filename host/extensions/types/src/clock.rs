//! Clocks that exclude the time spent waiting for a CPU.
//!
//! The *active time* of a thread is its CPU time plus the time it sleeps or blocks. Extension limits use
//! active time instead of wall-clock time: a busy machine must not make a healthy extension look slow, and a
//! native library that blocks must still be detected. If `/proc` cannot be read, active time equals
//! wall-clock time.

use std::cell::Cell;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// A [`Stopwatch`] measures shorter spans by the wall clock and reuses a reading for this long. Most
/// extension calls are faster than the system calls for a reading.
const RESOLUTION: Duration = Duration::from_millis(2);

/// The unit of CPU time in `/proc/…/stat` (`USER_HZ` is 100).
const STAT_TICK_MILLIS: u64 = 10;

/// Maximum blocked time that one sample adds. A longer gap means that the observer itself was stopped or
/// starved, so the sample is not representative of it.
const MAX_SAMPLE_GAP: Duration = Duration::from_secs(1);

/// Returns the CPU time used by the calling thread.
pub fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("CPU time is not negative")
}

/// The scheduler's totals for the calling thread.
#[derive(Clone, Copy)]
struct Reading {
    at: Instant,
    cpu: Duration,
    /// Time spent in the run queue.
    queued: Duration,
}

thread_local! {
    static LAST_READING: Cell<Option<Reading>> = const { Cell::new(None) };
    static SCHEDSTAT: Option<File> = File::open("/proc/thread-self/schedstat").ok();
}

impl Reading {
    /// Returns a reading that is at most [`RESOLUTION`] older than `now`.
    fn at(now: Instant) -> Self {
        let recent = LAST_READING.get().filter(|last| now.saturating_duration_since(last.at) < RESOLUTION);
        recent.unwrap_or_else(|| {
            let reading = Self { at: now, cpu: thread_cpu_time(), queued: queued().unwrap_or_default() };
            LAST_READING.set(Some(reading));
            reading
        })
    }
}

/// Returns the calling thread's total time in the run queue.
///
/// Source: Linux `Documentation/scheduler/sched-stats.rst`; the second field, in nanoseconds.
fn queued() -> Option<Duration> {
    let mut line = [0; 64];
    let length = SCHEDSTAT.with(|file| file.as_ref()?.read_at(&mut line, 0).ok())?;
    let nanos = str::from_utf8(&line[..length]).ok()?.split(' ').nth(1)?.parse().ok()?;
    Some(Duration::from_nanos(nanos))
}

/// Measures the active time of the calling thread, to within two milliseconds.
pub struct Stopwatch {
    started_at: Instant,
    reading: Reading,
    can_block: bool,
}

impl Stopwatch {
    /// Starts measuring. For code that cannot block, such as a component, only CPU time counts. That also
    /// excludes time during which the whole process is suspended.
    pub fn start(can_block: bool) -> Self {
        let started_at = Instant::now();
        Self { started_at, reading: Reading::at(started_at), can_block }
    }

    /// Returns the active time since the start or the last lap.
    pub fn lap(&mut self) -> Duration {
        let now = Instant::now();
        let wall = now.duration_since(std::mem::replace(&mut self.started_at, now));
        let before = std::mem::replace(&mut self.reading, Reading::at(now));
        if wall < RESOLUTION {
            return wall;
        }
        let cpu = self.reading.cpu.saturating_sub(before.cpu).min(wall);
        match self.can_block {
            true => wall.saturating_sub(self.reading.queued.saturating_sub(before.queued)).max(cpu),
            false => cpu,
        }
    }

    /// Returns when the last lap ended, or when the measurement started.
    pub fn last_lap(&self) -> Instant {
        self.started_at
    }
}

/// A thread or a process that another thread can observe.
#[derive(Clone, Debug)]
pub enum MonitorTarget {
    /// The thread with this directory in `/proc`.
    Thread(PathBuf),
    /// All threads of the process with this id.
    Process(u32),
}

/// The state of a [`MonitorTarget`] according to `/proc`.
#[derive(Clone, Copy)]
struct Sample {
    cpu: Duration,
    /// Whether the target is running or waiting for a CPU.
    is_runnable: bool,
}

impl MonitorTarget {
    /// Returns the target for the calling thread.
    pub fn this_thread() -> Self {
        let link = Path::new("/proc/thread-self");
        Self::Thread(fs::canonicalize(link).unwrap_or_else(|_no_proc| link.to_owned()))
    }

    fn sample(&self) -> Option<Sample> {
        match self {
            Self::Thread(directory) => Sample::read(directory),
            Self::Process(id) => {
                let directory = PathBuf::from(format!("/proc/{id}"));
                let threads = fs::read_dir(directory.join("task")).ok()?.flatten();
                let is_runnable =
                    threads.filter_map(|thread| Sample::read(&thread.path())).any(|s| s.is_runnable);
                Some(Sample { is_runnable, ..Sample::read(&directory)? })
            }
        }
    }
}

impl Sample {
    /// Reads `stat` in a `/proc` directory.
    ///
    /// Source: proc_pid_stat(5); fields 3 (state), 14 (utime) and 15 (stime). Field 2 may contain any
    /// character.
    fn read(directory: &Path) -> Option<Self> {
        let stat = fs::read(directory.join("stat")).ok()?;
        let after_name = stat.rsplit(|byte| *byte == b')').next()?;
        let mut fields = str::from_utf8(after_name).ok()?.split_whitespace();
        let is_runnable = fields.next()? == "R";
        let ticks: u64 = fields.skip(10).take(2).map(str::parse::<u64>).sum::<Result<_, _>>().ok()?;
        Some(Self { cpu: Duration::from_millis(ticks.saturating_mul(STAT_TICK_MILLIS)), is_runnable })
    }
}

/// Estimates the active time of another thread or process from samples, which should be less than a second apart.
pub struct Monitor {
    target: MonitorTarget,
    started_at: Instant,
    sampled_at: Instant,
    cpu: Option<Duration>,
    active: Duration,
}

impl Monitor {
    /// Starts monitoring with an active time of zero.
    pub fn start(target: MonitorTarget) -> Self {
        let (started_at, cpu) = (Instant::now(), target.sample().map(|sample| sample.cpu));
        Self { target, started_at, sampled_at: started_at, cpu, active: Duration::ZERO }
    }

    /// Takes a sample and returns the active time since the start.
    pub fn sample(&mut self) -> Duration {
        self.add(self.target.sample(), Instant::now());
        self.active()
    }

    /// Returns the active time up to the last sample.
    pub fn active(&self) -> Duration {
        // Several threads together can use more CPU time than wall-clock time.
        self.active.min(self.sampled_at.duration_since(self.started_at))
    }

    fn add(&mut self, sample: Option<Sample>, now: Instant) {
        let gap = now.duration_since(std::mem::replace(&mut self.sampled_at, now));
        let Some(Sample { cpu, is_runnable }) = sample else {
            self.active += gap;
            return;
        };
        let cpu_used = self.cpu.replace(cpu).map_or(Duration::ZERO, |before| cpu.saturating_sub(before));
        self.active += if is_runnable { cpu_used } else { cpu_used.max(gap.min(MAX_SAMPLE_GAP)) };
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::testing::wait_until;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn spin(time: Duration) {
        let end = thread_cpu_time() + time;
        while thread_cpu_time() < end {}
    }

    #[test]
    fn monitor_excludes_time_waiting_for_a_cpu() {
        for (case, gap, sample, active) in [
            ("running", 500, Some((500, true)), 500),
            ("starved", 500, Some((20, true)), 20),
            ("suspended with its observer", 60_000, Some((0, true)), 0),
            ("blocked", 500, Some((0, false)), 500),
            ("blocked after a long gap", 60_000, Some((0, false)), 1000),
            ("running on four processors", 500, Some((2000, true)), 500),
            ("not observable", 500, None, 500),
        ] {
            let mut monitor =
                Monitor { cpu: Some(Duration::ZERO), ..Monitor::start(MonitorTarget::this_thread()) };
            let sample = sample.map(|(cpu, is_runnable)| Sample { cpu: ms(cpu), is_runnable });
            monitor.add(sample, monitor.started_at + ms(gap));
            assert_eq!(monitor.active(), ms(active), "{case}");
        }
    }

    #[test]
    fn samples_distinguish_running_and_blocked_threads() {
        spin(ms(50));
        let own = MonitorTarget::this_thread().sample().unwrap();
        assert!(own.is_runnable && own.cpu >= ms(30) && own.cpu <= thread_cpu_time(), "{:?}", own.cpu);
        assert!(MonitorTarget::Process(std::process::id()).sample().unwrap().is_runnable);

        let ((name, named), (_release, released)) = (mpsc::channel(), mpsc::channel::<()>());
        let thread = std::thread::Builder::new().name("a) R (b".into());
        thread.spawn(move || (name.send(MonitorTarget::this_thread()), released.recv())).unwrap();
        let blocked = named.recv().unwrap();
        wait_until("the thread to block", || !blocked.sample().unwrap().is_runnable);
    }

    #[test]
    fn stopwatch_counts_blocked_time_only_if_code_can_block() {
        let (_sender, nothing) = mpsc::channel::<()>();
        let mut watches = [false, true].map(Stopwatch::start);
        nothing.recv_timeout(ms(200)).unwrap_err();
        let [cpu, active] = watches.each_mut().map(Stopwatch::lap);
        assert!(cpu < ms(50) && active >= ms(150), "{cpu:?} {active:?}");
        spin(ms(30));
        assert!(watches.each_mut().map(Stopwatch::lap).iter().all(|lap| *lap >= ms(25)));
    }
}
