import unittest

from weir import ACCEPT, REJECT
from weir.testing import evaluate

from filter import Config, is_urgent


class FilterTest(unittest.TestCase):
    def test_accepts_only_priorities_above_the_threshold(self) -> None:
        self.assertEqual(evaluate(is_urgent, payload={"priority": 6}), ACCEPT)
        self.assertEqual(evaluate(is_urgent, Config(above=6), payload={"priority": 6}), REJECT)

    def test_fails_a_message_without_a_priority(self) -> None:
        with self.assertRaisesRegex(ValueError, "no priority"):
            evaluate(is_urgent, payload={"urgency": 6})
