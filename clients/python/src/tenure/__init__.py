"""Leader election with Tenure, for threads and asyncio.

A body is told to stop before its lease ends, and leadership is released only after it has returned.
"""

from . import testing
from ._campaign import Attempt, Campaign
from ._errors import Error, LockLost, NotElected, Refused, Unavailable
from ._leadership import Leadership
from ._local import LocalNode
from ._observe import Leader, aleader, aobserve, leader, observe
from ._ports import Ports

__version__ = "0.2.0"
__all__ = [
    "Attempt",
    "Campaign",
    "Error",
    "Leader",
    "Leadership",
    "LocalNode",
    "LockLost",
    "NotElected",
    "Ports",
    "Refused",
    "Unavailable",
    "aleader",
    "aobserve",
    "campaign",
    "leader",
    "local",
    "observe",
    "testing",
]

campaign = Campaign
local = LocalNode
