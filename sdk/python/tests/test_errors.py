"""What errors say about a wrong address."""

import unittest

from queengate import AsyncQueengate, QueengateError

from .support import KEY, URL, unique


class ErrorsTest(unittest.IsolatedAsyncioTestCase):
    async def test_url_with_a_wrong_path_gets_a_hint_and_no_link(self):
        for path in "/api/v1", "/dashboard":
            async with AsyncQueengate(URL + path, KEY) as qg:
                with self.assertRaisesRegex(QueengateError, f"; check the url: it has the path {path},") as raised:
                    await qg.queue(unique()).push(1)
            self.assertIsNone(raised.exception.docs_url)
