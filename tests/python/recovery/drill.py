"""Makes wrong changes by random routes, and recovers by following only what weir prints."""

import random
import shlex
import signal

from pulsar import ConsumerType
from servers import until

from .site import TABLE, WRONG_ROWS, Site

ROUTES = ["bind", "override", "register", "put", "apply", "apply-without-redaction"]
KINDS = [ConsumerType.Exclusive, ConsumerType.Failover, ConsumerType.Shared, ConsumerType.KeyShared]


def make_mistake(site, weir, route, pattern):
    """Returns the rollbacks that undo it."""
    if route == "register":
        site.register(weir, "odd")
        return [["extension", "rollback", "demo.Swap"]]
    if route == "put":
        site.put(weir, WRONG_ROWS)
        return [["table", "rollback", TABLE]]
    selector = ["--topic", site.topic] if route == "override" else pattern
    rollbacks = [["filter", "rollback", *selector]]
    if route in ("bind", "override"):
        site.run(weir, "filter", "bind", *selector, "--cel", "int(properties.n) % 4 == 0")
        return rollbacks
    manifest = weir.call("GET", "/weir/v1/manifest")
    ordinary, required = manifest["bindings"]
    ordinary["filters"][1]["config"]["expression"] = 'properties.k == "B"'
    if route == "apply-without-redaction":
        manifest["bindings"].remove(required)
        rollbacks.append(["filter", "rollback", "--required", "pii"])
    weir.call("POST", "/weir/v1/manifest/apply?prune=true", manifest)
    return rollbacks


def recover(site, weir, rollbacks, options, victim):
    printed = ""
    for rollback in rollbacks:
        done = site.run(weir, *rollback, *options, check=False)
        assert done.returncode == 0 or "The rollback is stored" in done.stderr, done
        printed += done.stdout
        if len(rollbacks) > 1 and not victim:
            # A rewind between the two would show the email.
            assert site.missing(), printed
    if victim:
        victim.start(site.binary)
    for line in printed.splitlines():
        if line.startswith("  weir "):
            words = shlex.split(line)[1:]
            until(line, lambda words=words: site.run(weir, *words, check=False), lambda done: done.returncode == 0)
    return printed


def run(arguments, cluster, seed):
    rng = random.Random(seed)
    with Site(arguments, cluster, ["gateway.state-max-outage=8s"]) as site:
        weirs = [site.start(), site.start()]
        pattern = ["--pattern", f"{site.namespace}/ord.*"]
        site.set_right_state(weirs[0], *pattern)
        kinds = dict(zip(["urgent", "o'clock +1"], rng.sample(KINDS, 2), strict=True))

        def connect():
            for weir, (name, kind) in zip(weirs, kinds.items(), strict=True):
                site.connect(weir, name, kind)

        connect()
        routes = rng.sample(arguments.routes, len(arguments.routes))
        fatal = rng.choice(arguments.routes[:-1] or arguments.routes)
        for route in routes:
            site.disconnect()
            site.publish(rng.randrange(30, 90) * arguments.scale)
            rollbacks = make_mistake(site, rng.choice(weirs), route, pattern)
            connect()
            site.publish(rng.randrange(30, 90) * arguments.scale)
            assert len(site.missing()) == len(kinds), f"{route} has rejected nothing"
            weir, other = rng.sample(weirs, 2)
            if route == fatal:
                other.stop(signal.SIGKILL)
            is_automatic = len(rollbacks) > 1 or rng.random() < 0.7
            options = ["--rewind"] if is_automatic and not arguments.without_rewind else []
            printed = recover(site, weir, rollbacks, options, other if route == fatal else None)
            missing = site.missing()
            assert not missing, f"seed {seed}, {route}: {missing} are lost after:\n{printed}"
            print(f"seed {seed}, {route}:\n{printed}")
