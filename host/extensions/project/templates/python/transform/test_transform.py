import unittest

from weir import Changes
from weir.testing import apply

from transform import Config, mask_digits


class TransformTest(unittest.TestCase):
    def test_masks_digits_and_removes_the_user(self) -> None:
        changes = apply(mask_digits, Config(mask="#"), payload="room 12")
        self.assertEqual(changes, Changes(payload="room ##", properties={"user": None}))
