package weir.library.java.lang;

/** There is only the main thread. */
final class ThreadPatch {
    static void setCurrentThread(Thread thread) {
    }
}
