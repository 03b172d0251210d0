package weir.library.java.io;

import weir.library.StandIn;

/** Lets the initializers of serializable classes run. Nothing is ever serialized. */
@StandIn
final class ObjectStreamFieldPatch {
    ObjectStreamFieldPatch(String name, Class<?> type) {
    }
}
