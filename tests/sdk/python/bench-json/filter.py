import weir


@weir.filter("bench.PythonJson", payload_numbers=["priority"], payload_texts=["region"])
def is_urgent_in_europe(message: weir.Message) -> bool:
    return (message.payload_number("priority") or 0) > 7 and message.payload_text("region") == "eu"
