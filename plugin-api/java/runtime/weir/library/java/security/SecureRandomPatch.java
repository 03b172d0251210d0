package weir.library.java.security;

import java.util.Random;
import weir.library.StandIn;
import weir.runtime.Host;

/** Takes all its bits from the host. */
@StandIn
class SecureRandomPatch extends Random {
    private static final long serialVersionUID = 1;

    @Override
    protected int next(int bits) {
        return (int) (Host.randomBits() >>> Long.SIZE - bits);
    }
}
