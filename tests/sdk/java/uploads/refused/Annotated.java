/** TeaVM would load and run the class that this annotation names. */
public class Annotated {
    @org.teavm.dependency.PluggableDependency(Annotated.class)
    void run() {
    }
}
