//! Java: Maven compiles the project, and weir's [compiler](crate::java) turns its classes into a module.

mod maven;
mod pom;

use std::path::PathBuf;

use self::maven::Maven;
use crate::componentize::{Sleep, componentize};
use crate::java::{self, Compiler};
use crate::{Build, Error, Language};

pub(crate) const LANGUAGE: Language = Language {
    name: "java",
    source: "src/main/java/my/My{{Kind}}.java",
    test: "mvn -q test",
    requires: "a JDK 25 and Maven 3.10, or later versions",
    ignore: &["/target/"],
    component,
    native: None,
};

fn component(build: &Build<'_>) -> Result<PathBuf, Error> {
    let maven = Maven::find(build)?;
    // The jars outlive a version of weir, so they are not in a directory of `Build::tool`.
    let directory = build.tools.join("java");
    let compiler = Compiler::open(&directory)
        .or_else(|_missing| Compiler::install(&directory, &java::repository(), build.progress))?;

    let (dependencies, module) = (build.scratch.join("classpath"), build.scratch.join("module.wasm"));
    let _lock = maven.lock()?;
    maven.compile(&dependencies)?;

    build.step("Compiling to WebAssembly");
    let mut command = compiler.command(&build.scratch, &[]);
    command.args(["project", build.manifest.kind.name()]).arg(build.dir.join("target/classes"));
    let advice = build.output(command.arg(&dependencies).arg(&module).args(&build.manifest.class))?;
    advice.lines().for_each(|line| build.step(line));
    componentize(build, &module, Sleep::Fails)
}
