//! `up --build local` against a fake fleet, with scripts in place of `docker`.

use std::fs;

use longshore_api::types::ServiceRequest;

use super::images::{count, saved, tar_of};
use super::*;

const FILE: &str = "
name: shop
services:
  web: {image: 'registry.example/web:1', build: {context: app, args: {A: b c}}}
  worker: {image: 'registry.example/web:1'}
  db: {image: postgres}
";

struct Laptop(TestServer);

impl Laptop {
    fn new(file: &str) -> Self {
        let laptop = Self(TestServer::new());
        fs::create_dir(laptop.path("app")).unwrap();
        // Bash finds the script for each verb in PATH. A new executable could be busy in a fork.
        std::os::unix::fs::symlink("/bin/bash", laptop.path("docker")).unwrap();
        laptop.write("build", "echo \"$*\" >> \"$HOME/builds\"; /bin/cat > \"$HOME/context\"");
        laptop.write("save", "/bin/cat \"$HOME/image\"");
        laptop.write("image", tar_of(&saved("amd64", &[1])));
        laptop.write("app/Dockerfile", "FROM shop-base\n");
        laptop.write("compose.yaml", file);
        laptop
    }

    fn path(&self, name: &str) -> String {
        self.0.folder.path().join(name).display().to_string()
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(name), content).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn up(&self, words: &str) -> CommandOutput {
        let (file, variables) =
            (self.path("compose.yaml"), ["HOME", "PATH"].map(|it| (it.to_owned(), self.path(""))));
        let args = Vec::from_iter(["up", "-d", "-f", &file].into_iter().chain(words.split(' ')));
        self.0.run_with(&args, |terminal| terminal.variables = variables.into(), "")
    }

    fn deployed(&self, words: &str) -> Vec<ServiceRequest> {
        self.up(words).ok();
        self.0.fleet.deploys().pop().unwrap().services
    }
}

#[test]
fn image_is_built_once_and_deployed_by_digest_under_a_name_of_the_project() {
    let laptop = Laptop::new(FILE);
    let [db, web, worker] = &laptop.deployed("--build local")[..] else { panic!("three services") };
    assert_eq!((&*db.container.image, &web.build, &worker.build), ("postgres", &None, &None));
    assert!(web.container.image.starts_with("shop-web:local@sha256:"), "{web:?}");
    assert_eq!(web.container.image, worker.container.image);
    let arguments =
        "--platform=linux/amd64 --file=Dockerfile --tag=registry.example/web:1 --build-arg=A=b c -\n";
    assert_eq!(laptop.read("builds"), arguments);
    assert!(laptop.read("context").contains("FROM shop-base"));
    assert_eq!(["take_context", "push_image"].map(|call| count(&laptop.0, call)), [0, 1]);
    assert_eq!(laptop.0.fleet.calls().pop(), Some(format!("remove_stored_image {}", web.container.image)));
}

#[test]
fn base_is_built_first_and_its_secret_is_no_argument() {
    let base = "  base: {build: {context: app, dockerfile_inline: FROM scratch, secrets: [key]}}\n";
    let laptop = Laptop::new(&format!("{FILE}{base}secrets: {{key: {{file: key}}}}\n"));
    laptop.write("key", "sesame");
    laptop.write(
        "build",
        laptop.read("build") + "; printf %s \"$LONGSHORE_BUILD_SECRET_0\" >> \"$HOME/secrets\"",
    );
    assert_eq!(laptop.deployed("--build local web").len(), 1);
    let builds = laptop.read("builds");
    assert_eq!(Vec::from_iter(builds.lines().map(|it| it.contains("--tag=shop-base"))), [true, false]);
    assert!(!builds.contains("sesame") && laptop.read("secrets") == "sesame", "{builds}");
    assert_eq!(count(&laptop.0, "push_image"), 1);
}

#[test]
fn hosts_build_a_named_service_even_if_it_is_called_local() {
    let laptop = Laptop::new(&format!("{FILE}  local: {{build: app}}\n"));
    for (words, built) in [("--build", 3), ("--build web", 1), ("--build local", 1), ("--build=local", 0)] {
        let builds = laptop.deployed(words).into_iter().filter_map(|service| service.build);
        assert_eq!(builds.filter(|build| build.force).count(), built, "{words}");
        assert_eq!(laptop.read("builds").is_empty(), built > 0, "{words}");
    }
}

#[test]
fn dry_run_and_failed_build_push_nothing() {
    let laptop = Laptop::new(FILE);
    laptop.up("--build local --dry-run").ok();
    assert_eq!(laptop.read("builds"), "");
    laptop.write("image", tar_of(&saved("arm64", &[1])));
    laptop.up("--build local").fails(Exit::Failed, "another platform", "FROM");
    laptop.write("save", "exit 1");
    laptop.up("--build local").fails(Exit::Failed, "`docker save registry.example/web:1` has failed", "");
    laptop.write("build", "exit 1");
    laptop.up("--build local").fails(Exit::Failed, "service web: `docker build", "nothing was deployed");
    fs::remove_file(laptop.path("docker")).unwrap();
    laptop.up("--build local").fails(Exit::Failed, "cannot run `docker`", "install Docker");
    assert_eq!((count(&laptop.0, "missing_layers"), laptop.0.fleet.deploys().len()), (0, 1));
}
