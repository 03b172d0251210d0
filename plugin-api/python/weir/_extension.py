"""What all extensions have in common: a class name, a version and a configurable function."""

import json
from collections.abc import Callable
from typing import ClassVar

from . import _config


class Extension:
    """An author's function with its declaration."""

    kind: ClassVar[str]
    parameters: ClassVar[tuple[str, ...]]
    """The function's parameters before the optional configuration."""

    def __init__(self, class_name: str, version: str, function: Callable[..., object]) -> None:
        self.function = function
        self.config_type = _config.of_function(function, self.parameters)
        description = {
            "class": class_name,
            "kinds": [self.kind],
            "version": version,
            "contract": "1.0",
            "schema": self.config_type.schema,
        }
        self.description = json.dumps(description, default=_config.default_to_json, allow_nan=False)
