package weir.runtime;

import java.util.Map;
import java.util.OptionalLong;
import weir.Field;
import weir.Message;

/** One message of a batch, for the SDK's filters. */
final class BatchMessage extends Message {
    private final long serial = Batch.serial();

    long serial() {
        return serial;
    }

    @Override
    protected String readText(Field field) {
        return Batch.text(serial, field.ordinal());
    }

    @Override
    protected byte[] readBytes(Field field) {
        return Batch.bytes(serial, field.ordinal());
    }

    @Override
    protected OptionalLong readNumber(Field field) {
        return Batch.number(serial, field.ordinal());
    }

    @Override
    protected Map<String, String> readMap(Field field) {
        return Batch.map(serial, field.ordinal());
    }
}
