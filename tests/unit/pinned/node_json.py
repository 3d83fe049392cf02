"""Prints the node.json files that a checkout writes for the env files on standard input.

It runs in the checkout of any release, so it finds that release's modules and functions itself.
"""

import importlib
import inspect
import json
import sys
from types import SimpleNamespace


def find(name, *modules):
    for module in modules:
        try:
            return getattr(importlib.import_module(module), name)
        except ImportError, AttributeError:
            continue
    return None


def node_files(text):
    """Return node.json of the first and the last node; None if the release rejects the text."""
    try:
        settings = find("parse", "pgha.settings")(text, source="t", environ={})
    except find("Usage", "pgha.errors"):
        return None
    topology = find("topology", "pgha.settings.topology", "pgha.topology")(settings)
    make = find("Provision", "pgha.provision.container", "pgha.operations.provision")
    modules = ("pgha.provision.files", "pgha.render")
    write = find("_agent_files", *modules) or find("_of_node", *modules)
    tls = (settings.tls,) if "tls" in inspect.signature(write).parameters else ()
    provision = make(settings, topology, "pgha:test")
    nodes = (topology.nodes[0], topology.nodes[-1])
    return [next(write(provision, SimpleNamespace(), n, *tls)).content.reveal() for n in nodes]


if __name__ == "__main__":
    json.dump([node_files(text) for text in json.load(sys.stdin)], sys.stdout)
