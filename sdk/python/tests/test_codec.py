import json
import random
import unittest

from queengate import QueengateError
from queengate._push import encode_item


def encode(queue, partition, transaction_id):
    return encode_item(queue, b'{"n":1}', partition, transaction_id, None, None, None, None).body


class EncodeItemTest(unittest.TestCase):
    def test_it_agrees_with_the_json_module(self):
        generator = random.Random(1)

        def text():
            return "".join(generator.choices(["a", '"', "\\", "%s", "\n", "\0", "é", "\u2028", "😀"], k=generator.randint(1, 6)))

        for _ in range(300):
            item = {"queue": text(), "partition": generator.choice([None, "", text()]), "transactionId": text()}
            given = {name: value for name, value in item.items() if value is not None}
            self.assertEqual(json.loads(encode(*item.values())), {**given, "payload": {"n": 1}})

    def test_it_refuses_invalid_text(self):
        for names in ("\ud800", "p", "t"), ("q", "\ud800", "t"), ("q", "p", "\ud800"), ("q", object(), "t"):
            with self.subTest(names), self.assertRaisesRegex(QueengateError, "cannot encode the request"):
                encode(*names)
