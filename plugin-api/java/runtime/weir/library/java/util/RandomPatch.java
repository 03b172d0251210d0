package weir.library.java.util;

import weir.runtime.Host;

/** Takes its default seed from the host instead of the clock. */
final class RandomPatch {
    public RandomPatch() {
        this(Host.randomBits());
    }

    private RandomPatch(long seed) {
    }
}
