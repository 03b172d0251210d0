package weir.compiler.library;

import org.teavm.parsing.resource.ResourceProvider;
import org.teavm.vm.TeaVM;

/** Makes TeaVM's class library and code generator behave like a JVM. */
public final class Library {
    private Library() {
    }

    /** Adds the transformers for the class library and the language. Call it after installing TeaVM's plug-ins. */
    public static void install(TeaVM vm) {
        vm.add(new Patcher());
    }

    /** Returns the provider from which TeaVM must read classes. */
    public static ResourceProvider resources(ResourceProvider classPath) {
        return classPath;
    }
}
