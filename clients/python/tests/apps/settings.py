"""Settings of Django."""

import common

INSTALLED_APPS = ["shop", "django_celery_beat"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite"}}
TIME_ZONE = "UTC"
TENURE = common.OPTIONS
