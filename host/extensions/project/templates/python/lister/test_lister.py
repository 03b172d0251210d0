import unittest

from weir.testing import list_topics

from lister import team_topics

TOPICS = {"news": {"team": "all"}, "orders": {"team": "red"}, "stock": {"team": "blue"}}


class ListerTest(unittest.TestCase):
    def test_a_team_sees_its_own_and_shared_topics(self) -> None:
        self.assertEqual(list_topics(team_topics, TOPICS, properties={"team": "red"}), ["news", "orders"])

    def test_other_clients_see_only_shared_topics(self) -> None:
        self.assertEqual(list_topics(team_topics, TOPICS), ["news"])
