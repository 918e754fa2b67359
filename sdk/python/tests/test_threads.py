"""How blocking handlers get their threads and their cancellation, without a server."""

import asyncio
import sys
import threading
import unittest

from queengate._inbox import Inbox
from queengate._run import Cancellation
from queengate._threads import HandlerThreads

from .support import PATIENCE


class ThreadsTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        self.threads, self.inbox = HandlerThreads(), Inbox(asyncio.get_running_loop())
        self.addCleanup(sys.setswitchinterval, sys.getswitchinterval())

    def start(self, functions):
        return [self.threads.run(function, self.inbox) for function in functions]

    async def test_quick_jobs_share_a_thread(self):
        sys.setswitchinterval(PATIENCE)
        self.assertEqual(len(set(await asyncio.gather(*self.start([threading.get_ident] * 32)))), 1)

    async def test_blocked_jobs_delay_no_other_job_or_result(self):
        for blocked in ({0}, {1}, {4}, {3, 4}, {0, 1, 2, 3}):
            release = threading.Event()
            self.addCleanup(release.set)
            jobs = self.start(release.wait if i in blocked else int for i in range(5))
            await asyncio.wait_for(asyncio.gather(*(job for i, job in enumerate(jobs) if i not in blocked)), PATIENCE)
            release.set()
            await asyncio.gather(*jobs)

    async def test_a_computing_job_does_not_hold_back_the_next(self):
        flags = []
        self.addCleanup(flags.append, True)

        def spin():
            while not flags:
                pass

        await asyncio.wait_for(asyncio.gather(*self.start([spin, spin, lambda: flags.append(True)])), PATIENCE)

    def test_an_event_shows_an_earlier_or_later_cancellation(self):
        earlier, later = Cancellation(), Cancellation()
        earlier.set()
        event = later.event()
        self.assertEqual([earlier.event().is_set(), event.is_set()], [True, False])
        later.set()
        self.assertTrue(event.is_set())
