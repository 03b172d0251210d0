package weir.library.java.lang;

/** Names the class, which is deprecated. */
final class SecurityManagerPatch {
}
