package weir.library.java.util.concurrent;

import java.util.Random;
import weir.library.StandIn;

/** With one thread, there is one generator. */
@StandIn
final class ThreadLocalRandomPatch extends Random {
    private static final long serialVersionUID = 1;
    private static final ThreadLocalRandomPatch CURRENT = new ThreadLocalRandomPatch();

    public static ThreadLocalRandomPatch current() {
        return CURRENT;
    }

    @Override
    public void setSeed(long seed) {
        // The constructor of Random calls this too.
        if (CURRENT != null) {
            throw new UnsupportedOperationException();
        }
        super.setSeed(seed);
    }
}
