import weir


@weir.filter("bench.PythonJson", fields=["payload"])
def is_urgent_in_europe(message: weir.Message) -> bool:
    order = message.json()
    return bool(order["priority"] > 7 and order["region"] == "eu")
