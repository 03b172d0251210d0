import weir


@weir.filter("bench.Python", numbers=["priority"], properties=["region"])
def is_urgent_in_europe(message: weir.Message) -> bool:
    return (message.number("priority") or 0) > 7 and message.property("region") == "eu"
