package weir.library.java.lang;

/** Names the class, which later JDKs deprecate. */
final class SecurityManagerPatch {
}
