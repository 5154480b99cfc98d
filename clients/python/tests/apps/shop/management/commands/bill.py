from typing import Any

import common

import tenure
from tenure.django import LeaderCommand


class Command(LeaderCommand):
    election = common.ELECTION

    def lead(self, leadership: tenure.Leadership, *args: Any, **options: Any) -> None:
        common.body(leadership)
