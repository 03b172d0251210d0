import weir


@weir.lister("{{class}}", version="0.1.0")
def team_topics(request: weir.Request, topics: weir.Topics) -> weir.TopicSet:
    shared = topics.with_property("team", "all")
    team = request.properties.get("team")
    return shared if team is None else shared | topics.with_property("team", team)
