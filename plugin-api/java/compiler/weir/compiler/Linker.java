package weir.compiler;

import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.TreeSet;
import org.teavm.backend.wasm.model.WasmFunction;
import org.teavm.backend.wasm.model.WasmGlobal;
import org.teavm.backend.wasm.model.WasmLocal;
import org.teavm.backend.wasm.model.WasmMemorySegment;
import org.teavm.backend.wasm.model.WasmModule;
import org.teavm.backend.wasm.model.WasmType;
import org.teavm.backend.wasm.model.instruction.WasmExternConversionType;
import org.teavm.backend.wasm.model.instruction.WasmFloatType;
import org.teavm.backend.wasm.model.instruction.WasmFloatUnaryOperation;
import org.teavm.backend.wasm.model.instruction.WasmInstructionBuilder;
import org.teavm.backend.wasm.render.WasmBinaryRenderer;
import org.teavm.backend.wasm.render.WasmBinaryStatsCollector;
import org.teavm.backend.wasm.render.WasmBinaryVersion;
import org.teavm.backend.wasm.render.WasmBinaryWriter;

/** Turns TeaVM's module for browsers into one that imports only weir's interfaces and WASI preview 1. */
final class Linker {
    private static final int PAGE_BYTES = 1 << 16;

    private final WasmModule module;
    private final int constantsAddress;
    private final Set<String> unknownImports = new TreeSet<>();

    /** Defines the functions that the module imports from JavaScript and from "linker". */
    Linker(WasmModule module) {
        this.module = module;
        this.constantsAddress = module.getMinMemorySize() * PAGE_BYTES;
        for (WasmFunction function : module.functions) {
            if (function.getExportName() != null && function.getExportName().startsWith("teavm")) {
                function.setExportName(null);
            }
            if (function.getImportName() != null && !function.getImportModule().matches("weir:.*|wasi_.*")) {
                define(function);
            }
        }
    }

    /** Returns the names of the imports that have no definition. The module is unusable unless there are none. */
    Set<String> unknownImports() {
        return unknownImports;
    }

    /** Returns the module's bytes, with the tables for {@code weir.runtime.Constants}. */
    byte[] render(List<List<String>> tables) {
        addConstants(tables);
        module.memoryImportName = null;
        module.memoryExportName = "memory";
        for (WasmGlobal global : module.globals) {
            // The imported ones locate the heap of direct buffers, which is not used.
            if (global.getImportName() != null) {
                global.getInitialValue().builder().i32Const(0);
            }
            global.setImportName(null);
            global.setExportName(null);
        }
        module.tags.forEach(tag -> tag.setExportName(null));
        // A start function would run before the component's imports are connected.
        new Startup(module).split().setExportName("_initialize");
        module.setStartFunction(null);
        WasmBinaryWriter output = new WasmBinaryWriter();
        new WasmBinaryRenderer(output, WasmBinaryVersion.V_0x1, true, null, null, null, null,
                WasmBinaryStatsCollector.EMPTY).render(module, List::of);
        return output.getData();
    }

    private void define(WasmFunction function) {
        String name = function.getImportName();
        List<? extends WasmType> parameters = function.getType().getParameterTypes();
        for (int i = function.getLocalVariables().size(); i < parameters.size(); i++) {
            function.add(new WasmLocal(parameters.get(i)));
        }
        WasmInstructionBuilder code = function.getBody().builder();
        if (!parameters.isEmpty()) {
            code.getLocal(function.getLocalVariables().get(0));
        }
        switch (name) {
            case "constants" -> code.i32Const(constantsAddress);
            case "grow" -> code.memoryGrow();
            case "notifyHeapResized" -> { }
            case "floor", "ceil", "sqrt", "nearest", "trunc", "abs" ->
                code.floatUnary(WasmFloatType.FLOAT64, WasmFloatUnaryOperation.valueOf(name.toUpperCase(Locale.ROOT)));
            // TeaVM's model lists this among the unary operations.
            case "copysign" -> code.getLocal(function.getLocalVariables().get(1))
                    .floatUnary(WasmFloatType.FLOAT64, WasmFloatUnaryOperation.COPYSIGN);
            // WebAssembly has no weak references, so these are strong.
            case "createWeakRef", "createStringWeakRef" -> code.externConvert(WasmExternConversionType.ANY_TO_EXTERN);
            case "deref", "stringDeref" -> code.externConvert(WasmExternConversionType.EXTERN_TO_ANY)
                    .cast((WasmType.Reference) function.getType().getReturnTypes().get(0));
            default -> unknownImports.add(name);
        }
        function.setImportName(null);
        function.setImportModule(null);
    }

    private void addConstants(List<List<String>> tables) {
        int indexBytes = tables.stream().mapToInt(table -> Integer.BYTES * (2 + 2 * table.size())).sum();
        int textBytes = tables.stream().flatMap(List::stream).mapToInt(text -> utf8(text).length).sum();
        ByteBuffer data = ByteBuffer.allocate(indexBytes + textBytes).order(ByteOrder.LITTLE_ENDIAN);
        data.position(Integer.BYTES * tables.size());
        int textOffset = indexBytes;
        for (int i = 0; i < tables.size(); i++) {
            data.putInt(Integer.BYTES * i, constantsAddress + data.position()).putInt(tables.get(i).size());
            for (String text : tables.get(i)) {
                byte[] bytes = utf8(text);
                data.putInt(constantsAddress + textOffset).putInt(bytes.length).put(textOffset, bytes);
                textOffset += bytes.length;
            }
        }
        WasmMemorySegment segment = new WasmMemorySegment();
        segment.setOffset(constantsAddress);
        segment.setData(data.array());
        module.getSegments().add(segment);
        module.setMinMemorySize((constantsAddress + data.capacity() + PAGE_BYTES - 1) / PAGE_BYTES);
    }

    private static byte[] utf8(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }
}
