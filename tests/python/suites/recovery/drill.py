"""Makes wrong changes by random routes, and recovers by following only what weir prints.

After exit status 0, every wanted message must arrive. After status 1, it must once the printed steps are done.
"""

import json
import random
import re
import shlex
import signal

from pulsar import ConsumerType
from servers import until

from .site import CONFIGURED, RIGHT, RIGHT_CONFIG, TABLE, WRONG_CONFIG, WRONG_ROWS, Site

ROUTES = ["bind", "override", "register", "configure", "register-configured", "put", "apply", "apply-without-redaction"]
SINGLE = [ConsumerType.Exclusive, ConsumerType.Failover]
KINDS = [*SINGLE, ConsumerType.Shared, ConsumerType.KeyShared]
# One rollback undoes each of these completely.
SIMPLE_ROUTES = {"bind", "override", "register", "configure", "put", "apply"}


class Drill:
    def __init__(self, arguments, site, seed):
        self.arguments, self.site, self.rng = arguments, site, random.Random(seed)
        self.weirs = [site.start(), site.start()]
        self.pattern = ["--pattern", f"{site.namespace}/ord.*"]
        self.kinds = dict(zip(["urgent", "o'clock +1"], self.rng.sample(KINDS, 2), strict=True))
        # Four seeds have each combination of these two.
        if seed % 2 == 0:
            self.kinds["urgent"] = self.rng.choice(SINGLE)
            site.cumulative.add("urgent")
        if seed % 4 < 2:
            site.consumer_properties["weir.filter"] = CONFIGURED
        self.right = ["demo.Swap", *([] if site.consumer_properties else [CONFIGURED]), "--cel", RIGHT]
        self.printed = ""

    def set_up(self):
        site, weir = self.site, self.weirs[0]
        site.run(weir, "extension", "register", site.guests / "late-flights.wasm", "--config", RIGHT_CONFIG)
        site.set_right_state(weir, *self.pattern)
        site.run(weir, "filter", "bind", *self.pattern, *self.right)
        self.connect()

    def connect(self):
        for weir, (name, kind) in zip(self.weirs, self.kinds.items(), strict=True):
            if name not in self.site.consumers:
                self.site.connect(weir, name, kind)

    def make_mistake(self, weir, route):
        """Returns the rollbacks that undo it."""
        site = self.site
        if route == "register":
            site.register(weir, "odd")
            return [["extension", "rollback", "demo.Swap"]]
        if route == "configure":
            site.run(weir, "extension", "configure", CONFIGURED, WRONG_CONFIG)
            return [["extension", "rollback", CONFIGURED, "--config"]]
        if route == "register-configured":
            # A custom section makes it another version.
            (newer := site.home / "newer.wasm").write_bytes((site.guests / "late-flights.wasm").read_bytes() + b"\0\2\1x")
            site.run(weir, "extension", "register", newer, "--config", WRONG_CONFIG, "--force")
            return [["extension", "rollback", CONFIGURED]]
        if route == "put":
            site.put(weir, WRONG_ROWS)
            return [["table", "rollback", TABLE]]
        selector = ["--topic", site.topic] if route == "override" else self.pattern
        rollbacks = [["filter", "rollback", *selector]]
        if route in ("bind", "override"):
            site.run(weir, "filter", "bind", *selector, "--cel", "int(properties.n) % 4 == 0")
            return rollbacks
        manifest = weir.call("GET", "/weir/v1/manifest")
        ordinary, required = manifest["bindings"]
        ordinary["filters"][-1]["config"]["expression"] = 'properties.k == "B"'
        if route == "apply-without-redaction":
            manifest["bindings"].remove(required)
            rollbacks.append(["filter", "rollback", "--required", "pii"])
        weir.call("POST", "/weir/v1/manifest/apply?prune=true", manifest)
        return rollbacks

    def after_a_detour(self, weir, route, rollback):
        """Undoes a wrong binding without a rewind, and returns the rollback with which the operator then asks for it."""
        site, selector = self.site, rollback[2:]
        if self.rng.random() < 0.5:
            site.run(weir, *rollback)
            again = site.run(weir, *rollback, "--rewind", check=False)
            assert again.returncode == 1, again
            return shlex.split(re.search(r"and rewind, run `weir (.*?) --rewind`", again.stderr)[1])
        mistake = json.loads(site.run(weir, "filter", "history", *selector, "-o", "json").stdout)[-1]["number"]
        site.run(weir, "filter", *(["unbind", *selector] if route == "override" else ["bind", *selector, *self.right]))
        return [*rollback, "--to", mistake - 1]

    def roll_back(self, weir, words):
        """Returns whether nothing is left to do, and the output."""
        done = self.site.run(weir, *words, check=False)
        self.printed += done.stdout + done.stderr
        assert done.returncode == 0 or "The rollback itself is done" in done.stderr, done
        return done.returncode == 0 and "--rewind" in words, done.stdout

    def rewind(self, weir, words):
        done = self.site.run(weir, *words, check=False)
        if re.search("[Ss]top (them|it)", done.stdout):
            self.site.disconnect()
        return done

    def follow(self, weir, printed):
        if re.search("[Ss]top (them|it)", printed):
            self.site.disconnect()
        if "keep it stopped" in printed:
            for name in self.site.cumulative & self.site.consumers.keys():
                self.site.consumers.pop(name).close()
        for line in printed.splitlines():
            if not line.startswith("  weir "):
                continue
            words = shlex.split(line)[1:]
            if words[1] == "rewind":
                until(line, lambda words=words: self.rewind(weir, words), lambda done: done.returncode == 0)
            elif not (result := self.roll_back(weir, words))[0]:
                self.follow(weir, result[1])

    def run_route(self, route, is_fatal):
        site, rng, self.printed = self.site, self.rng, ""
        site.disconnect()
        site.publish(rng.randrange(30, 90) * self.arguments.scale)
        rollbacks = self.make_mistake(rng.choice(self.weirs), route)
        self.connect()
        site.publish(rng.randrange(30, 90) * self.arguments.scale)
        assert len(site.missing()) == len(self.kinds), f"{route} has rejected nothing"
        weir, other = rng.sample(self.weirs, 2)
        has_detour = route in ("bind", "override") and rng.random() < 0.7
        if has_detour:
            rollbacks = [self.after_a_detour(weir, route, rollbacks[0])]
        if is_fatal:
            other.stop(signal.SIGKILL)
        options = ["--rewind"] if len(rollbacks) > 1 or has_detour or rng.random() < 0.7 else []
        results = []
        for rollback in rollbacks:
            results.append(self.roll_back(weir, [*rollback, *options]))
            if len(rollbacks) > 1 and not is_fatal:
                # A rewind between the two would show the email.
                assert site.missing(), self.printed
        if is_fatal:
            other.start(site.binary)
        if not all(is_complete for is_complete, _ in results):
            assert is_fatal or site.cumulative or route not in SIMPLE_ROUTES or not options, self.printed
            self.follow(weir, "".join(printed for _, printed in results))
            self.connect()
        missing = site.missing()
        assert not missing, f"{route}: {missing} are lost after:\n{self.printed}"


def run(arguments, cluster, seed):
    with Site(arguments, cluster, ["gateway.state-max-outage=8s"]) as site:
        drill = Drill(arguments, site, seed)
        drill.set_up()
        fatal = drill.rng.choice(arguments.routes[:-1] or arguments.routes)
        for route in drill.rng.sample(arguments.routes, len(arguments.routes)):
            print(f"seed {seed}, {route}:", flush=True)
            drill.run_route(route, route == fatal)
            print(drill.printed)
