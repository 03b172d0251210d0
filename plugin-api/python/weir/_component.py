"""The exports of weir.wit. `weir build` calls `load`, and componentize-py then snapshots the interpreter."""

import importlib
import json
import os
import sys
from collections.abc import Mapping
from typing import Any

from componentize_py_types import Err
from wit_world.imports.weir.extension_v1 import host

from . import _clock, _columns, _files, _filter, _lister, _sandbox, _stacks, _table, _transform, _unavailable
from ._extension import Extension
from ._message import PATH_TYPES, Message, Slot
from ._traceback import Formatter

_CODES = {"accept": 0, "reject": 1, "reschedule": 2}
_FAILED = 3
_FAILED_TRANSFORM = 1

# Ends a list of fields that has a required path, so that a host which would ignore that refuses the list.
_REQUIRED_PATHS = {"field": "required payload paths (weir 4.0 or later)"}

# Where componentize-py mounts the directories of the Python path that `weir build` gives it.
_PROJECT_DIR = "/0"
_ZONES_DIR = "/4"

_extension: Extension
_formatter: Formatter
_topics: Any
_config: object
_slots: list[Slot]
_path_types: list[str | None]


def load(kind: str) -> None:
    """Imports the author's module, which is named after the kind of extension."""
    global _extension, _formatter, _topics
    _sandbox.redirect_output()
    sys.path.remove(_ZONES_DIR)
    _files.install(_ZONES_DIR)
    _clock.install()
    # As in a unit test, relative paths start at the project.
    os.chdir(_PROJECT_DIR)
    try:
        with _clock.watch_top_level(_PROJECT_DIR):
            _extension = _find(kind)
    except Exception as error:
        _sandbox.log(_sandbox.ERROR, Formatter(_PROJECT_DIR).traceback(error))
        os._exit(1)
    _formatter = Formatter(_PROJECT_DIR)
    if kind == "lister":
        _topics = importlib.import_module("wit_world.imports.weir.extension_v1.topics")
    implementations = {"meta": Meta, "filter": Filter, "transform": Transform, "lister": Lister}
    for name in "meta", kind:
        importlib.import_module(f"wit_world.exports.weir.extension_v1.{name}").guest(implementations[name])
    _sandbox.finish_build()


def _find(kind: str) -> Extension:
    values = vars(importlib.import_module(kind)).values()
    found = {value for value in values if isinstance(value, Extension) and value.kind == kind}
    if len(found) != 1:
        raise TypeError(f'{kind}.py must have one function with @weir.{kind}("CLASS"), but has {len(found)}')
    return found.pop()


def _report(error: BaseException) -> str:
    """Logs an exception's traceback and returns its summary."""
    _sandbox.flush()
    _sandbox.log(_sandbox.WARN, _formatter.traceback(error))
    return _sandbox.well_formed(_formatter.summary(error))


def _declaration(slot: Slot) -> Mapping[str, object]:
    if path_type := PATH_TYPES.get(slot.group):
        return {"payload": slot.name, "as": path_type, **({} if slot.is_optional else {"required": True})}
    return {
        "properties": {"property": slot.name},
        "numbers": {"property": slot.name, "as": "i64"},
        "subscription_properties": {"subscription-property": slot.name},
        "consumer_properties": {"consumer-property": slot.name},
        "fields": {"field": slot.name.replace("_", "-")},
    }[slot.group]


class Meta:
    def describe(self) -> str:
        return _extension.description

    def configure(self, config: str) -> str:
        global _config, _slots, _path_types
        _sandbox.start_instance()
        try:
            _table.connect(host)
            _config = _extension.config_type.convert(json.loads(config))
            _slots = _extension.slots(_config) if isinstance(_extension, _filter.Reading) else []
            _path_types = [PATH_TYPES.get(slot.group) for slot in _slots]
            _unavailable.check()
            _stacks.log_if_asked(_PROJECT_DIR)
            fields = [_declaration(slot) for slot in _slots]
            has_required = any("required" in field for field in fields)
            return json.dumps([*fields, _REQUIRED_PATHS] if has_required else fields)
        except BaseException as error:
            raise Err(_report(error)) from None
        finally:
            _sandbox.flush()


def _open(batch: bytes) -> tuple[int, Message]:
    """Returns the number of messages in a batch, and a view of them."""
    try:
        rows, columns = _columns.decode(batch, _path_types)
    except ValueError as error:
        raise Err(str(error)) from None
    return rows, Message(zip(_slots, columns, strict=True), host.payload)


def _fail_message(error: BaseException) -> None:
    _unavailable.acknowledge(error)
    _sandbox.log(_sandbox.REASON, _report(error))


def _finish(response: bytearray) -> bytes:
    if _unavailable.uses:
        raise Err(_report(_unavailable.uses[0]))
    _sandbox.flush()
    return bytes(response)


class Filter:
    def judge(self, batch: bytes) -> bytes:
        rows, message = _open(batch)
        function, config = _extension.function, _config
        accept, reject = _filter.ACCEPT, _filter.REJECT
        response = bytearray([_CODES["reject"]]) * rows
        unavailable_uses = _unavailable.uses
        for row in range(rows):
            if unavailable_uses:
                break
            message._row = row
            try:
                result = function(message) if config is None else function(message, config)
                if result is False or result is reject:
                    continue
                if result is True or result is accept:
                    response[row] = 0
                    continue
                verdict = _filter.to_verdict(result)
                response[row] = _CODES[verdict.action]
                if verdict.action == "reschedule":
                    response += verdict.delay_ms.to_bytes(4, "little")
            except BaseException as error:
                _fail_message(error)
                response[row] = _FAILED
        return _finish(response)


class Transform:
    def apply(self, batch: bytes) -> bytes:
        rows, message = _open(batch)
        arguments = (message,) if _config is None else (message, _config)
        response = bytearray()
        for row in range(rows):
            if _unavailable.uses:
                break
            message._row = row
            try:
                response += _transform.encode(_transform.to_changes(_extension.function(*arguments)))
            except BaseException as error:
                _fail_message(error)
                response.append(_FAILED_TRANSFORM)
        return _finish(response)


class Lister:
    def answer(self, request: str) -> _lister.Handle:
        assert isinstance(_extension, _lister.Lister)
        try:
            keys = json.loads(request)
            parsed = _lister.Request(keys["namespace"], keys["mode"], keys["properties"], keys.get("role"))
            answer = _extension.answer(parsed, _topics, _config)
            _unavailable.check()
            return answer
        except BaseException as error:
            raise Err(_report(error)) from None
        finally:
            _sandbox.flush()
