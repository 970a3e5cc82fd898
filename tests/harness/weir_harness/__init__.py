"""Starts servers and waits for conditions, for the suites in Python and shell. Scripts load it with ../harness.sh."""

from .program import Program, free_ports, port_of, running
from .serve import IS_WEIR, WEIR, Weir, cli, unique, weir
from .tools import ROOT, classpath, node_project, python_with
from .waiting import PATIENCE, poll, until

__all__ = [
    "IS_WEIR", "PATIENCE", "ROOT", "WEIR", "Program", "Weir", "classpath", "cli", "free_ports", "node_project",
    "poll", "port_of", "python_with", "running", "unique", "until", "weir",
]  # fmt: skip
