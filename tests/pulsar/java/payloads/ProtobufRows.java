import com.google.protobuf.ByteString;
import com.google.protobuf.Message;
import com.google.protobuf.TextFormat;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import legacy.Ticket;
import org.apache.pulsar.client.api.Schema;
import shop.v1.Order;

/** Rows for the schema types PROTOBUF_NATIVE and PROTOBUF. */
final class ProtobufRows {
    private ProtobufRows() {}

    static List<Row<?>> all(Path directory) throws IOException {
        List<Order> orders = parse(directory.resolve("v1.txt"), Order.class);
        Schema<Order> nativeSchema = Schema.PROTOBUF_NATIVE(Order.class);
        Schema<Order> avroSchema = Schema.PROTOBUF(Order.class);
        return List.of(
                orders(new Row<>("protobuf-native", nativeSchema).writtenWith(nativeSchema, orders)),
                new Row<>("protobuf-described", avroSchema).writtenWith(avroSchema, orders)
                        .where("payload.status == 'NEW' && payload.amount == 0",
                                it -> it.getStatus() == Order.Status.NEW && it.getAmount() == 0)
                        .where("payload.total.cents < 0", it -> it.getTotal().getCents() < 0)
                        .where("payload.customer == 'zoë'", it -> it.getCustomer().equals("zoë")),
                new Row<>("protobuf", avroSchema).writtenWith(avroSchema, orders)
                        .undecodable("payload.amount > 7", "descriptor-set"),
                evolution(orders, parse(directory.resolve("v2.txt"), shop.v2.Order.class)),
                // Both a tombstone and a message of defaults have an empty payload.
                new Row<>("protobuf-native-tombstones", nativeSchema)
                        .values(null, Order.getDefaultInstance(), orders.get(0))
                        .where("payload == null", it -> it == null)
                        .where("payload != null && payload.amount == 0", it -> it != null && it.getAmount() == 0),
                proto2());
    }

    private static <T extends Message> List<T> parse(Path file, Class<T> type) throws IOException {
        List<T> messages = new ArrayList<>();
        for (String line : Files.readAllLines(file)) {
            messages.add(TextFormat.parse(line, type));
        }
        return messages;
    }

    private static Row<Order> orders(Row<Order> row) {
        return row
                .where("payload.amount <= 0 && !payload.gift", it -> it.getAmount() <= 0 && !it.getGift())
                .where("payload.customer == ''", it -> it.getCustomer().isEmpty())
                .where("payload.status in ['NEW', 'SHIPPED']",
                        it -> List.of(Order.Status.NEW, Order.Status.SHIPPED).contains(it.getStatus()))
                .where("payload.status >= 2", it -> it.getStatusValue() >= 2)
                .where("has(payload.total) && payload.total.cents <= 0",
                        it -> it.hasTotal() && it.getTotal().getCents() <= 0)
                .where("payload.placed > timestamp('2025-06-01T12:00:00Z')",
                        it -> Notation.instant(it.getPlaced()).isAfter(RecordRows.NOON))
                .where("payload.ttl < duration('-1s')", it -> Notation.duration(it.getTtl()).toMillis() < -1_000)
                .where("payload.lines.exists(line, line.quantity == 0)",
                        it -> it.getLinesList().stream().anyMatch(line -> line.getQuantity() == 0))
                .where("-1 in payload.deltas", it -> it.getDeltasList().contains(-1))
                .where("has(payload.counts.x)", it -> it.containsCounts("x"))
                .where("-7 in payload.names && payload.names[-7] == 'minus'",
                        it -> it.getNamesOrDefault(-7, "").equals("minus"))
                .where("has(payload.discount)", Order::hasDiscount)
                .where("has(payload.voucher)", Order::hasVoucher)
                .where("payload.serial > 7", it -> Long.compareUnsigned(it.getSerial(), 7) > 0)
                .where("payload.weight == 0.1", it -> it.getWeight() == 0.1f)
                .where("payload.token == b'\\xff\\x00'", it -> it.getToken().equals(ByteString.fromHex("ff00")))
                .where("payload.note == ''", it -> it.hasNote() && it.getNote().getValue().isEmpty());
    }

    private static Row<shop.v2.Order> evolution(List<Order> older, List<shop.v2.Order> newer) {
        Schema<shop.v2.Order> schema = Schema.PROTOBUF_NATIVE(shop.v2.Order.class);
        return new Row<>("protobuf-native-evolution", schema)
                .writtenWith(Schema.PROTOBUF_NATIVE(Order.class), older).writtenWith(schema, newer)
                .where("payload.buyer == 'ann'", it -> it.getBuyer().equals("ann"))
                .where("payload.region == ''", it -> it.getRegion().isEmpty())
                .where("payload.amount > 7", it -> it.getAmount() > 7)
                .where("payload.status == 'SETTLED'", it -> it.getStatus() == shop.v2.Order.Status.SETTLED)
                .where("payload.refund.cents == 0", it -> it.getRefund().getCents() == 0);
    }

    private static Row<Ticket> proto2() {
        Ticket set = Ticket.newBuilder().setId(1).setRetries(0).setQueue("").setLevel(Ticket.Level.HIGH)
                .addSeats(4).build();
        return new Row<>("protobuf-native-proto2", Schema.PROTOBUF_NATIVE(Ticket.class))
                .values(set, Ticket.newBuilder().setId(2).build(), Ticket.newBuilder().setId(0).setRetries(5).build())
                .where("payload.retries == 5 && payload.queue == 'main'",
                        it -> it.getRetries() == 5 && it.getQueue().equals("main"))
                .where("has(payload.retries)", Ticket::hasRetries)
                .where("payload.level == 'LOW' && size(payload.seats) == 0",
                        it -> it.getLevel() == Ticket.Level.LOW && it.getSeatsCount() == 0);
    }
}
