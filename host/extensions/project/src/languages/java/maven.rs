//! Maven, which compiles a project alone, or as a module together with the modules that it depends on.

use std::cmp::Reverse;
use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, io};

use super::pom::Pom;
use crate::project::refresh_sdk;
use crate::{Build, Error, Manifest, files, java};

/// Leaves out the broker's own classes, which work only inside it. Where weir has no stand-in, using one is a build error.
const WITHOUT_THE_BROKER: &str = "-DexcludeArtifactIds=pulsar-broker,pulsar-broker-common,managed-ledger";

/// Compiles no tests. Without this phase, Maven would look for a sibling's `test-jar` in the repository.
const MODULE_PHASE: [&str; 2] = ["test-compile", "-Dmaven.test.skip=true"];

/// Relocated classes exist only in a jar, and no `test-jar` can be packaged without compiling its tests. Unless the jars
/// are created again, the old one is shaded again. A project can pin maven-jar-plugin 2, which reads only the first name
/// of that option.
const SHADED_PHASE: [&str; 4] =
    ["package", "-DskipTests", "-Djar.forceCreation", "-Dmaven.jar.forceCreation"];

/// How Maven is run for one project.
pub(super) struct Maven<'a> {
    build: &'a Build<'a>,
    program: PathBuf,
    /// Set if the project is built as a module.
    reactor: Option<Reactor>,
    /// The modules of all POMs around the project.
    neighbours: Vec<Pom>,
}

/// The part of an enclosing Maven project that a module needs.
struct Reactor {
    root: Pom,
    /// The arguments that select the part.
    selection: Vec<OsString>,
    /// The canonical directories of its modules.
    modules: Vec<PathBuf>,
    has_shaded_sibling: bool,
}

impl<'a> Maven<'a> {
    /// Chooses the largest enclosing project in which Maven finds this one.
    pub(super) fn find(build: &'a Build<'a>) -> Result<Self, Error> {
        let mut projects = Vec::from_iter(Pom::around(build.dir).into_iter().map(Pom::with_modules));
        projects.retain(|poms| poms.len() > 1);
        projects.sort_by_key(|poms| Reverse(poms.len()));
        let neighbours = projects.concat();
        for poms in &projects {
            let Some(own) = poms[1..].iter().find(|pom| pom.dir == build.dir) else { continue };
            let program = program(build, &[build.dir, &poms[0].dir])?;
            if let Some(reactor) = Reactor::select(build, &program, poms, own) {
                return Ok(Self { build, program, reactor: Some(reactor), neighbours });
            }
        }
        Ok(Self { build, program: program(build, &[build.dir])?, reactor: None, neighbours })
    }

    /// Excludes the builds of other modules, which write the same classes, until the returned file is dropped.
    pub(super) fn lock(&self) -> Result<Option<File>, Error> {
        let lock = |reactor: &Reactor| {
            files::lock_existing(&reactor.root.path, || self.build.step("Waiting for another build"))
        };
        self.reactor.as_ref().map(lock).transpose()
    }

    /// Compiles the project, and writes the class path of its dependencies to `output`.
    pub(super) fn compile(&self, output: &Path) -> Result<(), Error> {
        let build = self.build;
        let (phase, phase_again) = if let Some(reactor) = &self.reactor {
            build.step(&format!("Compiling with Maven, as a module of {}", reactor.root.path.display()));
            reactor.prepare(build)?;
            // A sibling resolves to its classes only in a run that compiles it.
            let phase = if reactor.has_shaded_sibling { &SHADED_PHASE[..] } else { &MODULE_PHASE[..] };
            (phase, phase)
        } else {
            build.step("Compiling with Maven");
            (&["compile"][..], &[][..])
        };
        let mut class_path = self.class_path(output, phase, &["-DincludeScope=runtime"])?;
        // No scope of Maven's has both kinds of dependencies, and another run takes seconds.
        if self.reactor.is_some() || may_have_provided_dependencies(build.dir)? {
            class_path.push(b':');
            class_path.extend(self.class_path(
                output,
                phase_again,
                &["-DincludeScope=provided", WITHOUT_THE_BROKER],
            )?);
        }
        self.note_installed_modules(&String::from_utf8_lossy(&class_path));
        files::write(output, &class_path)
    }

    fn class_path(&self, file: &Path, phase: &[&str], scope: &[&str]) -> Result<Vec<u8>, Error> {
        // Maven may write no file if there are no dependencies.
        files::write(file, b"")?;
        let mut command = match &self.reactor {
            Some(reactor) => reactor.command(self.build, &self.program),
            None => command(self.build, &self.program),
        };
        // Each module overwrites the file. The project's comes last, because it depends on all others.
        command.args(["-q", "-B"]).args(phase).args(scope).arg("dependency:build-classpath");
        self.build.run(command.arg(format!("-Dmdep.outputFile={}", file.display())))?;
        files::read(file)
    }

    /// Names the modules whose source is nearby, but whose jar Maven has taken from its repository.
    fn note_installed_modules(&self, class_path: &str) {
        for entry in class_path.split(':') {
            let is_its_jar = |pom: &&Pom| {
                let (Some(group), Some(artifact)) = (pom.group(), pom.artifact()) else {
                    return false;
                };
                let version = pom.version().map_or(String::new(), |version| version + "/");
                entry.contains(&format!("/{}/{artifact}/{version}", group.replace('.', "/")))
                    && !Path::new(entry).starts_with(&pom.dir)
            };
            if let Some(pom) = self.neighbours.iter().find(is_its_jar) {
                self.build.step(&format!(
                    "Using {entry}, not the source in {}; to build from that, list both modules in one POM, and \
                     activate any profile that they need in .mvn/maven.config",
                    pom.dir.display()
                ));
            }
        }
    }
}

impl Reactor {
    /// Asks Maven which of `poms` the module `own` needs. The first is the root. Reports why if Maven refuses.
    fn select(build: &Build<'_>, program: &Path, poms: &[Pom], own: &Pom) -> Option<Self> {
        let root = poms[0].clone();
        // The dot keeps a leading `-` or `!` from excluding the module.
        let relative = Path::new(".").join(own.path.strip_prefix(&root.dir).unwrap_or(&own.path));
        let selection =
            vec!["-f".into(), root.path.clone().into(), "-pl".into(), relative.into(), "-am".into()];
        let mut reactor = Self { root, selection, modules: Vec::new(), has_shaded_sibling: false };
        let mut plan = reactor.plan(build, program);
        if plan.is_err() && !own.profiles.is_empty() {
            reactor.selection.extend(["-P".into(), own.profiles.join(",").into()]);
            plan = reactor.plan(build, program);
        }
        match plan {
            Ok(log) => {
                // The log has a heading `< GROUP:ARTIFACT >` for each module. A quiet Maven prints none.
                let is_needed = |pom: &&Pom| match pom.artifact() {
                    Some(artifact) if log.contains(" >-") => log.contains(&format!(":{artifact} >-")),
                    _ => true,
                };
                reactor.modules = poms.iter().filter(is_needed).map(|pom| pom.dir.clone()).collect();
                reactor.has_shaded_sibling =
                    poms.iter().filter(is_needed).any(|pom| pom.shades && pom.dir != own.dir);
                Some(reactor)
            }
            Err(reason) => {
                let root = reactor.root.path.display();
                build.step(&format!(
                    "Building without the modules of {root}, which Maven cannot load: {reason}"
                ));
                None
            }
        }
    }

    /// Returns the log of a phase that does nothing, or its first errors.
    fn plan(&self, build: &Build<'_>, program: &Path) -> Result<String, String> {
        const SHOWN_ERRORS: usize = 2;
        let output = self.command(build, program).args(["-B", "pre-clean"]).output();
        let output = output.map_err(|error| format!("{}: {error}", program.display()))?;
        let log = String::from_utf8_lossy(&output.stdout);
        if output.status.success() {
            return Ok(log.into_owned());
        }
        let errors = log.lines().filter(|line| line.contains("[ERROR]") || line.contains("[FATAL]"));
        let errors = Vec::from_iter(errors.take(SHOWN_ERRORS));
        if errors.is_empty() {
            return Err(format!("{} ended with {}", program.display(), output.status));
        }
        Err(errors.join(" "))
    }

    fn command(&self, build: &Build<'_>, program: &Path) -> Command {
        let mut command = command(build, program);
        command.current_dir(&self.root.dir).args(&self.selection);
        command
    }

    /// Makes Maven compile the modules again. It would keep the classes of a module whose last source was deleted, and
    /// the constants that javac has copied from a sibling that was compiled separately.
    fn prepare(&self, build: &Build<'_>) -> Result<(), Error> {
        for dir in &self.modules {
            let classes = dir.join("target/classes");
            if classes.is_dir() {
                remove_class_files(&classes).map_err(Error::io("clean", &classes))?;
                files::remove(&classes.join("META-INF/services"))?;
                // With these markers, the dependency plugin would not unpack its classes again.
                files::remove(&dir.join("target/dependency-maven-plugin-markers"))?;
            }
            // A sibling that is an extension too has no SDK in a fresh clone.
            if let Ok(manifest) = Manifest::read(dir)
                && manifest.language.name == super::LANGUAGE.name
            {
                refresh_sdk(dir, &manifest, build.progress)?;
            }
        }
        Ok(())
    }
}

/// Returns the command for Maven. Its JVM would spend half of a short run in the optimising compiler. The user's options
/// come later, and so take precedence.
fn command(build: &Build<'_>, program: &Path) -> Command {
    let mut options = OsString::from("-XX:TieredStopAtLevel=1 ");
    options.push(env::var_os("MAVEN_OPTS").unwrap_or_default());
    let mut command = build.command(program);
    command.env("MAVEN_OPTS", options);
    command
}

/// Returns the first wrapper in these directories, or else `mvn`, unless it is known to be too old.
fn program(build: &Build<'_>, dirs: &[&Path]) -> Result<PathBuf, Error> {
    const INSTALL: &str = "install it from https://maven.apache.org/download.cgi and add its mvn to PATH";
    let missing = |advice: &str| Error::missing_tool("Maven 3.10 or later", advice);
    let wrapper = dirs.iter().map(|dir| dir.join("mvnw")).find(|wrapper| wrapper.is_file());
    let advice = match wrapper {
        Some(_) => "name a newer one in .mvn/wrapper/maven-wrapper.properties",
        None => INSTALL,
    };
    let program = wrapper
        .or_else(|| java::find_in_path("mvn").map(|_| "mvn".into()))
        .ok_or_else(|| missing(INSTALL))?;
    match version(build, &program) {
        Some(version) if java::is_older(&version, &[3, 10]) => {
            Err(missing(&format!("{} has version {version}; {advice}", program.display())))
        }
        // If Maven cannot start, the build shows why.
        _ => Ok(program),
    }
}

/// Returns a version such as `3.10.3`.
fn version(build: &Build<'_>, program: &Path) -> Option<String> {
    let banner = build.probe(program, &["-B", "--version"])?;
    let (_, rest) = banner.split_once("Apache Maven ")?;
    rest.split(|c: char| c.is_whitespace() || c.is_control()).next().map(str::to_owned)
}

fn may_have_provided_dependencies(dir: &Path) -> Result<bool, Error> {
    let pom = files::read(&dir.join("pom.xml"))?;
    Ok(["provided", "<parent", "import"].iter().any(|word| files::searchable(&pom).contains(word)))
}

fn remove_class_files(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_dir() {
            remove_class_files(&path)?;
        } else if path.extension().is_some_and(|extension| extension == "class") {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}
