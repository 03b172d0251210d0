package weir.library.jdk.internal.util.random;

import weir.runtime.Host;

/** Takes default seeds from the host instead of the clock. */
final class RandomSupportPatch {
    public static long initialSeed() {
        return Host.randomBits();
    }
}
