"""The gateway under test, and its use of CPU time and memory."""

import pathlib
import time

import servers

MIB = 1 << 20

# A gateway counts as idle if it uses less than this share of a core for an interval.
IDLE_SHARE, IDLE_INTERVAL_SECONDS = 0.02, 0.2
MAX_SETTLE_SECONDS = 10


def cpu_seconds(pid: int) -> float:
    """Returns the CPU time of all threads of a process, including those that have ended.

    This is the sum that /proc/PID/stat rounds to 10 ms, which is more than a warm listing takes.
    Source of the clock's id: Linux `make_process_cpuclock`, with `CPUCLOCK_SCHED`.
    """
    return time.clock_gettime(~pid << 3 | 2)


class Gateway(servers.Weir):
    def cpu_seconds(self) -> float:
        return cpu_seconds(self.process.pid)

    def resident_bytes(self) -> int:
        return self._memory("VmRSS")

    def heap_bytes(self) -> int:
        """Returns the resident memory without mapped files, whose pages depend on which code has run."""
        return self._memory("RssAnon")

    def metric(self, name: str) -> float:
        """Returns the value of a metric that has one series."""
        lines = self.call("GET", "/metrics").decode().splitlines()
        return next(float(line.rpartition(" ")[2]) for line in lines if line.startswith(name))

    def settle(self) -> None:
        """Waits for background work to end, so that it counts towards the step that caused it."""
        for _ in range(round(MAX_SETTLE_SECONDS / IDLE_INTERVAL_SECONDS)):
            before = self.cpu_seconds()
            time.sleep(IDLE_INTERVAL_SECONDS)
            if self.cpu_seconds() - before < IDLE_SHARE * IDLE_INTERVAL_SECONDS:
                return

    def _memory(self, key: str) -> int:
        lines = pathlib.Path(f"/proc/{self.process.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) << 10 for line in lines if line.startswith(f"{key}:"))
