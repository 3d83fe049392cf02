"""An env file and the process environment → Settings; and who the nodes are."""

from pgha.settings.load import VARIABLES, Mode, Settings, file_text, find, judged, load, parse
from pgha.settings.variables import ImageDistribution, LocaleProvider, SynchronousMode, Variable

__all__ = [
    "VARIABLES",
    "ImageDistribution",
    "LocaleProvider",
    "Mode",
    "Settings",
    "SynchronousMode",
    "Variable",
    "file_text",
    "find",
    "judged",
    "load",
    "parse",
]
