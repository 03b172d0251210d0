package weir.library.jdk.internal.access;

import weir.library.StandIn;

/** The ways in which the JDK's packages reach each other's private parts. */
@StandIn
final class SharedSecretsPatch {
    public static JavaLangAccessPatch getJavaLangAccess() {
        return new JavaLangAccessPatch();
    }

    public static JavaUtilCollectionAccessPatch getJavaUtilCollectionAccess() {
        return new JavaUtilCollectionAccessPatch();
    }

    public static void setJavaNetUriAccess(JavaNetUriAccessPatch access) {
    }
}
