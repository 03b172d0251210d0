//! A Java filter that is one module of a larger Maven project.

mod full {
    use std::fs;

    use serde_json::json;
    use weir_tests::projects::{Project, succeeded};

    const PARENT: &str =
        "<groupId>weir.tests.modules</groupId><artifactId>top</artifactId><version>1</version>";
    const FILTER: &str = "package my;
        public class Large implements org.apache.rocketmq.common.filter.MessageFilter {
            public boolean match(org.apache.rocketmq.common.message.MessageExt message,
                    org.apache.rocketmq.common.filter.FilterContext context) {
                return shop.Rules.amount(message.getUserProperty(\"amount\")) > shop.Limits.LARGE;
            }
        }";
    const ROCKETMQ: &str =
        "<dependency><groupId>org.apache.rocketmq</groupId><artifactId>rocketmq-common</artifactId>
        <version>5.5.1</version><scope>provided</scope></dependency>";
    const UNPACK: &str = "<build><plugins><plugin><artifactId>maven-dependency-plugin</artifactId>
        <executions><execution><phase>generate-sources</phase><goals><goal>unpack</goal></goals><configuration>
        <artifactItems><artifactItem><groupId>org.apache.commons</groupId><artifactId>commons-lang3</artifactId>
        <version>3.22.0</version></artifactItem></artifactItems><includes>**/BitField.class</includes>
        <outputDirectory>${project.build.outputDirectory}</outputDirectory>
        </configuration></execution></executions></plugin></plugins></build>";
    const SHADE: &str = "<build><plugins><plugin><artifactId>maven-shade-plugin</artifactId><version>3.6.2</version>
        <executions><execution><goals><goal>shade</goal></goals><configuration><relocations><relocation>
        <pattern>shop</pattern><shadedPattern>shaded</shadedPattern></relocation></relocations></configuration>
        </execution></executions></plugin></plugins></build>";
    const UNPACKED: &str = "../rules/target/classes/org/apache/commons/lang3/BitField.class";
    const LIMITS: &str = "../libraries/limits/src/main/java/Limits.java";

    fn write(project: &Project, file: &str, text: &str) {
        let path = project.path(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn write_pom(project: &Project, file: &str, content: &str) {
        write(project, file, &format!("<project><modelVersion>4.0.0</modelVersion>{content}</project>"));
    }

    fn write_module(project: &Project, dir: &str, name: &str, content: &str) {
        let up = if dir.contains("libraries/") { "../.." } else { ".." };
        let parent = format!("<parent>{PARENT}<relativePath>{up}</relativePath></parent>");
        write_pom(
            project,
            &format!("{dir}/pom.xml"),
            &format!("{parent}<artifactId>{name}</artifactId>{content}"),
        );
    }

    fn write_top(project: &Project, modules: &str) {
        let java = "<maven.compiler.release>25</maven.compiler.release>";
        let content = format!("{PARENT}<packaging>pom</packaging><properties>{java}</properties>{modules}");
        write_pom(project, "../pom.xml", &content);
    }

    fn write_limit(project: &Project, limit: u32) {
        let source =
            format!("package shop; public class Limits {{ public static final int LARGE = {limit}; }}");
        write(project, LIMITS, &source);
    }

    fn sibling(name: &str, more: &str) -> String {
        format!(
            "<dependency><groupId>weir.tests.modules</groupId><artifactId>{name}</artifactId><version>1</version>\
             {more}</dependency>"
        )
    }

    /// The filter is listed in a profile. It needs `rules`, which needs `limits`. Nothing needs `broken`.
    fn create() -> Project {
        let project = Project::new("large", "java", "filter");
        fs::remove_dir_all(project.path("src")).unwrap();
        write_top(
            &project,
            "<modules><module>libraries</module><module>broken/pom.xml</module></modules>
             <profiles><profile><id>filters</id><modules><module>large</module></modules></profile></profiles>",
        );
        let nested =
            "<packaging>pom</packaging><modules><module>limits</module><module>../rules</module></modules>";
        write_module(&project, "../libraries", "libraries", nested);
        write_module(&project, "../libraries/limits", "limits", "");
        write_limit(&project, 100);
        write_module(
            &project,
            "../rules",
            "rules",
            &format!("<dependencies>{}</dependencies>{UNPACK}", sibling("limits", "")),
        );
        let rules = "package shop; public class Rules { public static int amount(String s) { return Integer.parseInt(s); } }";
        write(&project, "../rules/src/main/java/Rules.java", rules);
        write_module(&project, "../broken", "broken", "");
        write(&project, "../broken/src/main/java/Broken.java", ")");
        let needs =
            [sibling("rules", ""), sibling("rules", "<type>test-jar</type><scope>test</scope>")].concat();
        write_module(&project, ".", "large", &format!("<dependencies>{needs}{ROCKETMQ}</dependencies>"));
        write(&project, "src/main/java/my/Large.java", FILTER);
        write(&project, "messages.jsonl", r#"{"properties": {"amount": "50"}}"#);
        project
    }

    /// Returns the verdict on the amount 50, and the progress of the build.
    fn build(project: &Project) -> (String, String) {
        let built = project.weir(&["build", "--strict"]);
        succeeded(&built);
        let verdict = project.try_artifact("wasm", &json!({}))[0]["verdict"].as_str().unwrap().to_owned();
        (verdict, String::from_utf8(built.stderr).unwrap())
    }

    #[test]
    fn module_is_built_with_the_current_source_of_its_siblings() {
        let project = create();
        let (verdict, progress) = build(&project);
        assert_eq!(verdict, "reject");
        assert!(!progress.contains("Replacing") && !progress.contains("Using"), "{progress}");

        // Maven alone would keep the constant that javac has copied into the filter.
        let maven = |phase| {
            let arguments = ["-q", "-B", "-f", "../pom.xml", "-pl", "libraries/limits", phase];
            succeeded(&project.command("mvn").args(arguments).output().unwrap());
        };
        maven("package");
        write_limit(&project, 10);
        maven("compile");
        assert_eq!(build(&project).0, "accept");
        assert!(project.path(UNPACKED).is_file(), "the class was cleaned and not unpacked again");

        fs::remove_file(project.path(LIMITS)).unwrap();
        let failed = project.weir(&["build"]);
        assert!(
            !failed.status.success() && String::from_utf8_lossy(&failed.stderr).contains("Limits"),
            "{failed:?}"
        );
    }

    #[test]
    fn module_is_built_with_the_current_code_of_a_shaded_sibling() {
        let project = create();
        write_top(
            &project,
            "<modules><module>libraries</module><module>shaded</module><module>large</module></modules>",
        );
        let shaded = format!("<dependencies>{}</dependencies>{SHADE}", sibling("rules", ""));
        write_module(&project, "../shaded", "shaded", &shaded);
        write_module(
            &project,
            ".",
            "large",
            &format!("<dependencies>{}{ROCKETMQ}</dependencies>", sibling("shaded", "")),
        );
        write(&project, "src/main/java/my/Large.java", &FILTER.replace("shop.", "shaded."));
        assert_eq!(build(&project).0, "reject");
        write_limit(&project, 10);
        assert_eq!(build(&project).0, "accept");
    }

    #[test]
    fn module_is_built_alone_if_maven_cannot_load_the_enclosing_project() {
        let project = Project::new("alone", "java", "filter");
        write_top(&project, "<modules><module>alone</module><module>absent</module></modules>");
        let built = project.weir(&["build", "--strict"]);
        succeeded(&built);
        let progress = String::from_utf8_lossy(&built.stderr);
        assert!(progress.contains("which Maven cannot load") && progress.contains("absent"), "{progress}");
    }
}
