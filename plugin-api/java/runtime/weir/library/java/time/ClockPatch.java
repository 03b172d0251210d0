package weir.library.java.time;

import java.time.Instant;
import weir.runtime.Host;

/** Reads the host's clock. */
final class ClockPatch {
    private static final int WALL_CLOCK = 0;

    static Instant currentInstant() {
        return Instant.EPOCH.plusNanos(Host.nanoseconds(WALL_CLOCK));
    }
}
