package weir.runtime;

import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Optional;
import java.util.regex.Pattern;
import weir.Json;

/** The converters that generated code combines. The host has already checked the configuration against its schema. */
final class Converters {
    private Converters() {
    }

    /** Converts a member of an object. {@code fallback} is the JSON for an omitted one, or null. */
    static Object member(Json object, String name, String fallback, Converter converter) {
        Json value = object.get(name);
        try {
            return converter.convert(value.type() == Json.Type.MISSING && fallback != null
                    ? Json.parse(fallback) : value);
        } catch (IllegalArgumentException error) {
            throw new IllegalArgumentException(name + ": " + error.getMessage());
        }
    }

    static Converter toBoolean() {
        return Json::asBoolean;
    }

    static Converter toInt() {
        return Json::asInt;
    }

    static Converter toLong() {
        return Json::asLong;
    }

    static Converter toDouble() {
        return Json::asDouble;
    }

    static Converter toDecimal() {
        return Json::asDecimal;
    }

    static Converter toText() {
        return Json::asString;
    }

    static Converter toPattern() {
        return json -> Pattern.compile(json.asString());
    }

    static Converter toJson() {
        return json -> json;
    }

    static Converter toEnum(Enum<?>[] constants) {
        return json -> {
            for (Enum<?> constant : constants) {
                if (constant.name().equals(json.asString())) {
                    return constant;
                }
            }
            throw new IllegalArgumentException("unknown value " + json.asString());
        };
    }

    static Converter toOptional(Converter inner) {
        return json -> json.isPresent() ? Optional.of(inner.convert(json)) : Optional.empty();
    }

    static Converter toList(Converter inner) {
        return json -> fill(new ArrayList<>(), json, inner);
    }

    static Converter toSet(Converter inner) {
        return json -> fill(new LinkedHashSet<>(), json, inner);
    }

    static Converter toMap(Converter inner) {
        return json -> {
            Map<String, Object> map = new LinkedHashMap<>();
            for (String name : json.asMap().keySet()) {
                map.put(name, member(json, name, null, inner));
            }
            return map;
        };
    }

    private static Object fill(Collection<Object> collection, Json array, Converter inner) {
        for (Json element : array.asList()) {
            collection.add(inner.convert(element));
        }
        return collection;
    }
}
