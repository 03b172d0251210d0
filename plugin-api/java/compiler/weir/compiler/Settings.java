package weir.compiler;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import org.teavm.asm.ClassWriter;
import org.teavm.asm.MethodVisitor;
import org.teavm.asm.Opcodes;
import org.teavm.asm.Type;
import org.teavm.asm.tree.ClassNode;
import org.teavm.asm.tree.RecordComponentNode;
import weir.Json;
import weir.internal.JsonText;

/** Derives the JSON Schema of a configuration from its record, and generates the code that fills the record. */
final class Settings {
    static final String EMPTY_SCHEMA = "{\"type\":\"object\",\"properties\":{},\"additionalProperties\":false}";
    static final String CONVERTER = "weir/runtime/Converter";
    static final String CONVERT = "(Lweir/Json;)Ljava/lang/Object;";

    private static final String CONVERTERS = "weir/runtime/Converters";
    private static final Map<String, String> WRAPPERS = Map.of(
            "Z", "java/lang/Boolean", "I", "java/lang/Integer", "J", "java/lang/Long", "D", "java/lang/Double");

    private final ClassPath path;
    private final Set<String> enclosingRecords = new HashSet<>();
    private int generatedClasses;

    /** A component of a record. {@code fallback} is its default as JSON, or null. */
    private record Key(RecordComponentNode component, Setting setting, String fallback) {
        boolean isRequired() {
            return fallback == null && !setting.isOptional();
        }
    }

    Settings(ClassPath path) {
        this.path = path;
    }

    static boolean isRecord(ClassNode type) {
        return type != null && "java/lang/Record".equals(type.superName);
    }

    Setting ofRecord(ClassNode type) {
        if (!enclosingRecords.add(type.name)) {
            throw new Refusal("the configuration " + OwnClasses.javaName(type.name) + " contains itself");
        }
        List<Key> keys = new ArrayList<>();
        if (type.recordComponents != null) {
            type.recordComponents.forEach(component -> keys.add(key(type, component)));
        }
        enclosingRecords.remove(type.name);

        String converter = defineConverter(type, keys);
        String schema = "{\"type\":\"object\",\"properties\":{"
                + keys.stream().map(Settings::schema).collect(Collectors.joining(",")) + "},\"required\":["
                + keys.stream().filter(Key::isRequired).map(key -> JsonText.quote(key.component().name))
                        .collect(Collectors.joining(","))
                + "],\"additionalProperties\":false}";
        return new Setting(type.name, schema, code -> {
            code.visitTypeInsn(Opcodes.NEW, converter);
            code.visitInsn(Opcodes.DUP);
            code.visitMethodInsn(Opcodes.INVOKESPECIAL, converter, "<init>", "()V", false);
        }, json -> check(keys, json));
    }

    private Key key(ClassNode owner, RecordComponentNode component) {
        String name = OwnClasses.javaName(owner.name) + "." + component.name;
        Setting setting = of(Objects.requireNonNullElse(component.signature, component.descriptor), name);
        String fallback = Annotations.text(component.invisibleAnnotations, "Default", "value");
        if (fallback == null) {
            return new Key(component, setting, null);
        }
        try {
            Json json = Json.parse(setting.isText() ? JsonText.quote(fallback) : fallback);
            setting.check().accept(json);
            return new Key(component, setting, json.toString());
        } catch (IllegalArgumentException error) {
            throw new Refusal("the default of " + name + " is invalid: " + error.getMessage());
        }
    }

    private static void check(List<Key> keys, Json object) {
        Set<String> unknown = new HashSet<>(object.asMap().keySet());
        for (Key key : keys) {
            if (unknown.remove(key.component().name) || key.isRequired()) {
                key.setting().check().accept(object.get(key.component().name));
            }
        }
        if (!unknown.isEmpty()) {
            throw new IllegalArgumentException("unknown keys " + unknown);
        }
    }

    private static String schema(Key key) {
        String description = Annotations.text(key.component().invisibleAnnotations, "Description", "value");
        String schema = key.setting().schema();
        List<String> members = new ArrayList<>(List.of(schema.substring(1, schema.length() - 1)));
        members.removeIf(String::isEmpty);
        if (description != null) {
            members.add("\"description\":" + JsonText.quote(description));
        }
        if (key.fallback() != null) {
            members.add("\"default\":" + key.fallback());
        }
        return JsonText.quote(key.component().name) + ":{" + String.join(",", members) + "}";
    }

    /** Returns the setting for a descriptor or generic signature. */
    private Setting of(String signature, String keyName) {
        int open = signature.indexOf('<');
        if (open >= 0) {
            String arguments = signature.substring(open + 1, signature.lastIndexOf('>'));
            return container(signature.substring(1, open), arguments, keyName);
        }
        String type = signature.startsWith("L") ? Type.getType(signature).getInternalName() : WRAPPERS.get(signature);
        return switch (Objects.requireNonNullElse(type, "")) {
            case "java/lang/Boolean" -> scalar(type, "boolean", "toBoolean", Json::asBoolean);
            case "java/lang/Integer" -> scalar(type, "integer", "toInt", Json::asInt);
            case "java/lang/Long" -> scalar(type, "integer", "toLong", Json::asLong);
            case "java/lang/Double" -> scalar(type, "number", "toDouble", Json::asDouble);
            case "java/math/BigDecimal" -> scalar(type, "number", "toDecimal", Json::asDecimal);
            case "java/lang/String" -> scalar(type, "string", "toText", Json::asString);
            case "java/util/regex/Pattern" -> scalar(type, "string", "toPattern", Json::asString);
            case "weir/Json" -> new Setting(type, "{}", code -> call(code, "toJson", ""), Json::type);
            default -> declared(type == null ? null : path.declarations(type), keyName);
        };
    }

    private Setting container(String type, String arguments, String keyName) {
        String stringKey = "Ljava/lang/String;";
        boolean isMap = type.equals("java/util/Map") && arguments.startsWith(stringKey);
        if (!isMap && !List.of("java/util/List", "java/util/Set", "java/util/Optional").contains(type)) {
            throw unsupported(keyName);
        }
        Setting inner = of(isMap ? arguments.substring(stringKey.length()) : arguments, keyName);
        Consumer<MethodVisitor> converter = inner.pushConverter()
                .andThen(code -> call(code, "to" + type.substring("java/util/".length()), "L" + CONVERTER + ";"));
        if (isMap) {
            return new Setting(type, "{\"type\":\"object\",\"additionalProperties\":" + inner.schema() + "}", converter,
                    json -> json.asMap().values().forEach(inner.check()));
        }
        if (type.equals("java/util/Optional")) {
            return new Setting(type, inner.schema(), converter, inner.check());
        }
        return new Setting(type, "{\"type\":\"array\",\"items\":" + inner.schema() + "}", converter,
                json -> json.asList().forEach(inner.check()));
    }

    private Setting declared(ClassNode type, String keyName) {
        if (isRecord(type)) {
            return ofRecord(type);
        }
        if (type == null || (type.access & Opcodes.ACC_ENUM) == 0) {
            throw unsupported(keyName);
        }
        List<String> names = type.fields.stream().filter(field -> (field.access & Opcodes.ACC_ENUM) != 0)
                .map(field -> field.name).toList();
        String list = names.stream().map(JsonText::quote).collect(Collectors.joining(","));
        return new Setting(type.name, "{\"type\":\"string\",\"enum\":[" + list + "]}", code -> {
            code.visitMethodInsn(Opcodes.INVOKESTATIC, type.name, "values", "()[L" + type.name + ";", false);
            call(code, "toEnum", "[Ljava/lang/Enum;");
        }, json -> {
            if (!names.contains(json.asString())) {
                throw new IllegalArgumentException("expected one of " + list);
            }
        });
    }

    private static Setting scalar(String type, String jsonType, String converter, Consumer<Json> check) {
        return new Setting(type, "{\"type\":\"" + jsonType + "\"}", code -> call(code, converter, ""), check);
    }

    private static void call(MethodVisitor code, String converter, String parameters) {
        code.visitMethodInsn(Opcodes.INVOKESTATIC, CONVERTERS, converter, "(" + parameters + ")L" + CONVERTER + ";",
                false);
    }

    private static Refusal unsupported(String keyName) {
        return new Refusal("a configuration cannot have the type of " + keyName + "; use boolean, int, long, double, "
                + "BigDecimal, String, Pattern, Json, an enum, a record, List, Set, Optional, or Map with String keys");
    }

    /** Generates a converter that calls the record's canonical constructor, and returns its name. */
    private String defineConverter(ClassNode type, List<Key> keys) {
        String name = CONVERTER + generatedClasses++;
        ClassWriter writer = new ClassWriter(ClassWriter.COMPUTE_MAXS);
        writer.visit(Opcodes.V17, Opcodes.ACC_FINAL, name, null, "java/lang/Object", new String[] {CONVERTER});
        MethodVisitor constructor = writer.visitMethod(0, "<init>", "()V", null, null);
        constructor.visitVarInsn(Opcodes.ALOAD, 0);
        constructor.visitMethodInsn(Opcodes.INVOKESPECIAL, "java/lang/Object", "<init>", "()V", false);
        constructor.visitInsn(Opcodes.RETURN);
        constructor.visitMaxs(0, 0);

        MethodVisitor code = writer.visitMethod(Opcodes.ACC_PUBLIC, "convert", CONVERT, null, null);
        code.visitTypeInsn(Opcodes.NEW, type.name);
        code.visitInsn(Opcodes.DUP);
        keys.forEach(key -> pushValue(code, key));
        String parameters = keys.stream().map(key -> key.component().descriptor).collect(Collectors.joining());
        code.visitMethodInsn(Opcodes.INVOKESPECIAL, type.name, "<init>", "(" + parameters + ")V", false);
        code.visitInsn(Opcodes.ARETURN);
        code.visitMaxs(0, 0);
        path.define(name, writer.toByteArray());
        return name;
    }

    private static void pushValue(MethodVisitor code, Key key) {
        code.visitVarInsn(Opcodes.ALOAD, 1);
        code.visitLdcInsn(key.component().name);
        if (key.fallback() == null) {
            code.visitInsn(Opcodes.ACONST_NULL);
        } else {
            code.visitLdcInsn(key.fallback());
        }
        key.setting().pushConverter().accept(code);
        code.visitMethodInsn(Opcodes.INVOKESTATIC, CONVERTERS, "member",
                "(Lweir/Json;Ljava/lang/String;Ljava/lang/String;L" + CONVERTER + ";)Ljava/lang/Object;", false);
        code.visitTypeInsn(Opcodes.CHECKCAST, key.setting().type());
        String descriptor = key.component().descriptor;
        if (WRAPPERS.containsKey(descriptor)) {
            String unwrap = Type.getType(descriptor).getClassName() + "Value";
            code.visitMethodInsn(Opcodes.INVOKEVIRTUAL, key.setting().type(), unwrap, "()" + descriptor, false);
        }
    }
}
