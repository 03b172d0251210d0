package org.teavm.interop;

/** An upload's own copy of the annotation that imports a function. */
public @interface Import {
    String name();
}
