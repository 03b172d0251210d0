/** Declares a function that somebody else would have to supply. */
public class Native {
    static native void run();
}
