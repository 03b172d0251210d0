package kit;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Optional;
import weir.Field;
import weir.Json;
import weir.Message;
import weir.PayloadPath;
import weir.testing.TestMessage;

/** Checks that the test kit reads payload paths as the host does. The argument is the file of cases. */
public final class PathCases {
    private PathCases() {
    }

    public static void main(String[] arguments) throws IOException {
        for (String line : Files.readAllLines(Path.of(arguments[0]))) {
            if (line.startsWith("#")) {
                continue;
            }
            String[] columns = line.split("\t");
            boolean isFloat = columns[1].equals("f64") && columns[3].startsWith("=");
            String expected = isFloat ? "=" + Double.parseDouble(columns[3].substring(1)) : columns[3];
            String result = result(columns[0], columns[1], new TestMessage().with(Field.PAYLOAD, columns[2]));
            if (!result.equals(expected)) {
                throw new AssertionError("got " + result + " for " + line);
            }
        }
    }

    private static String result(String path, String type, Message message) {
        try {
            Optional<?> value = switch (type) {
                case "text" -> Optional.ofNullable(message.get(PayloadPath.text(path)));
                case "i64" -> message.get(PayloadPath.number(path)).stream().boxed().findAny();
                case "f64" -> message.get(PayloadPath.floating(path)).stream().boxed().findAny();
                case "bool" -> message.get(PayloadPath.bool(path));
                default -> Optional.of(message.get(PayloadPath.value(path))).filter(Json::isPresent);
            };
            return value.map(present -> "=" + present).orElse("missing");
        } catch (IllegalArgumentException error) {
            return error.getMessage().startsWith("invalid path") ? "invalid" : "fail";
        }
    }
}
