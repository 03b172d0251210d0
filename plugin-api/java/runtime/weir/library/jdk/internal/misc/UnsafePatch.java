package weir.library.jdk.internal.misc;

import weir.library.StandIn;

/** Has only what needs no access to memory. */
@StandIn
final class UnsafePatch {
    public static UnsafePatch getUnsafe() {
        return new UnsafePatch();
    }

    public void storeFence() {
    }
}
