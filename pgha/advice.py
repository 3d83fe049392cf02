"""Our own commands in messages: find them, and name the cluster that they are meant for. Pure."""

from __future__ import annotations

import re
import shlex

# A command of ours wherever it stands in a text: `inv`, a task's name, flags. No flag's value ends
# with a full stop: that is the sentence's.
COMMAND = re.compile(
    r"\binv (?P<task>build|init|start|stop|status|doctor|history|failover|failback|recovery|"
    r"apply|restart|backups?|restore|dsn|certificates|units|passwords|import-env|user\.[a-z]+)\b"
    r"(?P<flags>( (--to|--node|--password-file|--from|--into|--life|--for|--user|--database|"
    r"--file|--env|-e)[ =]('[^']*'|[\w./@:…-]*[\w@/…-])| --?[a-z-]+[a-z]| -[a-z]\b)*)"
)


def env_flag(found: re.Match[str], env: str | None) -> str:
    """Return ` -e NAME` for a match of COMMAND; "" if `env` is None, or the command has an `-e` or
    takes none."""
    if env is None or found["task"] == "import-env" or re.search(r"\s(-e|--env)\b", found["flags"]):
        return ""
    return f" -e {shlex.quote(env)}"
