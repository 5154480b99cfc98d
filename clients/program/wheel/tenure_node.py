"""The path of the installed program `tenure`, even if it is not on PATH."""

import os
from importlib.metadata import files


def _find() -> str:
    installed = [str(file.locate()) for file in files("tenure-node") or () if file.name == "tenure"]
    # `pip install --target` moves the scripts after it has recorded their location.
    moved = os.path.join(os.path.dirname(__file__), "..", "bin", "tenure")
    for location in (*installed, moved):
        if os.path.isfile(location):
            return os.path.realpath(location)
    raise ImportError("the program of the package tenure-node is gone; install the package again")


path = _find()
