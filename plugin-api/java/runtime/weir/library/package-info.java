/**
 * Patches for the class library, and the code that they share.
 *
 * <p>The compiler merges the class {@code weir.library.java.lang.StringPatch} into {@code java.lang.String}, and so on
 * for any other name. A patch is written as if it were the class itself:
 *
 * <ul>
 *   <li>A method with a body replaces the method with the same signature, or is added. So does a public constructor.
 *   <li>Its interfaces are added too.
 *   <li>Native methods, other constructors and fields only declare what the class already has, private or not.
 *   <li>A native method {@code xOriginal} is the method {@code x} as it was before the patch.
 *   <li>{@link weir.library.Added} marks a new field, and {@link weir.library.StandIn} a patch that is the whole class.
 * </ul>
 */
package weir.library;
