"""What errors say about a wrong address and about a server that ignores a setting."""

import unittest

from aiohttp import web
from aiohttp.test_utils import RawTestServer

from queengate import AsyncQueengate, InvalidRequestError, QueengateError

from .support import KEY, URL, unique


class ErrorsTest(unittest.IsolatedAsyncioTestCase):
    async def test_url_with_a_wrong_path_gets_a_hint_and_no_link(self):
        for path in "/api/v1", "/dashboard":
            async with AsyncQueengate(URL + path, KEY) as qg:
                with self.assertRaisesRegex(QueengateError, f"; check the url: it has the path {path},") as raised:
                    await qg.queue(unique()).push(1)
            self.assertIsNone(raised.exception.docs_url)

    async def test_ignored_setting_does_not_claim_that_nothing_changed(self):
        async def respond(_):
            return web.json_response({"options": {"retryLimit": 5}})

        server = await self.enterAsyncContext(RawTestServer(respond))
        qg = await self.enterAsyncContext(AsyncQueengate(str(server.make_url(""))))
        for setting in {"unordered": True}, {"rate_limit": "1/s"}:
            with self.assertRaises(InvalidRequestError) as raised:
                await qg.queue("q").configure(retry_limit=5, **setting)
            self.assertEqual((raised.exception.code, raised.exception.outcome), ("invalid_argument", "unknown"))
