package weir.library.jdk.internal.access;

/** Names the interface. */
interface JavaNetUriAccessPatch {
}
