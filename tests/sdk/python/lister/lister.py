"""The conformance lister, which does what the request's property `do` says."""

from dataclasses import dataclass

import weir


@dataclass
class Config:
    key: str = "team"

    def __post_init__(self) -> None:
        if self.key == "table":
            self.catalogue = weir.Table("catalogue", ["team", "topic"])


@weir.lister("conformance.Lister")
def conform(request: weir.Request, topics: weir.Topics, config: Config) -> weir.TopicSet:
    arg = request.properties.get("arg", "")
    selected, gold = topics.with_property(config.key, arg), topics.with_property("tier", "gold")
    match request.properties.get("do"):
        case "all":
            return topics.all()
        case "property":
            return selected
        case "union":
            return selected | gold
        case "intersect":
            return selected & gold
        case "difference":
            return selected - gold
        case "matching":
            return topics.matching(arg)
        case "page":
            return topics.named(topics.all().names(1, 2))
        case "table":
            return topics.in_table(config.catalogue, "team", arg, "topic")
        case "request":
            role = request.role or "missing"
            return topics.with_property("request", f"{request.namespace} {request.mode} {role}")
    raise RuntimeError("thrown on purpose")
