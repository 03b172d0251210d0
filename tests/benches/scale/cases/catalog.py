"""The topics that the listing cases create, and the listings that they must produce."""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import servers

from ..client import Client, RetriableError
from ..network import Counts

TEAMS = [f"team-{number}" for number in range(100)]
ENVIRONMENTS = ["production", "staging", "development"]
RETRY_SECONDS = 0.5

PutTopic = Callable[[str, dict[str, str]], None]


class Catalog:
    """A namespace whose topics have two properties: one of 100 teams, and one of three environments."""

    def __init__(self, namespace: str, put_topic: PutTopic, counts: Counts) -> None:
        self.namespace, self.counts, self._put_topic = namespace, counts, put_topic
        self.size = 0
        self._topics: dict[str, set[str]] = {team: set() for team in TEAMS}

    def grow(self, size: int, threads: int = 1) -> None:
        """Creates topics until there are `size`."""

        def create(first: int) -> None:
            for number in range(first, size, threads):
                self._put(number, TEAMS[number % len(TEAMS)])

        with ThreadPoolExecutor(threads) as pool:
            list(pool.map(create, range(self.size, self.size + threads)))
        self.size = size

    def add(self, team: str) -> None:
        self._put(self.size, team)
        self.size += 1

    def move(self, number: int, team: str) -> None:
        for topics in self._topics.values():
            topics.discard(f"persistent://{self._name(number)}")
        self._put(number, team)

    def is_current(self, client: Client, team: str) -> bool:
        return sorted(client.list_topics(self.namespace, {"team": team})) == sorted(self._topics[team])

    def check(self, client: Client, team: str) -> int:
        """Lists a team's topics, and returns the number of refusals. Retries while there is progress."""
        refusals, requests, deadline = 0, -1, 0.0
        while True:
            try:
                assert self.is_current(client, team), f"wrong list for {team} among {self.size} topics"
                return refusals
            except RetriableError:
                if requests != self.counts.admin_requests:
                    requests = self.counts.admin_requests
                    deadline = time.monotonic() + servers.TIMEOUT_SECONDS
                # Requests far beyond one for each topic are no progress.
                if time.monotonic() > deadline or requests > 100 * self.size:
                    raise
            refusals += 1
            time.sleep(RETRY_SECONDS)

    def check_all(self, client: Client) -> None:
        for team in TEAMS:
            self.check(client, team)

    def _name(self, number: int) -> str:
        return f"{self.namespace}/topic-{number:07}"

    def _put(self, number: int, team: str) -> None:
        self._put_topic(self._name(number), {"team": team, "env": ENVIRONMENTS[number % len(ENVIRONMENTS)]})
        self._topics[team].add(f"persistent://{self._name(number)}")
