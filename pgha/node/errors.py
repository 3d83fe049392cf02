"""The exceptions with which a verb on a node reports a refusal or a failure."""

from __future__ import annotations


class VerbError(Exception):
    """A verb did not complete.

    code: a short identifier for the caller, such as `diverged` or `busy`.
    message: a sentence that describes the situation.
    """

    exit_code = 1

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message


class Refused(VerbError):
    """A precondition does not hold; nothing was changed."""

    exit_code = 3


class Failed(VerbError):
    """The verb failed partway.

    The node's report shows the resulting state.
    """


class Unsupported(Failed):
    """The image does not know a verb, or one of its arguments.

    Earlier versions of pgha recognize that by the code and the wording, so both must stay.
    """

    def __init__(self, message: str) -> None:
        super().__init__("usage", message)
