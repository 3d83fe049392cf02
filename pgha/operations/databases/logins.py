"""Derives from the catalog which logins a role has, and how far its rotation is.

Pure. The state is a comment on the second login, so it is replicated, backed up and restored
together with the passwords that it describes.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from pgha.commands.second_login import PREFIX, second_login_name
from pgha.messages.errors import Usage
from pgha.operations.databases.catalog import TEMPLATES, Catalog, RoleEntry
from pgha.settings.load import Settings

# The temporary roles of `drill` and `db.load`.
_TEMPORARY = ("pgha_drill", "pgha_load_")


class Phase(StrEnum):
    """How far a rotation is. The values are stored in the catalog.

    UNSHOWN: the new login may have a password that the user has not seen.
    BOTH: the user has the new URL, and the old one works too.
    FINISHING: the old password is removed on the primary, but perhaps not everywhere else.
    SETTLED: no rotation is under way.
    """

    UNSHOWN = "unshown"
    BOTH = "both"
    FINISHING = "finishing"
    SETTLED = "settled"


@dataclass(frozen=True)
class Logins:
    """A role and its second login.

    second: None unless that login exists.
    to_second: the latest rotation leads to the second login, not to the role itself.
    """

    role: RoleEntry
    second: RoleEntry | None = None
    phase: Phase = Phase.SETTLED
    to_second: bool = False

    @property
    def name(self) -> str:
        return self.role.name

    @property
    def new(self) -> str:
        """The login to which the latest rotation leads."""
        return second_login_name(self.name) if self.to_second else self.name

    @property
    def old(self) -> str:
        """The other login."""
        return self.name if self.to_second else second_login_name(self.name)

    @property
    def current(self) -> str:
        """The login that applications should use."""
        return self.old if self.phase is Phase.UNSHOWN else self.new

    @property
    def is_under_way(self) -> bool:
        return self.phase is not Phase.SETTLED

    @property
    def has_password(self) -> bool:
        return any(each.has_password for each in (self.role, self.second) if each)

    @property
    def can_log_in(self) -> bool:
        return any(e.has_password and not login_obstacle(e) for e in (self.role, self.second) if e)

    @property
    def new_has_password(self) -> bool:
        new = self.second if self.to_second else self.role
        return new is not None and new.has_password

    @property
    def differs(self) -> bool:
        """Whether the role's attributes or settings have changed since they were copied."""
        return self.second is not None and self.name not in self.second.mirrors

    @property
    def state(self) -> str:
        """The text that `logins_of` reads from the second login's comment."""
        return f"{self.phase} {'second' if self.to_second else 'first'}"


def logins_of(catalog: Catalog, name: str) -> Logins:
    """Return the logins of an existing role. The passwords count for more than the comment."""
    role, second = catalog.roles[name], catalog.second_login(name)
    if second is None:
        return Logins(role)
    word, _, target = (second.rotation or "").partition(" ")
    phase = next((each for each in Phase if each == word), Phase.BOTH)
    to_second = target != "first"
    old, new = (role, second) if to_second else (second, role)
    if old.has_password and phase is not Phase.UNSHOWN:
        phase = Phase.BOTH if new.has_password else Phase.UNSHOWN
    return Logins(role, second, phase, to_second)


def current_login(catalog: Catalog, name: str) -> str:
    """Return the user name with which applications should log in as a role."""
    return logins_of(catalog, name).current if name in catalog.roles else name


def application_logins(catalog: Catalog, settings: Settings) -> list[Logins]:
    """Return the logins of each application's role that has a password, by name."""
    others = {settings.postgres_user, settings.replication_user, *catalog.second_logins()}
    names = (n for n in sorted(catalog.roles) if n not in others and not n.startswith(_TEMPORARY))
    return [found for name in names if (found := logins_of(catalog, name)).has_password]


def login_obstacle(role: RoleEntry) -> str:
    """Return why no password would let a role log in, or ""."""
    reasons = {
        "it has NOLOGIN": not role.login,
        "its VALID UNTIL has passed": role.expired,
        "its CONNECTION LIMIT is 0": role.no_connections,
    }
    return next((reason for reason, holds in reasons.items() if holds), "")


def usual_database(catalog: Catalog, name: str) -> str:
    """Return the database for a role's URL: one that it owns, or else one that it may use."""
    role = catalog.roles[name]
    databases = [d for _, d in sorted(catalog.databases.items()) if d.name not in TEMPLATES]
    usable = [
        *(d.name for d in databases if d.owner == name),
        *(d.name for d in databases if {*d.groups.values()} & {*role.member_of}),
        *(d.name for d in databases if d.name in role.used_in),
        *(d.name for d in databases if d.owner in role.member_of),
    ]
    return name if name in usable else next(iter(usable), "postgres")


def check_not_reserved(name: str) -> None:
    """Raise Usage for a new role's name that ALLOW would admit as another role's second login."""
    if name.startswith(PREFIX):
        raise Usage(f"pgha reserves names that begin with {PREFIX} for user.rotate.")
