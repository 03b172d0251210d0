import com.google.protobuf.ByteString;
import com.google.protobuf.Descriptors.EnumValueDescriptor;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.MapEntry;
import com.google.protobuf.Message;
import com.google.protobuf.StringValue;
import com.google.protobuf.Timestamp;
import java.lang.reflect.Field;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.time.OffsetDateTime;
import java.time.ZoneOffset;
import java.util.Base64;
import java.util.Date;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import org.apache.pulsar.client.api.schema.GenericRecord;

/** Decoded values in the notation of `decoded-payload`. */
final class Notation {
    private Notation() {}

    /** Returns maps, lists and scalars, which are written as JSON. */
    static Object of(Object value) {
        Map<String, Object> fields = new HashMap<>();
        if (value == null || value instanceof Number || value instanceof Boolean) {
            return value;
        } else if (value instanceof CharSequence || value instanceof Enum || value instanceof UUID
                || value instanceof EnumValueDescriptor || value instanceof Instant || value instanceof LocalDate) {
            return value.toString();
        } else if (value instanceof byte[] bytes) {
            return Base64.getEncoder().encodeToString(bytes);
        } else if (value instanceof ByteString bytes) {
            return of(bytes.toByteArray());
        } else if (value instanceof Date date) {
            return of(Instant.ofEpochMilli(date.getTime()));
        } else if (value instanceof LocalDateTime time) {
            return of(time.toInstant(ZoneOffset.UTC));
        } else if (value instanceof OffsetDateTime time) {
            return of(time.toInstant());
        } else if (value instanceof LocalTime time) {
            return of(Duration.ofNanos(time.toNanoOfDay()));
        } else if (value instanceof Duration length) {
            return BigDecimal.valueOf(length.toNanos(), 9).stripTrailingZeros().toPlainString() + "s";
        } else if (value instanceof Timestamp time) {
            return of(instant(time));
        } else if (value instanceof com.google.protobuf.Duration length) {
            return of(duration(length));
        } else if (value instanceof StringValue wrapper) {
            return wrapper.getValue();
        } else if (value instanceof List<?> items) {
            return items.stream().map(Notation::of).toList();
        } else if (value instanceof Map<?, ?> entries) {
            entries.forEach((key, item) -> fields.put(key.toString(), of(item)));
        } else if (value instanceof GenericRecord record) {
            record.getFields().forEach(field -> fields.put(field.getName(), of(record.getField(field))));
        } else if (value instanceof Message message) {
            message.getDescriptorForType().getFields()
                    .forEach(field -> fields.put(field.getName(), of(message, field)));
        } else {
            for (Field field : value.getClass().getFields()) {
                try {
                    fields.put(field.getName(), of(field.get(value)));
                } catch (IllegalAccessException error) {
                    throw new IllegalStateException(error);
                }
            }
        }
        return fields;
    }

    private static Object of(Message message, FieldDescriptor field) {
        if (field.hasPresence() && !message.hasField(field)) {
            return null;
        }
        Object value = message.getField(field);
        if (field.isMapField()) {
            Map<Object, Object> entries = new HashMap<>();
            for (Object item : (List<?>) value) {
                MapEntry<?, ?> entry = (MapEntry<?, ?>) item;
                entries.put(entry.getKey(), entry.getValue());
            }
            return of(entries);
        }
        return switch (field.getType()) {
            case UINT32 -> Integer.toUnsignedLong((Integer) value);
            case UINT64 -> new BigInteger(Long.toUnsignedString((Long) value));
            default -> of(value);
        };
    }

    static Instant instant(Timestamp time) {
        return Instant.ofEpochSecond(time.getSeconds(), time.getNanos());
    }

    static Duration duration(com.google.protobuf.Duration length) {
        return Duration.ofSeconds(length.getSeconds(), length.getNanos());
    }
}
