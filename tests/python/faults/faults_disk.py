"""Disk faults under stock clients: a full disk, a failed sync and a power failure.

Each fault runs on a file system of its own, in a private mount namespace, and prints one line of figures. That needs
root and loop devices. Without them the script skips, or fails if CI=true.
"""

import argparse
import contextlib
import errno
import fcntl
import functools
import itertools
import os
import pathlib
import re
import signal
import struct
import subprocess
import sys
import tempfile
import threading
import time

import pulsar
import servers
from servers import TIMEOUT_SECONDS, StepError, until

MIB = 1 << 20
# Messages of this size share the engine's files. Bulk messages get a file for each ledger.
SMALL_BYTES, BULK_BYTES = 12_000, 100_000
TOPICS = [f"public/default/{name}" for name in "abcd"]
# From linux/ext4.h: stops a file system without writing anything more.
EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH = 0x8004587D, 2
UNSHARE = ["unshare", "--mount", "--propagation", "private"]


def run(*command):
    subprocess.run([str(word) for word in command], check=True, stdout=subprocess.DEVNULL)


@contextlib.contextmanager
def tmpfs(mib):
    with tempfile.TemporaryDirectory(prefix="weir-disk-") as path:
        run("mount", "-t", "tmpfs", "-o", f"size={mib}m", "none", path)
        try:
            yield pathlib.Path(path)
        finally:
            run("umount", "--recursive", "--lazy", path)


class Volume:
    """ext4 on a loop device, whose image is in a pool that can run out of space, as a thin volume's can."""

    def __init__(self, pool, mib):
        self.image, self.filler, self.path = pool / "image", pool / "filler", pool / "volume"
        self.path.mkdir()
        run("truncate", "-s", f"{mib}m", self.image)
        run("mkfs.ext4", "-qF", "-b", 4096, "-E", "lazy_itable_init=0,lazy_journal_init=0", self.image)
        run("fallocate", "-l", f"{mib}m", self.image)
        run("mount", "-o", "loop", self.image, self.path)

    def reboot(self):
        """Discards the page cache."""
        run("umount", self.path)
        run("mount", "-o", "loop", self.image, self.path)

    def cut_power(self):
        directory = os.open(self.path, os.O_RDONLY)
        fcntl.ioctl(directory, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        os.close(directory)

    @contextlib.contextmanager
    def failing(self):
        """Meanwhile, writes to free blocks reach the page cache, and fail when they are synced."""
        # This also reports an earlier failure, which is expected.
        subprocess.run(["sync", "--file-system", self.path], check=False, stderr=subprocess.DEVNULL)
        run("fstrim", self.path)
        with self.filler.open("wb", buffering=0) as filler:
            try:
                while True:
                    filler.write(bytes(MIB))
            except OSError as error:
                assert error.errno == errno.ENOSPC, error
        yield
        self.filler.unlink()


@contextlib.contextmanager
def volume(mib):
    with tmpfs(mib + 8) as pool:
        yield Volume(pool, mib)


class Weir(servers.Weir):
    """A weir process whose data directory is on `disk`. It counts as started once it has opened its store."""

    def __init__(self, arguments, disk, settings=()):
        self.data = disk / "data"
        self.data.mkdir(exist_ok=True)
        super().__init__(arguments.weir, list(settings))

    def start(self, binary):
        if not (link := self.log.with_name("data")).is_symlink():
            link.symlink_to(self.data)
        super().start(binary)

    def is_ready(self):
        if (state := self.state()) not in ("ready", "full"):
            raise StepError(state)
        return True

    def state(self):
        """Returns "ready", "full", or the reason for any other state."""
        try:
            super().is_ready()
        except StepError as error:
            return "full" if "the disk is full" in str(error) else str(error)
        return "ready"

    def await_state(self, state):
        """Returns the seconds that it took."""
        start = time.monotonic()
        until(f"the state {state}", self.state, lambda found: found == state)
        return time.monotonic() - start

    def failures(self):
        return self.log.read_text().count("storage write failed")


class Traffic:
    """Numbered messages for some topics, and the numbers that weir has confirmed."""

    def __init__(self, weir, topics, size):
        self.weir, self.size, self.numbers = weir, size, itertools.count()
        self.confirmed = {topic: [] for topic in topics}
        for topic in topics:
            weir.client.subscribe(topic, "s").close()

    def count(self):
        return sum(map(len, self.confirmed.values()))

    @contextlib.contextmanager
    def flowing(self, interval=0):
        """Meanwhile, one producer for each topic sends a message at a time, `interval` seconds apart."""
        stop = threading.Event()

        def send(producer, confirmed):
            while not stop.wait(interval):
                number = next(self.numbers)
                with contextlib.suppress(pulsar.PulsarException):
                    producer.send(b"%d " % number + os.urandom(self.size))
                    confirmed.append(number)
            with contextlib.suppress(pulsar.PulsarException):
                producer.close()

        producers = [self.weir.client.create_producer(topic, send_timeout_millis=5000) for topic in self.confirmed]
        threads = [threading.Thread(target=send, args=pair) for pair in zip(producers, self.confirmed.values())]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stop.set()
            for thread in threads:
                thread.join()

    def await_more(self, count):
        total = self.count() + count
        until(f"{count} more receipts", self.count, lambda found: found >= total)

    def send(self, count):
        with self.flowing():
            self.await_more(count)

    def check(self):
        """Asserts that every confirmed message is stored, in order. Returns the figures."""
        for topic, confirmed in self.confirmed.items():
            stored = dict.fromkeys(int(message.data().split(b" ", 1)[0]) for message in self.weir.read(topic))
            lost = [number for number in confirmed if number not in stored]
            assert not lost, f"{topic} has lost {len(lost)} confirmed messages, from {lost[0]}"
            assert list(stored) == sorted(stored), f"{topic} is out of order"
        return f"0 of {self.count()} confirmed messages lost"


def fill(weir, size):
    traffic = Traffic(weir, TOPICS, size)
    with traffic.flowing():
        weir.await_state("full")
    return traffic


def check_recovery(weir, traffic):
    """Waits until weir is ready, and asserts that it can then write. Returns the figures."""
    seconds, failures = weir.await_state("ready"), weir.failures()
    traffic.send(100)
    assert weir.failures() == failures, "weir was ready, but a write failed"
    weir.stop(signal.SIGKILL)
    weir.start(weir.binary)
    return f"ready after {seconds:.1f} s, {traffic.check()}"


def delete_on_full_disk(arguments, mib, size, topics):
    with tmpfs(mib) as disk, contextlib.closing(Weir(arguments, disk)) as weir:
        traffic = fill(weir, size)
        count = traffic.count()
        weir.stop(signal.SIGKILL)
        weir.start(weir.binary)
        assert weir.state() == "full", "a restart has changed the state"
        for topic in TOPICS[:topics]:
            weir.call("DELETE", f"/admin/v2/persistent/{topic}?force=true")
            traffic.confirmed[topic] = []
        figures = check_recovery(weir, traffic)
        return f"{mib} MiB full at {count} messages, restarted, {topics} of {len(TOPICS)} topics deleted, {figures}"


def acknowledge_on_full_disk(arguments):
    settings = ["storage.retention-check=1s"]
    with volume(400) as disk, contextlib.closing(Weir(arguments, disk.path, settings)) as weir:
        traffic = fill(weir, SMALL_BYTES)
        count = traffic.count()
        traffic.check()
        for topic in TOPICS:
            last = weir.read(topic)[-1].message_id()
            with contextlib.closing(weir.client.subscribe(topic, "s")) as consumer:
                while (message := consumer.receive(TIMEOUT_SECONDS * 1000)).message_id() != last:
                    consumer.acknowledge(message)
                consumer.acknowledge(message)
            traffic.confirmed[topic] = []
        return f"400 MiB of ext4 full at {count} messages, all acknowledged, {check_recovery(weir, traffic)}"


def gateway_on_nearly_full_disk(arguments):
    cluster, free_mib, count = servers.Cluster(arguments), 4, 100
    with tmpfs(300) as disk, contextlib.closing(cluster.client), cluster.namespace("disk") as namespace:
        # The store of an embedded broker has a reserve, as that of an earlier gateway has.
        Weir(arguments, disk).close()
        assert (reserve := disk / "data/store/reserve").exists()
        (state := disk / "state").mkdir()
        with contextlib.closing(Weir(arguments, disk, cluster.gateway_settings(state))) as weir:
            assert not reserve.exists()
            weir.stop(signal.SIGTERM)
            space = os.statvfs(disk)
            run("fallocate", "-l", space.f_bavail * space.f_frsize - free_mib * MIB, disk / "other")
            weir.start(weir.binary)
            assert weir.state() == "ready"
            topic = f"{namespace}/t"
            weir.bind('properties.keep == "1"', topic=topic)
            consumer, producer = weir.client.subscribe(topic, "s"), weir.client.create_producer(topic)
            for number in range(count):
                producer.send(b"%d" % number, properties={"keep": str(number % 2)})
            received = [int(consumer.receive(TIMEOUT_SECONDS * 1000).data()) for _ in range(count // 2)]
            assert received == list(range(1, count, 2)), received
    return f"ready with {free_mib} MiB free, a new binding passes the right {len(received)} of {count} messages"


def failed_syncs(arguments, size, is_synced=True):
    """In every second fault, weir is killed before the disk works again, and its successor inherits the page cache."""
    faults, slowest, settings = 6, 0, [f"storage.sync={str(is_synced).lower()}"]
    # ext4 drops a page that is written while its sync fails, so each unsynced message waits for the periodic sync.
    interval = 0 if is_synced else 0.8
    with volume(512) as disk, contextlib.closing(Weir(arguments, disk.path, settings)) as weir:
        traffic = Traffic(weir, TOPICS[:1], size)
        traffic.send(10)
        for fault in range(faults):
            failures = weir.failures()
            with disk.failing():
                with traffic.flowing(interval):
                    until("a failed sync", weir.failures, lambda found, before=failures: found > before)
                if fault % 2:
                    weir.stop(signal.SIGKILL)
            if fault % 2:
                weir.start(weir.binary)
            slowest = max(slowest, weir.await_state("ready"))
            traffic.send(10)
        weir.stop(signal.SIGTERM)
        disk.reboot()
        weir.start(weir.binary)
        figures = traffic.check()
    return f"{faults} faults, {faults // 2} with a restart, ready after at most {slowest:.1f} s, rebooted, {figures}"


def power_failures(arguments, size):
    faults = 4
    with volume(512) as disk, contextlib.closing(Weir(arguments, disk.path)) as weir:
        traffic = Traffic(weir, TOPICS[:2], size)
        for _ in range(faults):
            with traffic.flowing():
                traffic.await_more(200)
                # A real failure stops weir too. A sync that overlaps ext4's shutdown can succeed in vain.
                weir.process.send_signal(signal.SIGSTOP)
                os.waitid(os.P_PID, weir.process.pid, os.WSTOPPED)
                disk.cut_power()
                weir.stop(signal.SIGKILL)
            disk.reboot()
            weir.start(weir.binary)
        return f"{faults} failures during sends, {traffic.check()}"


FAULTS = {
    "full-disk-delete-all": functools.partial(delete_on_full_disk, mib=400, size=SMALL_BYTES, topics=4),
    "full-disk-delete-half": functools.partial(delete_on_full_disk, mib=400, size=SMALL_BYTES, topics=2),
    "full-disk-small": functools.partial(delete_on_full_disk, mib=64, size=SMALL_BYTES, topics=4),
    "full-disk-acknowledge": acknowledge_on_full_disk,
    "full-disk-gateway": gateway_on_nearly_full_disk,
    "failed-sync-journal": functools.partial(failed_syncs, size=SMALL_BYTES),
    "failed-sync-ledger-file": functools.partial(failed_syncs, size=BULK_BYTES),
    "failed-sync-journal-unsynced": functools.partial(failed_syncs, size=SMALL_BYTES, is_synced=False),
    "failed-sync-ledger-file-unsynced": functools.partial(failed_syncs, size=BULK_BYTES, is_synced=False),
    "power-failure-journal": functools.partial(power_failures, size=SMALL_BYTES),
    "power-failure-ledger-file": functools.partial(power_failures, size=BULK_BYTES),
}


def missing_requirement():
    if os.geteuid() != 0:
        return "root"
    if not os.path.exists("/dev/loop-control"):
        return "loop devices"
    if subprocess.run([*UNSHARE, "true"], check=False).returncode != 0:
        return "a mount namespace"
    return None


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    servers.add_arguments(parser)
    parser.add_argument("--only", default="", help="a regular expression that selects faults by name")
    parser.add_argument("--in-namespace", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    selected = [name for name in FAULTS if re.search(arguments.only, name)]
    if not selected:
        parser.error(f"--only matches none of {', '.join(FAULTS)}")
    if not arguments.in_namespace:
        if missing := missing_requirement():
            if os.getenv("CI") == "true":
                sys.exit(f"the disk faults need {missing}")
            print(f"skipped: the disk faults need {missing}")
            return
        os.execvp(UNSHARE[0], [*UNSHARE, sys.executable, "-B", *sys.argv, "--in-namespace"])
    for name in selected:
        print(f"{name}: {FAULTS[name](arguments)}", flush=True)


if __name__ == "__main__":
    main()
