package fuzzing;

import java.math.BigDecimal;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Supplier;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import tools.jackson.core.JacksonException;
import tools.jackson.core.JsonParser;
import tools.jackson.core.JsonToken;
import tools.jackson.core.ObjectReadContext;
import tools.jackson.core.json.JsonFactory;
import weir.Json;
import weir.JsonException;
import weir.internal.JsonText;
import weir.internal.Utf8;

/** Compares the SDK's JSON with Jackson's, and its numbers and UTF-8 with the JDK's. */
final class JsonCheck {
    private static final JsonFactory JACKSON = new JsonFactory();
    private static final Pattern ESCAPE = Pattern.compile("\\\\(?:u([dD][89a-fA-F]\\p{XDigit}{2})|.)");
    private static final Object INVALID = "an invalid value".toCharArray();

    private record Numeral(String text) {
    }

    private JsonCheck() {
    }

    static void assertEqual(Object expected, Object actual, String input) {
        if (!Objects.equals(expected, actual)) {
            throw new AssertionError("for " + JsonText.quote(input) + "\nwant " + expected + "\ngot  " + actual);
        }
    }

    /** Returns whether the text is valid. */
    static boolean checkDocument(String text) {
        Object expected = jackson(text);
        assertEqual(expected, orInvalid(() -> tree(Json.parse(text))), text);
        if (expected != INVALID) {
            assertEqual(expected, jackson(Json.parse(text).toString()), text);
        }
        return expected != INVALID;
    }

    static void checkNumber(String text) {
        BigDecimal exact = new BigDecimal(text);
        Json json = Json.parse(text);
        assertEqual(exact, json.asDecimal(), text);
        assertEqual(orInvalid(exact::longValueExact), orInvalid(json::asLong), text);
        assertEqual(orInvalid(exact::intValueExact), orInvalid(json::asInt), text);
    }

    static void checkUtf8(String text, byte[] bytes) {
        assertEqual(Arrays.toString(text.getBytes(StandardCharsets.UTF_8)), Arrays.toString(Utf8.encode(text)), text);
        String expected;
        try {
            expected = StandardCharsets.UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes)).toString();
        } catch (CharacterCodingException _) {
            expected = null;
        }
        assertEqual(expected, Utf8.decode(bytes), Arrays.toString(bytes));
    }

    static void checkNestingLimit() {
        for (int depth : new int[] {Json.MAX_DEPTH, Json.MAX_DEPTH + 1, 1_000_000}) {
            String text = "[".repeat(depth) + "]".repeat(depth);
            assertEqual(depth > Json.MAX_DEPTH, orInvalid(() -> Json.parse(text)) == INVALID, depth + " levels");
        }
    }

    private static Object orInvalid(Supplier<Object> conversion) {
        try {
            return conversion.get();
        } catch (JsonException | ArithmeticException _) {
            return INVALID;
        }
    }

    private static Object tree(Json json) {
        return switch (json.type()) {
            case MISSING -> throw new AssertionError("a parsed value is missing");
            case NULL -> null;
            case BOOLEAN -> json.asBoolean();
            case NUMBER -> new Numeral(json.toString());
            case STRING -> json.asString();
            case ARRAY -> json.asList().stream().map(JsonCheck::tree).toList();
            case OBJECT -> {
                Map<String, Object> members = new LinkedHashMap<>();
                json.asMap().forEach((name, member) -> members.put(name, tree(member)));
                yield members;
            }
        };
    }

    private static Object jackson(String text) {
        try (JsonParser parser = JACKSON.createParser(ObjectReadContext.empty(), withRawSurrogates(text))) {
            if (parser.nextToken() == null) {
                return INVALID;
            }
            Object tree = tree(parser);
            return parser.nextToken() == null ? tree : INVALID;
        } catch (JacksonException _) {
            return INVALID;
        }
    }

    /** Jackson refuses the escape of an unpaired surrogate, which JSON's grammar allows, but takes the character. */
    private static String withRawSurrogates(String text) {
        return ESCAPE.matcher(text).replaceAll(escape -> escape.group(1) == null
                ? Matcher.quoteReplacement(escape.group())
                : Character.toString(Integer.parseInt(escape.group(1), 16)));
    }

    private static Object tree(JsonParser parser) {
        List<Object> elements = new ArrayList<>();
        Map<String, Object> members = new LinkedHashMap<>();
        return switch (parser.currentToken()) {
            case VALUE_NULL -> null;
            case VALUE_TRUE, VALUE_FALSE -> parser.getBooleanValue();
            case VALUE_STRING -> parser.getString();
            case START_ARRAY -> {
                while (parser.nextToken() != JsonToken.END_ARRAY) {
                    elements.add(tree(parser));
                }
                yield elements;
            }
            case START_OBJECT -> {
                for (String name = parser.nextName(); name != null; name = parser.nextName()) {
                    parser.nextToken();
                    members.put(name, tree(parser));
                }
                yield members;
            }
            default -> new Numeral(parser.getString());
        };
    }
}
