package weir;

import java.math.BigDecimal;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import weir.internal.JsonText;
import weir.internal.Utf8;

/**
 * An immutable JSON value. Numbers keep all their digits.
 *
 * <p>Nothing is converted silently: a method that needs another type throws {@link JsonException}. Looking up what
 * does not exist gives a missing value, so that {@code order.get("customer").get("name").isPresent()} needs no checks.
 */
public final class Json {
    /** The deepest nesting of arrays and objects that is parsed. */
    public static final int MAX_DEPTH = 256;

    private static final Json ABSENT = new Json(Type.MISSING, null, null, null);

    private final Type type;
    /** A string's content, or the source of a number, boolean or null. */
    private final String text;
    private final List<Json> elements;
    private final Map<String, Json> members;

    /** The types of JSON, and the result of looking up what does not exist. */
    public enum Type {
        MISSING,
        NULL,
        BOOLEAN,
        NUMBER,
        STRING,
        ARRAY,
        OBJECT
    }

    Json(Type type, String text, List<Json> elements, Map<String, Json> members) {
        this.type = type;
        this.text = text;
        this.elements = elements;
        this.members = members;
    }

    /** Parses JSON as RFC 8259 defines it. If an object has a name twice, the last value counts. */
    public static Json parse(String text) {
        return new JsonParser(text).document();
    }

    /** Parses JSON in UTF-8. */
    public static Json parse(byte[] bytes) {
        String text = Utf8.decode(bytes);
        if (text == null) {
            throw new JsonException("invalid JSON: it is not UTF-8");
        }
        return parse(text);
    }

    /** Returns the type of this value. */
    public Type type() {
        return type;
    }

    /** Returns whether this value is neither missing nor null. */
    public boolean isPresent() {
        return type != Type.MISSING && type != Type.NULL;
    }

    /** Returns a member of an object. It is missing if the object lacks it, or if this value is not present. */
    public Json get(String name) {
        if (!isPresent()) {
            return ABSENT;
        }
        require(Type.OBJECT);
        Json member = members.get(name);
        return member == null ? ABSENT : member;
    }

    /** Returns an element of an array. It is missing if the array lacks it, or if this value is not present. */
    public Json get(int index) {
        if (!isPresent()) {
            return ABSENT;
        }
        require(Type.ARRAY);
        return index >= 0 && index < elements.size() ? elements.get(index) : ABSENT;
    }

    /** Returns the elements of an array. */
    public List<Json> asList() {
        require(Type.ARRAY);
        return Collections.unmodifiableList(elements);
    }

    /** Returns the members of an object, in the order of the text. */
    public Map<String, Json> asMap() {
        require(Type.OBJECT);
        return Collections.unmodifiableMap(members);
    }

    /** Returns the content of a string. */
    public String asString() {
        require(Type.STRING);
        return text;
    }

    /** Returns the value of a boolean. */
    public boolean asBoolean() {
        require(Type.BOOLEAN);
        return text.equals("true");
    }

    /** Returns a number that is whole and fits in an int, such as {@code 100}, {@code 100.0} or {@code 1e2}. */
    public int asInt() {
        long value = asLong();
        if (value != (int) value) {
            throw new JsonException(text + " is not a 32-bit integer");
        }
        return (int) value;
    }

    /** Returns a number that is whole and fits in a long. */
    public long asLong() {
        require(Type.NUMBER);
        return JsonIntegers.exact(text);
    }

    /** Returns the double that is nearest to a number. */
    public double asDouble() {
        require(Type.NUMBER);
        return Double.parseDouble(text);
    }

    /** Returns a number with all its digits. */
    public BigDecimal asDecimal() {
        require(Type.NUMBER);
        try {
            return new BigDecimal(text);
        } catch (NumberFormatException error) {
            throw new JsonException("the exponent of " + text + " is out of range");
        }
    }

    /** Returns compact JSON, or the word {@code missing}. */
    @Override
    public String toString() {
        return write(new StringBuilder()).toString();
    }

    private StringBuilder write(StringBuilder out) {
        String separator = "";
        if (elements != null) {
            out.append('[');
            for (Json element : elements) {
                element.write(out.append(separator));
                separator = ",";
            }
            return out.append(']');
        }
        if (members != null) {
            out.append('{');
            for (Map.Entry<String, Json> member : members.entrySet()) {
                member.getValue().write(out.append(separator).append(JsonText.quote(member.getKey())).append(':'));
                separator = ",";
            }
            return out.append('}');
        }
        if (type == Type.MISSING) {
            return out.append("missing");
        }
        return out.append(type == Type.STRING ? JsonText.quote(text) : text);
    }

    private void require(Type expected) {
        if (type != expected) {
            throw new JsonException("expected a JSON value of type " + expected.name() + ", but it is " + type.name());
        }
    }
}
