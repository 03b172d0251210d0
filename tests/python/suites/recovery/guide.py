"""Makes each mistake of docs/recover.md, and runs the commands of its section."""

import json
import os
import re
import shutil
import signal
import subprocess

from servers import TIMEOUT_SECONDS, WORKSPACE, free_address, spawn, until

from .site import RIGHT_ROWS, TABLE, WRONG_ROWS, Site


class Reader:
    def __init__(self, site):
        self.site = site
        page = (WORKSPACE / "docs/recover.md").read_text()
        for example, real in {" orders": f" {site.topic}", "my.Urgent": "demo.Swap", "127.0.0.1:8081": free_address()}.items():
            page = page.replace(example, real)
        self.blocks = re.findall(r"```sh( fails)?\n(.*?)```", page, re.DOTALL)

    def follow(self, weir):
        """Runs the next block, and returns what it prints."""
        fails, script = self.blocks.pop(0)
        path = f"{os.path.dirname(self.site.binary)}:{os.environ['PATH']}"
        done = subprocess.run(
            # After a failure, the temporary instance must not keep running.
            ["timeout", str(TIMEOUT_SECONDS), "bash", "-ec", f"trap 'jobs -p | xargs -r kill' EXIT\n{script}"],
            cwd=self.site.home,
            env={"PATH": path, "WEIR_URL": weir.admin},
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == bool(fails), done
        return done.stdout + done.stderr


def write_config(site, store):
    pairs = dict(setting.split("=", 1) for setting in site.cluster.gateway_settings(store))
    lines = [f"{key} = {value if value[0] == '[' else json.dumps(value)}\n" for key, value in pairs.items()]
    (site.home / "weir.toml").write_text("".join(lines))


def wrong_changes(site, reader, weir, selector):
    for mistake in [
        lambda: site.run(weir, "filter", "bind", *selector, "--cel", "false"),
        lambda: site.register(weir, "odd"),
        lambda: site.put(weir, WRONG_ROWS),
    ]:
        mistake()
        site.publish(150)
        assert site.missing()
        if site.sent == 300:
            until("a report", lambda: site.run(weir, "gateway", "status").stdout, lambda text: "and rewind" in text)
        printed = reader.follow(weir)
        assert "messages back" in printed and "may arrive twice" not in printed, printed
        assert not site.missing(), printed
    site.put(weir, WRONG_ROWS)
    site.publish(150)
    assert site.missing()
    site.put(weir, RIGHT_ROWS)
    printed = reader.follow(weir)
    assert "messages back" in printed and not site.missing(), printed


def lost_store(site, reader, weir):
    site.put(weir, WRONG_ROWS)
    shutil.copytree(site.store, site.home / "backup", ignore=shutil.ignore_patterns("tmp", "notices"))
    site.put(weir, RIGHT_ROWS)
    site.disconnect()
    site.store.rename(site.home / "lost")
    # An instance that has restarted serves no clients, but its state can still be saved.
    weir.stop(signal.SIGKILL)
    weir.spawn(site.binary)
    until("the admin API", lambda: weir.call("GET", "/weir/v1/gateway"))
    assert "--running" in site.run(weir, "export", site.home / "refused", check=False).stderr
    site.publish(30)
    write_config(site, site.store)
    for _ in range(3):
        reader.follow(weir)
    weir.stop(signal.SIGTERM)
    successor = site.start(f"gateway.state={site.home / 'restored'}", plugins=[site.guests / "urgent-west.so"])
    site.connect(successor, "urgent")
    assert not site.missing()
    return successor


def bad_image(site, reader, weir):
    installed = next(it["class"] for it in weir.call("GET", "/weir/v1/extensions") if it["form"] == "native")
    weir.call("PUT", "/weir/v1/bindings", {"topic": f"{site.namespace}/other", "filters": [installed]})
    write_config(site, site.home / "restored")
    assert f"needs the class {installed}" in reader.follow(weir)
    command = [site.binary, "serve", "--config=weir.toml"]
    command += ["--set=listen.admin=127.0.0.1:0", "--set=listen.pulsar=127.0.0.1:0"]
    with spawn(command, site.home) as pod:
        try:
            until("its report", lambda: "lacks the class" in str(weir.call("GET", "/weir/v1/gateway")))
            assert f"lacks the class {installed}" in reader.follow(weir)
        finally:
            pod.terminate()


def no_retention(site, weir, selector):
    site.cluster.call("DELETE", f"/admin/v2/namespaces/{site.namespace}/retention")
    advice = f"set-retention {site.namespace} --time"
    bind = ["filter", "bind", *selector, "--cel", "false"]
    until("the advice", lambda: advice in site.run(weir, *bind).stderr)
    assert advice in site.run(weir, "gateway", "check", f"--config={site.home}/weir.toml", check=False).stdout
    site.publish(30)
    assert site.missing()
    partition = site.partitions()[0]
    site.cluster.call_topic("PUT", partition, "unload")

    def is_trimmed():
        site.cluster.call_topic("POST", partition, "trim")
        return site.cluster.call_topic("GET", partition, "internalStats")["numberOfEntries"] == 0

    until("the deletion of the messages", is_trimmed)
    done = site.run(weir, "filter", "rollback", *selector, "--rewind", check=False)
    assert done.returncode == 1, done
    assert f"{partition} stores no messages" in done.stdout, done
    assert {n % 3 for n in site.missing()["urgent"]} == {0}
    assert "no longer stored" in site.run(weir, "subscription", "rewind", partition, "-s", "urgent").stderr


def run(arguments, cluster):
    with Site(arguments, cluster) as site:
        reader, weir = Reader(site), site.start()
        selector = ["--topic", site.topic, "-s", "urgent"]
        assert "retention" not in site.set_right_state(weir, *selector).stderr
        site.connect(weir, "urgent")
        site.publish(150)
        assert not site.missing()
        reader.follow(weir)
        wrong_changes(site, reader, weir, selector)
        weir = lost_store(site, reader, weir)
        bad_image(site, reader, weir)
        reader.follow(weir)
        assert (site.home / f"saved/tables/{TABLE}.jsonl").exists()
        assert not reader.blocks
        no_retention(site, weir, selector)
