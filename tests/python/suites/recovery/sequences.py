"""Mistakes that other changes have followed, and a consumer that lags."""

from .site import RIGHT, TABLE, WRONG_ROWS, Site


def run(arguments, cluster):
    with Site(arguments, cluster) as site:
        weir = site.start()
        topic = ["--topic", site.topic]
        site.set_right_state(weir, *topic)

        def bind_wrongly():
            site.run(weir, "filter", "bind", *topic, "--cel", "false")

        def lose_messages():
            site.publish(30)
            assert site.missing()

        def roll_back(problem=""):
            done = site.run(weir, "filter", "rollback", *topic, "--rewind", check=not problem)
            assert problem in done.stderr, done

        # The subscription has the wrong binding neither at the mistake nor at its rollback.
        bind_wrongly()
        site.connect(weir, "s")
        lose_messages()
        site.run(weir, "filter", "bind", *topic, "-s", "s", "demo.Swap", "--cel", RIGHT)
        roll_back()
        assert not site.missing()
        site.run(weir, "filter", "unbind", *topic, "-s", "s")

        # The first rewind takes the messages to a filter that is still wrong.
        site.put(weir, WRONG_ROWS)
        lose_messages()
        bind_wrongly()
        assert "differ from those before" in site.run(weir, "table", "rollback", TABLE, "--rewind", check=False).stderr
        assert site.missing()
        roll_back()
        assert not site.missing()

        required = ["filter", "bind", *topic, "--required", "other", "--cel", RIGHT]
        bind_wrongly()
        site.run(weir, *required)
        lose_messages()
        site.run(weir, "filter", "unbind", "--required", "other")
        roll_back("could reveal")

        site.run(weir, *required)
        bind_wrongly()
        lose_messages()
        site.put(weir, WRONG_ROWS)
        roll_back("could reveal")

        site.run(weir, "filter", "bind", *topic, "--cel", "true")
        site.publish(30)
        site.consumers["s"].receive(30_000)
        roll_back("consumers held messages")

        # The cursor of a deleted subscription says nothing about the one that takes its name.
        site.disconnect()
        bind_wrongly()
        site.run(weir, "subscription", "delete", site.topic, "-s", "s")
        site.connect(weir, "s")
        roll_back("run the rewind to earliest yourself")
