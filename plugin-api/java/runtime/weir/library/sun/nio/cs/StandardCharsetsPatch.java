package weir.library.sun.nio.cs;

import weir.library.StandIn;

/** Has only the lists of aliases, which the compiler takes from the JDK. */
@StandIn
final class StandardCharsetsPatch {
}
