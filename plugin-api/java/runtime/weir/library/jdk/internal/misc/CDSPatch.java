package weir.library.jdk.internal.misc;

import weir.library.StandIn;

/** There is no archive of class data. */
@StandIn
final class CDSPatch {
    public static void initializeFromArchive(Class<?> type) {
    }

    /** With zero, {@code Set.of} would read the clock to choose its order. */
    public static long getRandomSeedForDumping() {
        return 1;
    }
}
