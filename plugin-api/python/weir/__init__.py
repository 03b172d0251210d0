"""The Python SDK for weir's message filters, transforms and topic listers. README.md is its manual."""

from ._filter import ACCEPT, REJECT, Filter, Verdict, filter, optional, reschedule
from ._lister import Lister, Mode, Request, Topics, TopicSet, lister
from ._message import DecodedField, Field, Message, Schema, UndeclaredFieldError
from ._table import Table
from ._transform import Changes, Transform, transform

__all__ = [
    "ACCEPT",
    "REJECT",
    "Changes",
    "DecodedField",
    "Field",
    "Filter",
    "Lister",
    "Message",
    "Mode",
    "Request",
    "Schema",
    "Table",
    "TopicSet",
    "Topics",
    "Transform",
    "UndeclaredFieldError",
    "Verdict",
    "filter",
    "lister",
    "optional",
    "reschedule",
    "transform",
]
