package weir.library;

import org.teavm.interop.Import;

/** WebAssembly instructions that TeaVM does not generate. The linker defines these functions. */
public final class Instructions {
    private Instructions() {
    }

    /** {@code f64.sqrt}. */
    @Import(module = "linker", name = "sqrt")
    public static native double sqrt(double x);

    /** {@code f64.floor}. */
    @Import(module = "linker", name = "floor")
    public static native double floor(double x);

    /** {@code f64.ceil}. */
    @Import(module = "linker", name = "ceil")
    public static native double ceil(double x);

    /** {@code f64.nearest}. */
    @Import(module = "linker", name = "nearest")
    public static native double nearest(double x);
}
