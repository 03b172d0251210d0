package weir.library.java.time.zone;

/** Declares the constructor. */
final class TzdbZoneRulesProviderPatch {
}
