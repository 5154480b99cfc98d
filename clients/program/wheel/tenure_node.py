"""Says where this package has put the program `tenure`, also when that is not on PATH."""

import os
from importlib.metadata import files


def _find() -> str:
    installed = [str(file.locate()) for file in files("tenure-node") or () if file.name == "tenure"]
    # `pip install --target` moves the scripts after it has recorded their place.
    moved = os.path.join(os.path.dirname(__file__), "..", "bin", "tenure")
    for place in (*installed, moved):
        if os.path.isfile(place):
            return os.path.realpath(place)
    raise ImportError("the program of the package tenure-node is gone; install the package again")


path = _find()
