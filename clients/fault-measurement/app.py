"""The application of the fault table, for APScheduler and Celery beat."""

import os
import signal
import sys
import time
from functools import partial

import tenure

TASKS = {"short": (2, 0.3), "long": (10, 6)}


def work(task, tick=time.time, waits=True):
    millis = round(tick() * 1000)
    os.write(1, f"begin {task} {millis}\n".encode())
    time.sleep(TASKS[task][1] if waits else 0)
    os.write(1, f"end {task} {millis}\n".encode())


def run_apscheduler(plugin):
    from apscheduler.schedulers.background import BackgroundScheduler
    from apscheduler.triggers.cron import CronTrigger
    from tenure import apscheduler

    store = {"type": "sqlalchemy", "url": f"sqlite:///{sys.argv[2]}/jobs.sqlite"}
    stores = {"default": store} if plugin == "apscheduler-store" else {}
    if plugin == "apscheduler-ticks":
        scheduler = BackgroundScheduler()
    else:
        scheduler = apscheduler.BackgroundScheduler(tenure.campaign("app"), jobstores=stores)
    scheduler.start()
    for task, (period, _) in TASKS.items():
        trigger = CronTrigger(second=f"*/{period}", timezone="UTC")
        if plugin == "apscheduler-ticks":
            job = partial(work, task, lambda: apscheduler.scheduled_time().timestamp())
            apscheduler.once_per_tick(scheduler, f"app/{task}", trigger)(job)
        elif not scheduler.get_job(task):
            scheduler.add_job(work, trigger, [task], id=task)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    try:
        os.write(1, b"started\n")
        while True:
            time.sleep(1)
    finally:
        scheduler.shutdown()


def run_celery():
    from celery import Celery, signals

    app = Celery("app", broker="memory://")
    app.conf.beat_schedule = {task: {"task": task, "schedule": TASKS[task][0]} for task in TASKS}
    signals.after_task_publish.connect(lambda sender, **_: work(sender, waits=False), weak=False)
    signals.beat_init.connect(lambda **_: os.write(1, b"started\n"), weak=False)
    app.start(["beat", "-S", "tenure.celery:Scheduler", "-s", f"{sys.argv[2]}/beat{os.getpid()}"])


run_celery() if sys.argv[1] == "celery" else run_apscheduler(sys.argv[1])
