"""A Celery application."""

import os
import subprocess
from pathlib import Path

from celery import Celery

app = Celery("tasks", broker=os.environ["REDIS_URL"])
app.conf.worker_concurrency = 1


@app.task
def work():
    Path("result").write_bytes(subprocess.check_output("./work"))
