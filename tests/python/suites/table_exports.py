"""Messages that are filtered by a database's export must equal the database's join, or weir must have said why not.

Each data set has one kind of awkward key and cell, so that the warning about one cannot cover another. Each export is put
without options, and with those that name its format. The second must be right whenever the export itself has lost nothing.
"""

import argparse
import contextlib
import csv
import dataclasses
import datetime
import decimal
import gzip
import json
import pathlib
import random
import shlex
import sqlite3
import subprocess
import tempfile
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable

import pandas as pd
import pulsar
import servers
from google.protobuf import (
    descriptor_pb2,
    descriptor_pool,
    message_factory,
    timestamp_pb2,
)
from pulsar.schema import AvroSchema, BytesSchema

AWKWARD = ["ü上", '"', ",", ";", "|", "\t", "\n", "\r", "\\", "\\N", " "]
Proto = descriptor_pb2.FieldDescriptorProto
DECIMAL = {"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 2}
NOON = datetime.datetime(2025, 6, 1, 12, tzinfo=datetime.UTC)


@dataclasses.dataclass
class Kind:
    """A type of key. A payload format is None if it has no such type."""

    sql: str
    avro: object
    protobuf: int | None
    # Gives the value for JSON, and for Protobuf unless that has a Timestamp.
    plain: Callable | None
    json_key: str = "payload.key"


KINDS = {
    "text": Kind("VARCHAR(40)", "string", Proto.TYPE_STRING, str),
    "integer": Kind("BIGINT", "long", Proto.TYPE_INT64, int),
    "numeric": Kind("NUMERIC(12,2)", DECIMAL, Proto.TYPE_SINT64, int),
    "price": Kind("NUMERIC(12,2)", DECIMAL, None, None),
    "date": Kind(
        "DATE", {"type": "int", "logicalType": "date"}, Proto.TYPE_STRING, str
    ),
    "time": Kind(
        "TIMESTAMP(6)",
        {"type": "long", "logicalType": "timestamp-micros"},
        Proto.TYPE_MESSAGE,
        datetime.datetime.isoformat,
        "timestamp(payload.key)",
    ),
}


def data_sets(rng):
    """Yields a kind, the rows, and further pairs of a key and a cell that only messages have."""
    for mark in AWKWARD:
        words = [f"w{number}" for number in rng.sample(range(1000), 8)]
        awkward = [
            rng.choice(["{m}{w}", "{w}{m}", "{m}{w}{m}", "{w}{m}x"]).format(
                m=mark, w=word
            )
            for word in words
        ]
        plain = [(word, word) for word in words]
        yield "text", list(zip(awkward, words, strict=True)), plain
        if mark in ('"', "\\", "\n", " "):
            yield "text", list(zip(words, awkward, strict=True)), plain
    numbers = [0, 2, 10, -30, *rng.sample(range(100, 9000), 8)]
    for kind, keys in {
        "integer": [2**62 + 1, *numbers, 2**62],
        "numeric": [decimal.Decimal(number) for number in numbers],
        "price": [decimal.Decimal(number) / 100 for number in numbers],
        "date": [NOON.date() + datetime.timedelta(days=number) for number in numbers],
        "time": [
            NOON + datetime.timedelta(milliseconds=500 * number) for number in numbers
        ],
    }.items():
        pairs = [(key, "x") for key in keys]
        yield kind, pairs[:8], pairs[8:]


@dataclasses.dataclass
class Export:
    name: str
    data: bytes
    options: dict
    # The characters that it cannot tell from its own delimiters.
    loses: str = ""


class Database:
    """A database behind its command-line client."""

    def __init__(self, command):
        self.command = command

    def run(self, sql, *flags):
        return subprocess.run(
            [*self.command, *flags],
            input=sql.encode(),
            stdout=subprocess.PIPE,
            check=True,
        ).stdout

    def literal(self, value):
        return "'" + str(value).removesuffix("+00:00").replace("'", "''") + "'"

    def join(self, kind, rows, messages):
        """Stores the rows as the table `t`, and returns the indexes of the messages that have a row."""
        sql = ""
        for name, pairs in ("t", rows), ("m", messages):
            values = ", ".join(
                f"({n}, {self.literal(key)}, {self.literal(cell)})"
                for n, (key, cell) in enumerate(pairs)
            )
            sql += f"DROP TABLE IF EXISTS {name}; CREATE TABLE {name} (n INT, id {kind.sql}, cell VARCHAR(40));"
            sql += f"INSERT INTO {name} VALUES {values};"
        printed = self.run(
            sql + "SELECT m.n FROM m JOIN t USING (id, cell) ORDER BY 1;"
        )
        return [int(line) for line in printed.splitlines() if line.strip().isdigit()]


QUERY = "SELECT id, cell FROM t"
WITHOUT_HEADER = {"columns": "id,cell"}


class Sqlite(Database):
    def exports(self):
        for flags, options, loses in [
            ("-header -csv", {"format": "csv"}, ""),
            ("-header", {"format": "pipes"}, "|\n\r"),
            ("-list", {"format": "pipes", **WITHOUT_HEADER}, "|\n\r"),
            ("-header -tabs", {"format": "tsv"}, "\t\n\r"),
            ("-json", {"format": "json"}, ""),
        ]:
            yield Export(
                f"sqlite3 {flags}", self.run(QUERY, *flags.split()), options, loses
            )
        with contextlib.closing(sqlite3.connect(self.command[-1])) as link:
            frame = pd.read_sql(QUERY, link)
        as_csv = {"format": "csv"}
        for settings in (
            {},
            {"sep": "\t", "index": False},
            {"sep": ";", "quoting": csv.QUOTE_ALL},
            {"sep": "|"},
        ):
            yield Export(f"to_csv({settings})", frame.to_csv(**settings).encode(), as_csv)
        yield Export("gzip", gzip.compress(frame.to_csv().encode()), as_csv)
        yield Export(
            "gbk", frame.to_csv().encode("gbk"), {"encoding": "gbk", **as_csv}, "\r"
        )
        for lines in True, False:
            yield Export(
                f"to_json({lines=})",
                frame.to_json(orient="records", lines=lines).encode(),
                {"format": "json"},
            )


class Postgres(Database):
    def exports(self):
        yield Export("psql --csv", self.run(QUERY, "--csv"), {"format": "csv"})
        yield Export("psql -A", self.run(QUERY, "-A"), {"format": "pipes"}, "|\n\r")
        yield Export(
            "COPY",
            self.run(f"COPY ({QUERY}) TO STDOUT"),
            {"format": "postgres", **WITHOUT_HEADER},
        )
        yield Export(
            "COPY HEADER",
            self.run(f"COPY ({QUERY}) TO STDOUT HEADER"),
            {"format": "postgres"},
        )
        yield Export(
            "json_agg",
            self.run(f"SELECT json_agg(r) FROM ({QUERY}) r", "-At"),
            {"format": "json"},
        )


class Mariadb(Database):
    def literal(self, value):
        return super().literal(value).replace("\\", "\\\\")

    def exports(self):
        yield Export("mysql -B", self.run(QUERY, "-B"), {"format": "mysql"})
        yield Export(
            "mysql -BN", self.run(QUERY, "-BN"), {"format": "mysql", **WITHOUT_HEADER}
        )


def protobuf_types(path):
    """Writes a descriptor set with a message type for each kind, and returns their classes."""
    files = descriptor_pb2.FileDescriptorSet()
    timestamp_pb2.DESCRIPTOR.CopyToProto(files.file.add())
    file = files.file.add(
        name="keys.proto",
        package="keys",
        syntax="proto3",
        dependency=[files.file[0].name],
    )
    for name, kind in KINDS.items():
        if kind.protobuf:
            fields = file.message_type.add(name=name).field
            type_name = (
                ".google.protobuf.Timestamp"
                if kind.protobuf == Proto.TYPE_MESSAGE
                else None
            )
            fields.add(
                name="key",
                number=1,
                label=Proto.LABEL_OPTIONAL,
                type=kind.protobuf,
                type_name=type_name,
            )
            fields.add(
                name="cell",
                number=2,
                label=Proto.LABEL_OPTIONAL,
                type=Proto.TYPE_STRING,
            )
    tiers = file.enum_type.add(name="Tier", options={"allow_alias": True}).value
    for symbol, number in ("FREE", 0), ("BASIC", 0), ("GOLD", 1):
        tiers.add(name=symbol, number=number)
    fields = file.message_type.add(name="optional", oneof_decl=[{"name": "_key"}]).field
    presence = {
        "label": Proto.LABEL_OPTIONAL,
        "oneof_index": 0,
        "proto3_optional": True,
    }
    fields.add(
        name="key", number=1, type=Proto.TYPE_ENUM, type_name=".keys.Tier", **presence
    )
    fields.add(
        name="cell", number=2, label=Proto.LABEL_OPTIONAL, type=Proto.TYPE_STRING
    )
    path.write_bytes(files.SerializeToString())
    types = (
        descriptor_pool.Default()
        .AddSerializedFile(file.SerializeToString())
        .message_types_by_name
    )
    return {
        name: message_factory.GetMessageClass(descriptor)
        for name, descriptor in types.items()
    }


class Channel:
    """A topic for one kind of key in one payload format, with a filtered consumer."""

    def __init__(self, weir, topic, encode, schema=None, key="payload.key"):
        weir.bind(
            f'has(properties.last) || table("t")[?{key}].cell.orValue("") == payload.cell',
            topic=topic,
        )
        self.topic, self.encode = topic, encode
        self.producer = weir.client.create_producer(
            topic, schema=schema or BytesSchema()
        )
        self.consumer = weir.client.subscribe(
            topic, "s", initial_position=pulsar.InitialPosition.Earliest
        )

    def filter(self, messages):
        for n, message in enumerate(messages):
            self.producer.send_async(
                self.encode(*message), lambda *_: None, {"n": str(n)}
            )
        self.producer.send(self.encode(*messages[0]), {"last": "yes"})
        received = []
        while "n" in (
            properties := self.consumer.receive(
                servers.TIMEOUT_SECONDS * 1000
            ).properties()
        ):
            received.append(int(properties["n"]))
        return received


def open_channels(weir, name, protobuf):
    kind = KINDS[name]
    fields = [{"name": "key", "type": kind.avro}, {"name": "cell", "type": "string"}]
    schema = AvroSchema(
        None, schema_definition={"type": "record", "name": "Row", "fields": fields}
    )
    yield Channel(
        weir, f"avro-{name}", lambda key, cell: {"key": key, "cell": cell}, schema
    )

    def to_json(key, cell):
        return json.dumps({"key": kind.plain(key), "cell": cell}).encode()

    def to_protobuf(key, cell):
        return protobuf(
            key=key if name == "time" else kind.plain(key), cell=cell
        ).SerializeToString()

    if kind.plain:
        yield Channel(weir, f"json-{name}", to_json, key=kind.json_key)
        yield Channel(weir, f"protobuf-{name}", to_protobuf)


def put(weir, data, options):
    """Returns the version, unless the file is refused, and what weir has said about it."""
    query = urllib.parse.urlencode({"key": "id", "force": "true", **options})
    request = urllib.request.Request(
        f"http://{weir.admin}/weir/v1/tables/t?{query}", data, method="PUT"
    )
    request.add_header("Content-Type", "application/octet-stream")
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
            request
        ) as response:
            change = json.load(response)
    except urllib.error.HTTPError as error:
        return None, [json.load(error)["reason"]]
    return change["table"]["active"]["sha256"], change["warnings"]


def check(weir, channels, database, data_set):
    """Yields for each put its fault, or None."""
    name, rows, others = data_set
    messages, wrong_topics = rows + others, {}
    joined = database.join(KINDS[name], rows, messages)
    assert len(joined) >= len(rows), joined
    characters = set("".join(f"{key}{cell}" for key, cell in rows))
    for export in database.exports():
        for options in {}, export.options:
            version, said = put(weir, export.data, options)
            if version and version not in wrong_topics:
                wrong_topics[version] = [
                    it.topic for it in channels[name] if it.filter(messages) != joined
                ]
            is_right = version and not wrong_topics[version]
            # In JSON, a decimal may have become a double, as in 0.10000000000000000555.
            is_rounded = (
                KINDS[name].avro is DECIMAL and export.options["format"] == "json"
            )
            is_lossy = is_rounded or characters & set(export.loses)
            is_excused = said and (not options or is_lossy)
            fault = f"{export.name} with {options}: {wrong_topics.get(version)}, {said}: {export.data[:200]}"
            yield None if is_right or is_excused else fault


def check_optional_enum(weir, protobuf):
    """Each alias of a member finds its row. A key that is not set must not find that of the default."""
    put(weir, b"id,cell\nBASIC,x\n", {})
    channel = Channel(
        weir,
        "protobuf-optional",
        lambda key: protobuf(key=key, cell="x").SerializeToString(),
    )
    assert channel.filter([("FREE",), (None,), ("GOLD",)]) == [0]
    assert "is not set" in str(weir.call("GET", "/weir/v1/extensions/weir.Cel"))


def main(arguments, stack):
    directory = pathlib.Path(
        stack.enter_context(tempfile.TemporaryDirectory(prefix="weir-exports-"))
    )
    databases = [Sqlite(["sqlite3", "-bail", directory / "db"])]
    databases += [Postgres(arguments.postgres)] if arguments.postgres else []
    databases += [Mariadb(arguments.mariadb)] if arguments.mariadb else []
    types = protobuf_types(directory / "keys.desc")
    rule = '{{topic="protobuf-{0}", descriptor-set="{1}/keys.desc", message-type="keys.{0}"}}'
    settings = [
        f"payloads=[{', '.join(rule.format(name, directory) for name in types)}]"
    ]
    weir = stack.enter_context(
        contextlib.closing(servers.Weir(arguments.weir, settings))
    )
    check_optional_enum(weir, types["optional"])
    channels = {
        name: list(open_channels(weir, name, types.get(name))) for name in KINDS
    }
    results = []
    for data_set in data_sets(random.Random(arguments.seed)):
        for database in databases:
            results += check(weir, channels, database, data_set)
    assert not any(results), "\n".join(filter(None, results))
    print(f"{len(results)} puts gave the join, or said why they might not")


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--weir", required=True, help="the binary under test")
parser.add_argument("--seed", type=int, default=1)
parser.add_argument(
    "--postgres", type=shlex.split, help="the psql command of a scratch database"
)
parser.add_argument(
    "--mariadb",
    type=shlex.split,
    help="the mysql command of one, with the collation utf8mb4_nopad_bin",
)
with contextlib.ExitStack() as resources:
    main(parser.parse_args(), resources)
