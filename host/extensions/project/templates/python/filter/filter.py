from dataclasses import dataclass

import weir


@dataclass
class Config:
    above: int = 5


@weir.filter("{{class}}", version="0.1.0", payload_numbers=["priority"])
def is_urgent(message: weir.Message, config: Config) -> bool:
    priority = message.payload_number("priority")
    if priority is None:
        # A rejected message is gone. An error leaves it to the binding's failure policy.
        raise ValueError("the payload has no priority")
    return priority > config.above
