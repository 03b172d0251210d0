"""Removes the imports that componentize-py leaves in a component. Run as `remove_init_imports.py FILE`.

They are the types of its function `init`, which has already run before the snapshot. A host refuses them,
because they belong to neither weir.wit nor WASI. Each becomes a local definition, so no index changes.

Source: the component model's binary format, design/mvp/Binary.md.
"""

import sys
from collections.abc import Iterator
from pathlib import Path

PREAMBLE_BYTES = 8
INSTANCE, ALIAS, TYPE, IMPORT = 5, 6, 7, 10


def section_of(kind: int, item: bytes) -> bytes:
    """Encodes a section with one item, which must be shorter than 127 bytes."""
    return bytes([kind, 1 + len(item), 1]) + item


EMPTY_INSTANCE = section_of(INSTANCE, b"\x01\x00")

# A tuple of 17 booleans. Like the record that it replaces, it is too large to be passed except by address, so
# `init` keeps its core signature.
LARGE_TYPE = section_of(TYPE, b"\x6f\x11" + b"\x7f" * 17)

# By the kind of a section and the name in its only item. A name follows its length.
REPLACEMENTS = {
    (IMPORT, b"\x1acomponentize-py:init/types"): EMPTY_INSTANCE,
    (ALIAS, b"\x07symbols"): LARGE_TYPE,
    (IMPORT, b"\x07symbols"): LARGE_TYPE,
}


def sections(component: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yields the header and the content of each section. A header is a kind and a size in LEB128."""
    start = PREAMBLE_BYTES
    while start < len(component):
        content = start + 2
        while component[content - 1] & 0x80:
            content += 1
        header = component[start:content]
        start = content + sum((byte & 0x7F) << 7 * place for place, byte in enumerate(header[1:]))
        yield header, component[content:start]


def main(file: Path) -> None:
    component = file.read_bytes()
    parts, pending = [component[:PREAMBLE_BYTES]], dict(REPLACEMENTS)
    for header, content in sections(component):
        for kind, name in pending:
            if header[0] == kind and content.startswith(b"\x01") and name in content:
                parts.append(pending.pop((kind, name)))
                break
        else:
            parts += [header, content]
    if pending:
        sys.exit(f"the output of componentize-py lacks the expected sections {list(pending)}")
    file.write_bytes(b"".join(parts))


main(Path(sys.argv[1]))
