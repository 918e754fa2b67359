"""A Django project in one file. It uses its client at import, so under uWSGI or --preload before the workers fork."""

import os
import sys
import threading

import django
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connections
from django.http import HttpResponse
from django.urls import path

from queengate import AsyncQueengate, Queengate

settings.configure(DEBUG=True, ROOT_URLCONF=__name__, SECRET_KEY="test",
                   DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
django.setup()

# A key function runs on one of the SDK's threads.
jobs = Queengate(os.environ["URL"], lambda: os.environ["KEY"]).queue(os.environ["QUEUE"])
jobs.configure(retry_limit=5)
batcher = jobs.batcher(linger=600)
async_jobs = AsyncQueengate(os.environ["URL"], os.environ["KEY"]).queue(os.environ["QUEUE"])
assert "uwsgi" not in sys.modules or threading.active_count() == 1, "a thread in uWSGI's master can hang its workers"


def push(request, job):
    status = jobs.push(job).status
    # Django's shared connection fails by itself if gevent patches the process after --preload has imported it.
    with connections.create_connection("default").cursor() as cursor:  # Django refuses this if it sees a running event loop
        cursor.execute("SELECT 1")
    return HttpResponse(status)


def batch(request, job):
    batcher.add(job)  # sent when the worker exits
    return HttpResponse("queued")


async def push_async(request, job):
    return HttpResponse((await async_jobs.push(job)).status)


urlpatterns = [path("push/<job>", push), path("batch/<job>", batch), path("async/<job>", push_async)]
application = get_wsgi_application()
