"""A base for management commands of Django that run on one host at a time."""

from __future__ import annotations

import contextlib
import threading
from argparse import ArgumentParser
from typing import Any

from django.conf import settings
from django.core.management.base import BaseCommand, CommandError
from django.db import close_old_connections

from . import Campaign, Error, Leadership

__all__ = ["LeaderCommand"]


class LeaderCommand(BaseCommand):  # type: ignore[misc]
    """Write `lead` in place of `handle`. SIGTERM tells it to stop.

    The setting TENURE may hold options of `tenure.campaign`.
    """

    #: The name of the command, if none is given here or with --election.
    election: str | None = None

    def lead(self, leadership: Leadership, *args: Any, **options: Any) -> str | None:
        """The body. It is called whenever this process leads, until it finishes."""
        raise NotImplementedError("a LeaderCommand needs a method `lead`")

    def create_parser(self, prog_name: str, subcommand: str, **kwargs: Any) -> ArgumentParser:
        parser: ArgumentParser = super().create_parser(prog_name, subcommand, **kwargs)
        default = self.election or type(self).__module__.rpartition(".")[2]
        parser.add_argument("--election", default=default, help=f"Default: {default}")
        return parser

    def handle(self, *args: Any, **options: Any) -> str | None:
        def body(leadership: Leadership) -> str | None:
            close_old_connections()  # They may have timed out during the wait.
            return self.lead(leadership, *args, **options)

        on_main_thread = threading.current_thread() is threading.main_thread()
        try:
            campaign = Campaign(options["election"], **getattr(settings, "TENURE", {}))
            with campaign.close_on_signal() if on_main_thread else contextlib.nullcontext():
                return campaign.lead(body)
        except Error as error:
            raise CommandError(str(error)) from error
