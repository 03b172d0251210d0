import java.util.Set;
import javax.annotation.processing.AbstractProcessor;
import javax.annotation.processing.RoundEnvironment;
import javax.annotation.processing.SupportedAnnotationTypes;
import javax.lang.model.element.TypeElement;

/** An annotation processor, which would end the compiler with another status if javac loaded it. */
@SupportedAnnotationTypes("*")
public class Processor extends AbstractProcessor {
    static {
        System.exit(3);
    }

    @Override
    public boolean process(Set<? extends TypeElement> annotations, RoundEnvironment round) {
        return false;
    }
}
