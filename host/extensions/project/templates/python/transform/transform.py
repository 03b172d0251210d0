import re
from dataclasses import dataclass

import weir


@dataclass
class Config:
    mask: str = "*"


@weir.transform("{{class}}", version="0.1.0", fields=["payload"])
def mask_digits(message: weir.Message, config: Config) -> weir.Changes:
    text = re.sub(r"\d", lambda _: config.mask, message.payload.decode())
    return weir.Changes(payload=text, properties={"user": None})
