package weir.library.java.util;

import weir.library.StandIn;

/** Only the name, for which Gson has an adapter. The currency data is absent, so each method is a build error. */
@StandIn
final class CurrencyPatch {
    private CurrencyPatch() {
    }
}
