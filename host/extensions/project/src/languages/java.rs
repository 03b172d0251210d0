//! Java: Maven compiles the project, and weir's [compiler](crate::java) turns its classes into a module.

use std::path::PathBuf;

use crate::componentize::{DeniedClock, componentize};
use crate::java::{self, Compiler};
use crate::{Build, Error, Language, files};

pub(crate) const LANGUAGE: Language = Language {
    name: "java",
    source: "src/main/java/my/My{{Kind}}.java",
    test: "mvn -q test",
    requires: "a JDK 17 or later, and Maven",
    ignore: &["/target/"],
    component,
    native: None,
};

/// Leaves out the broker's own classes, which work only inside it. Where weir has no stand-in, using one is a build error.
const WITHOUT_THE_BROKER: &str = "-DexcludeArtifactIds=pulsar-broker,pulsar-broker-common,managed-ledger";

fn component(build: &Build<'_>) -> Result<PathBuf, Error> {
    let wrapper = build.dir.join("mvnw");
    let maven = if wrapper.is_file() { wrapper } else { "mvn".into() };
    if !maven.is_absolute() && java::find_in_path("mvn").is_none() {
        return Err(Error::missing_tool(
            "Maven",
            "install it as `mvn`, on Debian or Ubuntu with `apt-get install maven`",
        ));
    }
    // The jars outlive a version of weir, so they are not in a directory of `Build::tool`.
    let directory = build.tools.join("java");
    let compiler = Compiler::open(&directory)
        .or_else(|_missing| Compiler::install(&directory, &java::repository(), build.progress))?;

    build.step("Compiling with Maven");
    let (dependencies, module) = (build.scratch.join("classpath"), build.scratch.join("module.wasm"));
    let class_path = |arguments: &[&str]| {
        // Maven writes no file if there are no dependencies.
        files::write(&dependencies, b"")?;
        let mut command = build.command(&maven);
        command.args(["-q", "-B"]).args(arguments).arg("dependency:build-classpath");
        build.run(command.arg(format!("-Dmdep.outputFile={}", dependencies.display())))?;
        files::read(&dependencies)
    };
    let runtime = class_path(&["compile", "-DincludeScope=runtime"])?;
    let pom = files::read(&build.dir.join("pom.xml"))?;
    // No scope of Maven's has both kinds of dependencies, and another run takes seconds.
    if ["provided", "<parent", "import"].iter().any(|word| files::searchable(&pom).contains(word)) {
        let provided = class_path(&["-DincludeScope=provided", WITHOUT_THE_BROKER])?;
        files::write(&dependencies, &[runtime, provided].join(&b':'))?;
    }

    build.step("Compiling to WebAssembly");
    let mut command = compiler.command(&build.scratch, &[]);
    command.args(["project", build.manifest.kind.name()]).arg(build.dir.join("target/classes"));
    build.run(command.arg(&dependencies).arg(&module).args(&build.manifest.class))?;
    componentize(build, &module, DeniedClock::Trap)
}
