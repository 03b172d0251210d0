package fuzzing;

import java.nio.charset.StandardCharsets;
import java.util.Random;
import java.util.StringJoiner;

/** Generates JSON that is valid or nearly so. */
record Inputs(Random random) {
    private static final String DAMAGE = "{}[],:\"'\\/ \t\n\f0129.-+eEuntfLx_*\0\u001a\ufeffé\ud83d";

    String document() {
        StringBuilder text = new StringBuilder(random.nextInt(4) == 0 ? value(3) : "{\"v\":" + value(3) + "}");
        for (int edits = random.nextInt(5) - 2; edits > 0 && text.length() > 0; edits--) {
            int at = random.nextInt(text.length());
            char damage = DAMAGE.charAt(random.nextInt(DAMAGE.length()));
            switch (random.nextInt(4)) {
                case 0 -> text.insert(at, damage);
                case 1 -> text.setCharAt(at, damage);
                case 2 -> text.deleteCharAt(at);
                default -> text.setLength(at);
            }
        }
        return text.toString();
    }

    String number() {
        return pick("", "", "-")
                + pick("0", "1", "127", "128", "32768", "2147483647", "2147483648", "9223372036854775807",
                        "9223372036854775808", "9223372036854775809", "922337203685477580", "1" + digits(25))
                + pick("", "", "", ".0", ".000", ".5", ".8", "." + random.nextInt(10) + digits(20))
                + pick("", "", "", "e0", "E+1", "e-1", "e-18", "e" + random.nextInt(25), "e400", "E-0400");
    }

    byte[] damagedBytes(String text) {
        byte[] bytes = text.getBytes(StandardCharsets.UTF_8);
        int[] edges = {0x7f, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbf, 0xc0, 0xc2, 0xdf, 0xe0, 0xed, 0xef, 0xf0, 0xf4, 0xf5};
        int at = random.nextInt(bytes.length + 1);
        for (int end = Math.min(bytes.length, at + random.nextInt(5)); at < end; at++) {
            bytes[at] = (byte) edges[random.nextInt(edges.length)];
        }
        return bytes;
    }

    String logPattern() {
        StringBuilder pattern = new StringBuilder();
        for (int n = random.nextInt(8); n > 0; n--) {
            pattern.append(pick("{}", "{}", "{", "}", "\\", "a"));
        }
        return pattern.toString();
    }

    private String value(int depth) {
        String value = switch (random.nextInt(depth == 0 ? 4 : 6)) {
            case 0 -> pick("true", "false", "null");
            case 1 -> number();
            case 2 -> string();
            case 3 -> '"' + pick(number(), "", "null", "NULL", "TRUE", "false", "Y", "y", "T", "t", "F", "f", "N", "n",
                    "1,000", ",1", " 1", "+1", "2024-02-29", "{\\\"a\\\":1}", "[1]", "NaN", "0x10") + '"';
            case 4 -> members(new StringJoiner(",", "[", "]"), false, depth);
            default -> members(new StringJoiner(",", "{", "}"), true, depth);
        };
        return pick("", "", "", " ", "\n\t\r") + value + pick("", "", "", " ");
    }

    private String members(StringJoiner members, boolean hasNames, int depth) {
        for (int n = random.nextInt(4); n > 0; n--) {
            String name = random.nextInt(20) == 0 ? pick("'v'", "v", "a_1", "\"$ref\"") : pick("\"v\"", string());
            members.add((hasNames ? name + pick(":", " : ") : "") + value(depth - 1));
        }
        return members.toString();
    }

    private String string() {
        StringBuilder text = new StringBuilder("\"");
        for (int n = random.nextInt(4); n > 0; n--) {
            text.append(pick("a", "Z", "é", "東", "🚀", "\\\"", "\\\\", "\\/", "/", "'", "\\b\\f\\n\\r\\t", "\\u2028",
                    "\\ud83d", "\\uDE80", String.format("\\u%04x", random.nextInt(0xb0))));
        }
        return text.append('"').toString();
    }

    private String digits(int limit) {
        StringBuilder digits = new StringBuilder();
        random.ints(random.nextInt(limit), 0, 10).forEach(digits::append);
        return digits.toString();
    }

    private String pick(String... choices) {
        return choices[random.nextInt(choices.length)];
    }
}
