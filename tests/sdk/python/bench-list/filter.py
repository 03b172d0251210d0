import weir


@weir.filter(
    "bench.PythonList", payload_values=["items"], payload_numbers=["priority"], payload_texts=["region"]
)
def is_cheap_and_urgent_in_europe(message: weir.Message) -> bool:
    is_cheap = all(item["price"] < 500 for item in message.payload_value("items"))
    is_urgent = (message.payload_number("priority") or 0) > 7
    return is_cheap and is_urgent and message.payload_text("region") == "eu"
