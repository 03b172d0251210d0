package weir.library.java.net;

import weir.library.StandIn;

/** Only the name, for which Gson has an adapter. A component has no network, so each method is a build error. */
@StandIn
final class InetAddressPatch {
    private InetAddressPatch() {
    }
}
