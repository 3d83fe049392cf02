"""Names the variables of the first or the second backup repository. Pure."""

from __future__ import annotations

import re
from dataclasses import dataclass


@dataclass(frozen=True)
class BackupVariable:
    """A variable of a backup repository, which prints as its name.

    >>> str(BackupVariable("KEY")), str(BackupVariable("KEY", 2))
    ('BACKUP_KEY', 'BACKUP_2_KEY')
    """

    suffix: str
    repository: int = 1

    def __str__(self) -> str:
        return f"BACKUP_{'' if self.repository == 1 else '2_'}{self.suffix}"


BACKUP_REPO, BACKUP_KEY = BackupVariable("REPO"), BackupVariable("KEY")


def location_variable(repository: int) -> str:
    """Return BACKUP_REPO or BACKUP_2_REPO."""
    return str(BackupVariable("REPO", repository))


def rename_variables(message: str, repository: int) -> str:
    """Give the variables in a message the names that they have for a repository.

    The nodes, those of old images too, and the checks handle both repositories alike, and word
    their findings with the names of the first. A remedy has `Remedy.for_repository` instead.
    """
    prefix = str(BackupVariable("", repository))
    return re.sub(r"\bBACKUP_(?=REPO|KE[YE]|EXPIRE|S3_|SFTP_|\*)", prefix, message)
