"""Uses of what the author's Python has and the sandbox lacks.

The author's unit test never sees such an error. A handler for bad input would turn it into a wrong verdict,
so the call fails even if the error is caught.
"""

from typing import NoReturn


class UnavailableError(BaseException):
    """Is not an `Exception`, so that most handlers let it pass."""


uses: list[UnavailableError] = []
"""The uses that have not yet failed a message."""


def fail(reason: str) -> NoReturn:
    error = UnavailableError(reason)
    uses.append(error)
    raise error


def acknowledge(error: BaseException) -> None:
    """Forgets a use whose own error has failed the message."""
    if uses == [error]:
        uses.clear()


def check() -> None:
    """Raises if a use was caught.

    The host then replaces the instance, in which a library may have cached the outcome.
    """
    if uses:
        raise uses[0]
