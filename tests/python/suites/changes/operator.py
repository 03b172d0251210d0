"""The ways in which an operator brings a weir into a state of the model."""

import hashlib
import json
import os
import pathlib
import signal
import subprocess
import tempfile
import urllib.parse

from servers import TIMEOUT_SECONDS, StepError, Weir, until

from .model import BINDINGS, KINDS, LATE, REDACT, SELECT, SWAP, State

CONFIGURED = (REDACT, SELECT, LATE)


def toml(value: object) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f'"{key}" = {toml(item)}' for key, item in value.items()) + "}"
    return "[" + ", ".join(map(toml, value)) + "]" if isinstance(value, list) else json.dumps(value)


class Operator:
    """Manages the bindings of all topics in one namespace."""

    def __init__(self, guests: pathlib.Path, namespace: str) -> None:
        self.guests, self.pattern = guests, f"persistent://{namespace}/orders-[0-9]"

    def artifact(self, state: State) -> pathlib.Path:
        return self.guests / f"{state[SWAP].version}.wasm"

    def selector(self, key: str) -> dict:
        ordinary = {"topic": {"pattern": self.pattern}, "own": {"pattern": self.pattern, "subscription": "own"}}
        return ordinary.get(key, {"required": key})

    def binding(self, state: State, key: str) -> dict:
        steps = [
            {"class": it} if isinstance(it, str) else {"class": it.name, "config": it.config()} for it in state[key]
        ]
        return {"pattern": self.pattern, **self.selector(key), "sees": "output", "filters": steps}

    def bindings(self, state: State) -> list[dict]:
        return [self.binding(state, key) for key in BINDINGS if state[key]]

    def cli(self, weir: Weir, *arguments: object) -> subprocess.CompletedProcess:
        command = [weir.binary, *arguments, "--url", f"http://{weir.admin}"]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("WEIR_")}
        return subprocess.run(
            command, env=environment, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False
        )

    def with_manifest(self, weir: Weir, command: str, state: State, *options: str) -> subprocess.CompletedProcess:
        extensions = [{"class": name, "config": state[name].config()} for name in CONFIGURED]
        extensions.append({"class": SWAP, "artifact": "swap.wasm"})
        with tempfile.TemporaryDirectory() as directory:
            pathlib.Path(directory, "swap.wasm").write_bytes(self.artifact(state).read_bytes())
            text = f"extensions = {toml(extensions)}\nbindings = {toml(self.bindings(state))}\n"
            pathlib.Path(directory, "manifest.toml").write_text(text)
            return self.cli(weir, command, directory, "--prune", *options)

    def apply(self, weir: Weir, state: State, *options: str) -> None:
        # On a busy machine, an instance that was killed may still be starting. The command says so, and can be repeated.
        for _ in range(4):
            done = self.with_manifest(weir, "apply", state, *options)
            # Some states change a mask and keep a filter that reads it.
            if "--allow-rejects" in done.stderr:
                done = self.with_manifest(weir, "apply", state, "--allow-rejects", *options)
            if "has not been confirmed" not in done.stderr:
                check(done)
                return
        raise StepError(done.stderr)

    def command(self, weir: Weir, state: State, key: str) -> None:
        """Changes one class or binding to what it is in `state`."""
        if key == SWAP:
            check(self.cli(weir, "extension", "register", self.artifact(state)))
        elif key in CONFIGURED:
            weir.call("PUT", f"/weir/v1/extensions/{key}/config", state[key].config())
        else:
            body = self.binding(state, key) if state[key] else None
            method, query = ("PUT", {}) if body else ("DELETE", self.selector(key))
            path = f"/weir/v1/bindings?{urllib.parse.urlencode(query)}"
            try:
                weir.call(method, path, body)
            except StepError as refusal:
                if "a filter would see other values" not in str(refusal):
                    raise
                weir.call(method, f"{path}&allow-rejects=true", body)

    def reload(self, weir: Weir, state: State) -> None:
        extensions = {name: {"config": state[name].config()} for name in CONFIGURED}
        weir.config.write_text(f"extensions = {toml(extensions)}\nbindings = {toml(self.bindings(state))}\n")
        start = len(weir.log.read_text())
        weir.process.send_signal(signal.SIGHUP)
        until("the reload", lambda: weir.log.read_text()[start:], lambda log: "configuration reloaded" in log)

    def preview(self, weir: Weir, state: State, key: str | None = None) -> dict:
        """Previews a state on the last message of each kind. `key` is the only difference, if there is just one."""
        if key in BINDINGS:
            change = {"bindings": [self.binding(state, key)]} if state[key] else {"remove": [self.selector(key)]}
            return weir.call("POST", f"/weir/v1/bindings/diff?count={KINDS}", change)
        done = self.with_manifest(weir, "diff", state, "--count", str(KINDS), "-o", "json")
        if done.returncode != 1 or "preview" not in (plan := json.loads(done.stdout)):
            raise StepError(f"weir diff gave no preview: {done.stderr}")
        return plan["preview"]

    def has(self, weir: Weir, state: State) -> bool:
        manifest = weir.call("GET", "/weir/v1/manifest")
        classes = {name: state[name].config() for name in CONFIGURED}
        classes[SWAP] = hashlib.sha256(self.artifact(state).read_bytes()).hexdigest()
        actual = {it["class"]: it["sha256"] or it["config"] for it in manifest["extensions"]}
        return actual == classes and steps_of(manifest["bindings"]) == steps_of(self.bindings(state))


def steps_of(bindings: list[dict]) -> dict:
    return {
        (it.get("required"), it.get("subscription")): [(step["class"], step.get("config")) for step in it["filters"]]
        for it in bindings
    }


def check(done: subprocess.CompletedProcess) -> None:
    if done.returncode:
        raise StepError(f"weir {done.args[1]}: {done.stderr}")
